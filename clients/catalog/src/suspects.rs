//! Stops a file whose ignored columns may change what is on sale, or at which price.
//!
//! Headers are judged generously: a false alarm costs one `--map`, and a miss sells at a wrong price. For the same
//! reason, the advice never offers to read a deduction or a flag as a price, nor to dismiss what plainly limits a sale.

use crate::currency;
use crate::field::{Field, Layout, normalized};
use crate::findings::Findings;
use crate::header::Header;
use crate::interface::{Advice, Interface};
use crate::mapping::Map;
use crate::phrase::words;
use crate::survey::Survey;

// Each list has lower-case words. A `*` stands for any letters at that end of the word.
const PRICE: &str = "*price* pricing *preis *preise prix precio* prezzo preço preco *prijs pris cena цена \
                     *価格* *价格* *가격*";
const REDUCTION: &str = "*discount* sale saleprice* specialprice* savings promo* offer offerprice deal \
                         clearance rebate reduced reduction coupon off *rabat* angebot* sonderpreis aktionspreis \
                         remise soldé descuento oferta sconto desconto korting promocja promocyjna скидк* *割引* *折扣*";
/// These words are reductions too, unless the header has one of [`NO_REDUCTION`].
const MAYBE_REDUCTION: &str = "special disc markdown*";
const NO_REDUCTION: &str =
    "attribute feature features instructions description body text brake* count number size";
/// Beside a reduction and a price, these words make it an amount off the price, or the price without that.
const DEDUCTION: &str = "reduction savings off rebate coupon percent* pct before without";
const DEDUCTED: &str = "after with incl*";
/// The words of a header whose `yes` means that the sale price applies. Any other word may reverse or change that.
const SALE: &str = "sale promo promotion offer deal special discounted reduced angebot oferta on in im en item \
                    product currently yes no y n";
/// These words make a flag of a header that names an amount, as in `Use sale price`.
const SWITCH: &str = "is has use apply applies applied active aktiv enabled status flag includes";
const AMOUNT: &str = "price discount";
const START: &str = "start* from fromdate datefrom validfrom begin* since effective ab von desde début";
const END: &str = "end ends ending ended enddate dateend to todate dateto validto *until till til *through thru \
                   expir* deadline bis ende hasta";
/// What else starts or ends.
const NO_SALE: &str = "ship* order download design new news";
/// Beside a sale price, these whole headers are its dates.
const BARE_DATES: &str = "date dates period valid validity duration lastday";
const DATE: &str = "date dates period valid";
const CURRENCY: &str = "*currenc* curr ccy währung devise moneda moeda valuta waluta валюта *通貨*";
const ON_SALE: &str = "*status* statut estado stato статус visib* sichtbar* publish published active aktiv \
                       actif activo enabled online live listed";
/// In these columns, `yes` means the opposite of what it means as a status.
const OFF_SALE: &str = "hidden hide invisible draft archived disabled inactive unpublished discontinued deleted \
                        private";
/// Prices that the buyer does not pay.
const OTHER_PRICE: &str = "*compare* cost costprice purchase buying supplier wholesale einkauf* msrp rrp \
                           map list listprice old original was";
/// What else has a status.
const OTHER_SUBJECT: &str = "tax attribute feature features instructions";
/// Whole headers without their [`FILLERS`]. As single words they say too little, as in `Available sizes`.
const AVAILABLE: &str = "available availability forsale availableforsale instock sellable salable saleable \
                         purchasable orderable";
const UNAVAILABLE: &str = "unavailable notavailable notforsale outofstock soldout";
const FILLERS: [&str; 8] = ["is", "product", "item", "currently", "yes", "no", "y", "n"];
/// The starts of normalized headers that shops write, and that set neither an item's price nor its status.
const HARMLESS: &str = "visibilityincatalog publisheddate publishedat publishedyear datepublished yearpublished \
                        mapenabled hidefromproductpage bundleprice configurablevariationprices unitpricetotal \
                        unitpricebase unitofsale minsaleqty maxsaleqty useconfig googleshopping \
                        shippingprice deliveryprice";
const BARE_PRICES: [&str; 5] = ["retail", "net", "gross", "netto", "brutto"];

/// What a header suggests.
#[derive(Clone, Copy)]
enum Suspicion {
    /// The column could be read as this field.
    Holds(Field),
    /// Says when the file's sale price applies, so it must be read as this field.
    Limits(Field),
    /// An amount, a percentage or a condition, which must not be taken for a price.
    Discount,
    /// Marks the rows that are not on sale.
    Withdrawal,
}

/// Reports each suspicious column that has a filled cell, and that the user has not settled.
pub fn check(header: &Header, survey: &Survey, map: &Map, findings: &mut Findings) {
    let dismissed = map.dismissed(&header.row);
    let is_filled = |field| header.position(field).is_some_and(|at| survey.is_filled(at));
    let open = Vec::from_iter(header.unknown().filter(|at| survey.is_filled(*at) && !dismissed[*at]));
    let judge = |at: usize, has_sale| suspicion(header.row.cell(at), header.layout, has_sale);
    // A file's only price may be a sale price too.
    let has_sale =
        is_filled(Field::SalePrice) || is_reduction(&words(header.cell(&header.row, Field::Price)));
    // All advice is followed at once, so it must fit a sale price that only other advice will read.
    let is_sale_price = |at: &usize| matches!(judge(*at, has_sale), Some(Suspicion::Holds(Field::SalePrice)));
    let has_sale = has_sale || (!map.drops(Field::SalePrice) && open.iter().any(is_sale_price));
    let is_open = |suspicion: &Suspicion| match *suspicion {
        // Whoever names the price column has passed over the others.
        Suspicion::Holds(Field::Price) => !map.chooses(Field::Price),
        Suspicion::Holds(field) | Suspicion::Limits(field) => !map.drops(field),
        Suspicion::Discount => !map.drops(Field::SalePrice),
        Suspicion::Withdrawal => !map.drops(Field::Status),
    };
    for at in open {
        let title = header.title(at);
        let by_cells = |it| if survey.is_flag(at) { as_flag(it, &title, has_sale) } else { it };
        let suspicion = match judge(at, has_sale).filter(is_open).map(by_cells).filter(is_open) {
            // Reading this column would only displace the one that is read.
            Some(Suspicion::Limits(field)) if header.has(field) => Suspicion::Discount,
            Some(suspicion) => suspicion,
            None => continue,
        };
        findings.report(header.row.number, &title, advice(suspicion, &title, has_sale, header.interface));
    }
}

/// What a header suggests, given that its column holds only yes and no. Those may be 1 and 0, like amounts.
fn as_flag(suspicion: Suspicion, title: &str, has_sale: bool) -> Suspicion {
    let words = words(title);
    let is_plain = |word| [SALE, SWITCH, AMOUNT].iter().any(|list| has_any(std::slice::from_ref(word), list));
    let is_switch = has_any(&words, SWITCH);
    let marks_sale = words.iter().all(is_plain)
        && words.first().is_some_and(|word| word != "no")
        && (is_switch || !has_any(&words, AMOUNT));
    match suspicion {
        Suspicion::Holds(Field::Price | Field::SalePrice) if !is_switch => suspicion,
        Suspicion::Holds(Field::Currency | Field::Status) | Suspicion::Withdrawal => suspicion,
        _ if has_sale && marks_sale && is_reduction(&words) => Suspicion::Limits(Field::OnSale),
        _ => Suspicion::Discount,
    }
}

fn suspicion(title: &str, layout: Layout, has_sale: bool) -> Option<Suspicion> {
    let name = normalized(title);
    // A list may head its prices with no more than their kind or their currency.
    if BARE_PRICES.contains(&name.as_str()) || currency::is_bare(title) {
        return Some(Suspicion::Holds(Field::Price));
    }
    if name.is_empty() || is_harmless(title, &name, layout) {
        return None;
    }
    let words = words(title);
    let has = |list: &str| has_any(&words, list);
    let core = String::from_iter(words.iter().map(String::as_str).filter(|word| !FILLERS.contains(word)));
    let is = |list: &str| list.split(' ').any(|known| known == core);
    let is_reduction = is_reduction(&words);
    // Beside a sale price, a start or an end need not say what it belongs to.
    let may_limit_sale = has_sale && !has(PRICE) && !has(NO_SALE) && (has(START) || has(END));
    let may_be_date = is_reduction || may_limit_sale || (has(PRICE) && has(DATE) && !has(OTHER_PRICE));
    let is_deduction =
        has(DEDUCTION) || title.contains('%') || (has("discount") && !name.contains("discountprice"));
    // A header that states the rate, as in `Price (20% off)`, leaves its cells to the price.
    let is_deducted = has(DEDUCTED) || (title.contains('%') && title.contains(char::is_numeric));
    let is_sale_price = is_reduction && has(PRICE) && !has(OTHER_PRICE) && (is_deducted || !is_deduction);
    let date = if has_sale && is_reduction { Suspicion::Limits } else { Suspicion::Holds };
    Some(match () {
        () if has(CURRENCY) => Suspicion::Holds(Field::Currency),
        () if may_be_date && has(START) => date(Field::SaleStarts),
        () if may_be_date && has(END) => date(Field::SaleEnds),
        () if may_be_date && has(DATE) => Suspicion::Holds(Field::SaleEnds),
        () if has_sale && is(BARE_DATES) => Suspicion::Holds(Field::SaleEnds),
        () if is_sale_price => Suspicion::Holds(Field::SalePrice),
        () if has(PRICE) && is_reduction => Suspicion::Discount,
        () if has(PRICE) && !has(OTHER_PRICE) => Suspicion::Holds(Field::Price),
        () if is(AVAILABLE) => Suspicion::Holds(Field::Status),
        () if is(UNAVAILABLE) => Suspicion::Withdrawal,
        () if name == "validfrom" => Suspicion::Holds(Field::SaleStarts),
        () if name == "validto" || name == "validuntil" => Suspicion::Holds(Field::SaleEnds),
        () if is_reduction => Suspicion::Discount,
        () if has(OTHER_SUBJECT) => return None,
        () if has(OFF_SALE) => Suspicion::Withdrawal,
        () if has(ON_SALE) => Suspicion::Holds(Field::Status),
        () => return None,
    })
}

fn is_reduction(words: &[String]) -> bool {
    has_any(words, REDUCTION) || (has_any(words, MAYBE_REDUCTION) && !has_any(words, NO_REDUCTION))
}

fn has_any(words: &[String], list: &str) -> bool {
    list.split(' ').any(|pattern| words.iter().any(|word| fits(word, pattern)))
}

fn is_harmless(title: &str, name: &str, layout: Layout) -> bool {
    HARMLESS.split(' ').any(|start| name.starts_with(start))
        || match layout {
            // The prices of other markets, and the custom data of apps.
            Layout::Shopify => title.contains(" / ") || title.contains("metafields."),
            Layout::WooCommerce => title.starts_with("Meta:"),
            // A variant is on sale although it is not visible by itself.
            Layout::Magento => name == "visibility",
            Layout::Classic | Layout::Other => false,
        }
}

fn fits(word: &str, pattern: &str) -> bool {
    let stem = pattern.trim_matches('*');
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => word.contains(stem),
        (true, false) => word.ends_with(stem),
        (false, true) => word.starts_with(stem),
        (false, false) => word == stem,
    }
}

fn advice(suspicion: Suspicion, title: &str, has_sale: bool, interface: Interface) -> String {
    let ignore = interface.name(Advice::Dismiss(title));
    match suspicion {
        Suspicion::Holds(Field::Price | Field::SalePrice) if currency::says_hundredths(title) => format!(
            "this column seems to state a price in hundredths; divide it by 100 and correct its header, or to dismiss it, use {ignore}"
        ),
        Suspicion::Holds(field) => {
            let what = match field {
                Field::SalePrice => "a sale price",
                Field::SaleStarts | Field::SaleEnds => "the dates of a sale",
                Field::Currency => "the currency",
                Field::Status => "what is on sale",
                _ => "the price",
            };
            let read = interface.name(Advice::Read(field, title));
            format!("this column may state {what}; to read it, use {read}, or to dismiss it, use {ignore}")
        }
        Suspicion::Limits(field) => {
            format!(
                "this column seems to say when the sale price applies; to read it, use {}",
                interface.name(Advice::Read(field, title))
            )
        }
        Suspicion::Discount if has_sale => format!(
            "this column may state a discount or a condition, which is not applied; clear each sale price that \
             does not apply, check that the prices are final, then use {ignore}"
        ),
        Suspicion::Discount => format!(
            "this column may state a discount or a condition, which is not applied; check that the prices are final, then use \
             {ignore}"
        ),
        Suspicion::Withdrawal => {
            format!("this column may mark rows that are not on sale; delete those rows, then use {ignore}")
        }
    }
}
