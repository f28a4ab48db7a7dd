mod advice;
mod classic;
mod currencies;
mod headers;
mod limits;
mod plans;
mod prices;
mod sheets;
mod shops;
mod updates;

use crate::{EndingSales, Import, ImportOptions, Offer};

const HEADER: &str = "name,category,keywords,condition,price,quantity";

fn options(change: impl FnOnce(&mut ImportOptions)) -> ImportOptions {
    let mut options = ImportOptions::default();
    change(&mut options);
    options
}

fn mapped(map: &[&str]) -> ImportOptions {
    options(|it| it.map = map.iter().map(ToString::to_string).collect())
}

fn at_sale_prices(options: ImportOptions) -> ImportOptions {
    ImportOptions { ending_sales: Some(EndingSales::Sale), ..options }
}

fn read(file: impl AsRef<[u8]>) -> Import {
    Import::read(file.as_ref(), &ImportOptions::default()).unwrap()
}

#[track_caller]
fn valid(file: impl AsRef<[u8]>, options: &ImportOptions) -> Import {
    let mut import = Import::read(file.as_ref(), options).unwrap();
    assert_eq!(problems(&mut import), [""; 0]);
    import
}

fn problems(import: &mut Import) -> Vec<String> {
    import.take_problems().iter().map(ToString::to_string).collect()
}

/// Each offer's title or else name, SKU, price and quantity.
fn summary(import: &Import) -> Vec<String> {
    let line = |Offer { item, details, .. }: &Offer| {
        let label = if details.title.is_empty() { &item.name } else { &details.title };
        format!("{label}|{}|{}|{}", details.sku, item.price, item.quantity)
    };
    import.offers.iter().map(line).collect()
}

#[track_caller]
fn assert_noted(import: &Import, note: &str) {
    assert!(import.notes().iter().any(|it| it.contains(note)), "{:#?}", import.notes());
}

#[track_caller]
fn sold(file: &str, map: &[&str]) -> Vec<String> {
    summary(&valid(file, &mapped(map)))
}

#[track_caller]
fn refusal(file: &str, options: &ImportOptions) -> String {
    let mut import = Import::read(file.as_bytes(), options).unwrap();
    assert!(!import.is_usable(), "{file}");
    problems(&mut import).join("\n")
}
