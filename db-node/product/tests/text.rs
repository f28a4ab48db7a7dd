//! Text search, and the edits that it must follow.

use agora_machine::StateMachine;
use agora_product::ProductDb;
use agora_proto::common::Code;
use agora_proto::key_hash;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::{Details, *};
use rand::prelude::*;

use crate::common::described::register;
use crate::common::{Shop, Store, id, plain, shoe};

fn named(name: &str, keyword: &str) -> RegisterItem {
    RegisterItem { name: name.into(), keywords: vec![keyword.into()], ..shoe() }
}

fn rename(number: u64, name: &str) -> command::Body {
    let (item, name) = (Some(id(7, number)), Some(name.into()));
    command::Body::EditItem(EditItem { seller_id: 1, item, name, ..EditItem::default() })
}

/// Item numbers, over all pages.
pub fn found(shop: &Shop, text: &str, min_price_cents: u64) -> Vec<u64> {
    let (mut numbers, mut after) = (Vec::new(), None);
    loop {
        let search = Some(Search { limit: 97, after, ..Search::default() });
        let search = TextSearch { search, text: text.into(), min_price_cents, ..TextSearch::default() };
        let Body::ItemPage(page) = shop.query(query::Body::TextSearch(search)) else { panic!("{text}") };
        numbers.extend(page.items.iter().map(|item| item.id.unwrap().number));
        after = page.next_search;
        if after.is_none() {
            return numbers;
        }
    }
}

#[test]
fn words_are_found_however_they_are_spelled() {
    for (name, texts) in [
        ("Desk lamp", "desk|lam|lamps|Desk lamp|LAMP, desk|ｄｅｓｋ|désk"),
        ("Crème brûlée dishes", "creme|BRULEE|cre\u{300}me|dish"),
        ("Salt & pepper mill", "salt and pepper|salt & pepper|salt pepper|salt&pepper"),
        ("Salt and pepper mill", "salt and pepper|salt & pepper|salt pepper"),
        ("Black&Decker", "black and decker|black & decker"),
        ("Søren’s Straße Łódź", "soren|soren's|strasse|lodz"),
        ("Knife, batteries & USB-C box", "knives|battery|boxes|usb c|batteri"),
        ("T-shirt, Wi-Fi, iPhone13 64GB", "tshirts|t shirt|wifi|wi-fi|iphone 13|iphone13|64 gb"),
        ("木製の机 Ёлка İzmir", "机|елка|ё|ёл|i|iz|izm|izmir"),
        ("Huile d'olive", "olive|olives|d'olive|d’olive|huile olive|l'huile|oliv"),
        ("Crema dell’olio O'Neill", "olio|neill|oneill|o'neill"),
        ("LM300C", "LM-300C|lm 300c|LM.300/C|LM‑300‑C|LM-300|ＬＭ－３００Ｃ"),
        ("LM-300C", "LM300C|lm 300c|LM300-C|LM300"),
        ("AB_12/X wifi 123456", "ab12x|AB-12-X|wi-fi|123-456"),
        ("ワイヤレスマウス", "マウス|ﾏｳｽ|ワイヤレス|レスマ|ワイヤレス マウス|ワイヤレス・マウス"),
        ("無線ゲーミングキーボード", "キーボード|ゲーミング|無線|キーボード 無線"),
        ("LG무선마우스", "마우스|무선|무선 마우스|lg"),
        ("เมาส์ไร้สาย", "ไร้สาย|เมาส์"),
    ] {
        let mut shop = Shop::default();
        shop.register(named(name, "x"));
        texts.split('|').for_each(|text| assert_eq!(found(&shop, text, 0), [1], "{text}"));
        ["amp", "desk chair", "?!"]
            .iter()
            .for_each(|text| assert!(found(&shop, text, 0).is_empty(), "{text}"));
    }
}

#[test]
fn other_words_and_numbers_are_not_found() {
    for (name, text) in [
        ("Bottle 1.5 L", "15"),
        ("Laptop 15", "1.5"),
        ("Set of 24", "2 4"),
        ("LM300C", "LM-300D"),
        ("Men's hat", "s"),
        ("スマートウォッチ", "マウス"),
    ] {
        let mut shop = Shop::default();
        shop.register(named(name, "x"));
        assert!(found(&shop, text, 0).is_empty(), "{text} finds {name}");
    }
}

#[test]
fn adjacent_characters_rank_above_scattered_ones() {
    for (text, adjacent, scattered) in [
        ("手机", "智能手机", "机械手表"),
        ("手机", "手机壳", "机手"),
        ("いす", "木のいす", "すごい机"),
        ("สาย", "ไร้สาย", "ยาสีฟัน"),
    ] {
        let mut shop = Shop::default();
        // Ties would go to the later one.
        [adjacent, scattered].iter().for_each(|name| _ = shop.register(named(name, "x")));
        assert_eq!(found(&shop, text, 0)[0], 1, "{text}");
    }
    let mut shop = Shop::default();
    ["智能手机", "机械手表"].iter().for_each(|name| _ = shop.register(named(name, "x")));
    assert_eq!(found(&shop, "手机", 0), [1, 2]);
}

#[test]
fn titles_rank_like_names_and_tags_and_skus_like_keywords() {
    let mut shop = Shop::at_version(8);
    for details in [
        Details { title: "Brass lamp".into(), ..Default::default() },
        Details { title: "Large brass lamp".into(), ..Default::default() },
        Details { tags: vec!["solid brass".into()], sku: "LAMP-07".into(), ..Default::default() },
        Details { description: "Brass lamp".into(), ..Default::default() },
    ] {
        shop.offer(register(shoe(), details, "")).unwrap();
    }
    for _ in 0..2 {
        assert_eq!((found(&shop, "brass lamp", 0), found(&shop, "lamp07", 0)), (vec![1, 2, 3], vec![3]));
        shop.reload();
    }
}

#[test]
fn any_name_with_a_word_finds_itself() {
    let (mut shop, mut random) = (Shop::default(), StdRng::seed_from_u64(1));
    for _ in 0..1_000 {
        let top = *['\u{3ff}', '\u{33ff}', '\u{1ffff}'].choose(&mut random).unwrap();
        let name: String = (0..12).map(|_| random.random_range('\u{a0}'..top)).chain([' ', 'a']).collect();
        let number = shop.register(named(&name, "x")).id.unwrap().number;
        assert!(found(&shop, &name, 0).contains(&number), "{name:?}");
    }
}

/// For lower-case words without plurals.
fn rank(item: &Item, text: &str) -> Option<usize> {
    let (name, asked): (Vec<_>, Vec<_>) = (item.name.split(' ').collect(), text.split(' ').collect());
    let all = [&name[..], &[&item.keywords[0]]].concat();
    let within = |words: &[&str]| asked.iter().all(|word| words.contains(word));
    let prefixes = asked.iter().all(|prefix| all.iter().any(|word| word.starts_with(prefix)));
    [prefixes, within(&all), within(&name), within(&name) && name.len() == asked.len()]
        .iter()
        .rposition(|is| *is)
}

/// Large enough for every kind of list. `bounded` has the prefixes that are tested against the rows.
#[test]
fn the_index_agrees_with_a_scan_after_edits_and_a_restart() {
    let (mut shop, mut store, random) = (Shop::default(), Store::default(), &mut StdRng::seed_from_u64(2));
    let word = |random: &mut StdRng| format!("w{}", 2_f64.powf(random.random_range(0.0..20.0)) as u32);
    let name = |random: &mut StdRng| {
        (0..random.random_range(1..4)).map(|_| word(random)).collect::<Vec<_>>().join(" ")
    };
    shop.upgrade(4);
    for price_cents in 1..68_000 {
        shop.register(RegisterItem { price_cents, ..named(&name(random), &word(random)) });
    }
    for number in (1..67_000).step_by(37) {
        shop.run(rename(number, &name(random)));
        shop.run(command::Body::RemoveItem(RemoveItem { seller_id: 1, item: Some(id(7, number + 1)) }));
    }
    store.commit(&mut shop.db);
    let loaded = Shop { db: ProductDb::load(store.records()).unwrap(), ..Shop::default() };
    assert!(loaded.db.indexes().eq(shop.db.indexes()));
    let [a, b, c, d, ..] =
        shop.db.indexes().fold([0; 32], |hash, record| key_hash(&[&hash, &record.key, &record.value]));
    assert_eq!(u32::from_be_bytes([a, b, c, d]), 1_299_023_616, "the checksum must match released builds");
    let items: Vec<_> = shop.db.scan_items().collect();
    for (text, least) in [("w", 67_900), ("w9", 0), ("w77", 0), ("w3 w20", 0), ("w w500", 9), ("w4321", 0)] {
        let priced = items.iter().filter(|item| item.price_cents >= least);
        let mut ranked: Vec<_> =
            priced.filter_map(|item| Some((rank(item, text)?, item.id?.number))).collect();
        ranked.sort_unstable();
        let expected: Vec<_> = ranked.iter().rev().map(|(_, number)| *number).collect();
        assert!(!expected.is_empty(), "{text}");
        assert!(found(&shop, text, least) == expected && found(&loaded, text, least) == expected, "{text}");
    }
}

#[test]
fn an_edit_needs_version_4_and_changes_what_merges() {
    let mut shop = Shop::default();
    shop.upgrade(3);
    shop.register(shoe());
    let before = shop.db.clone();
    assert_eq!(shop.refused(rename(1, "Boot")), plain(Code::Unavailable));
    assert!(shop.db.records().eq(before.records()), "an older build records nothing either");
    shop.upgrade(4);
    shop.run(rename(1, "Boot"));
    assert!(shop.register(RegisterItem { name: "Boot".into(), ..shoe() }).merged);
    assert!(!shop.register(shoe()).merged);
}
