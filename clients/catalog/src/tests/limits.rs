//! Oversized and corrupt files.

use agora_proto::limits::*;
use rand::prelude::*;

use super::shops::{SHOPIFY, WOOCOMMERCE};
use super::*;

fn refusal(file: String, options: &ImportOptions) -> String {
    Import::read(file.as_bytes(), options).err().unwrap()
}

#[test]
fn floods_of_commas_are_refused_by_name() {
    let default = ImportOptions::default();
    let wide = format!("{HEADER}\n{}", ",".repeat(30_000_000));
    assert_eq!(refusal(wide, &default), "row 2 is too wide; the limit is 16384 columns");
    assert!(refusal(",".repeat(20_000), &default).contains("16384 columns"));
    let long = format!("{HEADER}\n{}", ",\n".repeat(1_100_000));
    assert_eq!(refusal(long, &default), "the limit is 1048576 rows, empty ones included");
}

/// Takes hours if each row rescans the header.
#[test]
fn a_header_with_megabytes_of_padding_is_read() {
    let file = format!("name{},price,quantity\n{}", " ".repeat(2 << 20), "x\n".repeat(100_000));
    let (done, problems) = std::sync::mpsc::channel();
    std::thread::spawn(move || done.send(read(file).problem_count()));
    let problems = problems.recv_timeout(std::time::Duration::from_secs(60));
    assert!(problems.expect("reading did not end: does each row rescan the header?") >= 100_000);
}

#[test]
fn a_row_that_repeats_a_column_name_is_not_the_header() {
    let name = ";qty".repeat(8);
    let import = valid(format!("{HEADER}\n{name},1,,new,2.50,3"), &ImportOptions::default());
    assert_eq!(summary(&import), [format!("{name}||2.50|3")]);
}

#[test]
fn inherited_text_is_bounded() {
    let variants = String::from_iter((0..200).map(|n| format!(",,{n},1,1\n")));
    let file = format!("Title,Description,Size,Price,Qty\nCoat,{},S,1,1\n{variants}", "d".repeat(8_000));
    assert!(refusal(file, &options(|it| it.details_mebibytes = 1)).starts_with("the limit is 1 MiB of text"));
}

#[test]
fn whatever_is_offered_from_a_corrupt_export_fits_the_servers_limits() {
    let mut random = StdRng::seed_from_u64(1);
    let (long, marks) = ("é word".repeat(1_500), "\u{301}".repeat(300));
    let noise = [
        ",", "\"", "\n", "\r", "<", "&#0;", "&#x9d;", "'", "|", " ", "\u{200b}", "\t", "İ", "E+99", &long,
        &marks,
    ];
    let options = options(|it| (it.default_quantity, it.skip_invalid) = (Some(1), true));
    for _ in 0..2_000 {
        let mut file = [SHOPIFY, WOOCOMMERCE].choose(&mut random).unwrap().to_string();
        for _ in 0..3 {
            let at = random.random_range(0..file.len());
            if file.is_char_boundary(at) {
                file.insert_str(at, noise.choose(&mut random).unwrap());
            }
        }
        let offers = Import::read(file.as_bytes(), &options).map(|import| import.offers);
        for Offer { item, details, has_named_category, .. } in offers.unwrap_or_default() {
            assert!(!(has_named_category && details.category_name.is_empty()));
            let required = [(&item.name, ITEM_NAME_CHARS)];
            let optional = [
                (&details.title, TITLE_CHARS),
                (&details.sku, SKU_CHARS),
                (&details.category_name, CATEGORY_NAME_CHARS),
                (&details.image_url, IMAGE_URL_CHARS),
            ];
            let texts = required.into_iter().chain(optional.into_iter().filter(|(text, _)| !text.is_empty()));
            let texts = texts.chain(item.keywords.iter().map(|word| (word, KEYWORD_CHARS)));
            for (text, most) in texts.chain(details.tags.iter().map(|tag| (tag, TAG_CHARS))) {
                let is_printable = !agora_proto::text::is_blank(text) && !text.contains(char::is_control);
                assert!(is_printable && text.chars().count() <= most, "{text:?} in {item:?}");
            }
            assert!(item.keywords.len() <= KEYWORDS && details.tags.len() <= TAGS && item.price.0 > 0);
            assert!(details.description.chars().count() <= DESCRIPTION_CHARS);
            assert_eq!(details.clone().tidied(), details);
        }
    }
}
