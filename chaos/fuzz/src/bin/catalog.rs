//! CSV catalogs: offers are within the servers' limits, and items survive an export.

#![no_main]

use agora_catalog::{Import, ImportOptions, LongNames, Offer};
use agora_proto::limits;

libfuzzer_sys::fuzz_target!(|file: &[u8]| {
    let mut options = ImportOptions::default();
    check_import(file, &options);
    options.long_names = LongNames::Truncate;
    options.default_quantity = Some(1);
    options.update = true;
    check_import(file, &options);
    check_export(file);
});

fn check_import(file: &[u8], options: &ImportOptions) {
    let Ok(mut import) = Import::read(file, options) else { return };
    assert_eq!(import.take_problems().len(), import.problem_count().min(1_000));
    assert!(import.notes().iter().all(|note| !note.is_empty()));
    for offer in &import.offers {
        check_limits(offer);
        // An update may lack these columns.
        assert!(options.update || (offer.item.price.0 > 0 && !offer.item.name.is_empty()), "{offer:?}");
    }
}

fn check_limits(Offer { item, details, .. }: &Offer) {
    assert!(item.category <= limits::CATEGORY_MAX);
    assert!(item.price.0 <= limits::PRICE_MAX_CENTS);
    assert!(item.quantity <= limits::UNITS_MAX);
    assert!(item.keywords.len() <= limits::KEYWORDS);
    assert!(details.tags.len() <= limits::TAGS);
    let texts = [
        (&item.name, limits::ITEM_NAME_CHARS),
        (&details.sku, limits::SKU_CHARS),
        (&details.title, limits::TITLE_CHARS),
        (&details.description, limits::DESCRIPTION_CHARS),
        (&details.image_url, limits::IMAGE_URL_CHARS),
        (&details.category_name, limits::CATEGORY_NAME_CHARS),
    ];
    let keywords = item.keywords.iter().map(|word| (word, limits::KEYWORD_CHARS));
    let tags = details.tags.iter().map(|tag| (tag, limits::TAG_CHARS));
    for (text, most) in texts.into_iter().chain(keywords).chain(tags) {
        assert!(text.chars().count() <= most, "{text:?} exceeds {most} characters");
    }
}

fn check_export(file: &[u8]) {
    let options = ImportOptions { long_names: LongNames::Truncate, ..ImportOptions::default() };
    let items = |import: Import| Vec::from_iter(import.offers.into_iter().map(|offer| offer.item));
    let Ok(mut offered) = Import::read(file, &options).map(items) else { return };
    // Spaces around a name do not survive, and are not part of an item's identity.
    for item in &mut offered {
        item.name = item.name.trim().to_owned();
    }
    // One at a time, because items that differ only in their details would merge.
    for item in offered {
        let export = agora_catalog::write([(Default::default(), &item, &Default::default())]);
        assert_eq!(Import::read(export.as_bytes(), &options).map(items), Ok(vec![item]), "{export}");
    }
}
