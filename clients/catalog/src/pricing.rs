//! Finds the price at which a row sells today, and checks that all rows have one currency.

use std::collections::BTreeMap;

use agora_proto::Cents;

use crate::date::{self, Date};
use crate::field::{Field, Layout};
use crate::findings::{Findings, quoting};
use crate::header::Header;
use crate::interface::Advice;
use crate::sheet::Row;
use crate::survey::Survey;
use crate::{EndingSales, ImportOptions, cells, currency, typed, words};

/// The field at fault, and what is wrong with it.
type Fault = (Field, String);

pub struct Pricing<'a> {
    header: &'a Header,
    survey: &'a Survey,
    options: &'a ImportOptions,
    today: Date,
    /// The currency signs in the headers of the price and of the sale price.
    header_signs: [Option<&'static str>; 2],
    /// Whether those headers, or the units below them, speak of cents.
    in_hundredths: [bool; 2],
    pub currency: Option<FileCurrency>,
}

/// The currency that a file names.
pub struct FileCurrency {
    /// The code of the first sign.
    pub code: String,
    /// Each sign or code, with its first row. A file with only `$` suits a shop in any dollar.
    pub signs: BTreeMap<String, usize>,
}

impl<'a> Pricing<'a> {
    pub fn new(header: &'a Header, survey: &'a Survey, options: &'a ImportOptions) -> Self {
        let header_signs = [Field::Price, Field::SalePrice]
            .map(|field| currency::sign_in_text(header.cell(&header.row, field)));
        let in_hundredths = in_hundredths(header, &header.row);
        Pricing { header, survey, options, today: Date::today(), header_signs, in_hundredths, currency: None }
    }

    /// Takes the currency from a row of units.
    pub(crate) fn read_units(&mut self, row: &Row) {
        let units = in_hundredths(self.header, row);
        self.in_hundredths = [0, 1].map(|at| self.in_hundredths[at] || units[at]);
        let sign = self.header_signs[0].or(currency::sign_in_text(self.header.cell(row, Field::Price)));
        self.currency = sign.map(|sign| FileCurrency {
            code: currency::code(sign).to_owned(),
            signs: [(sign.to_owned(), row.number)].into(),
        });
    }

    pub fn is_free(&self, row: &Row) -> bool {
        self.choose(row).is_ok_and(|(field, _)| typed::price(self.header.cell(row, field)) == Ok(Cents(0)))
    }

    /// If there is no price, the findings say why.
    pub fn read(&mut self, row: &Row, findings: &mut Findings) -> Option<Cents> {
        let priced = self.choose(row).and_then(|(field, remark)| {
            let cell = self.header.cell(row, field);
            // This comes first, since `12.50` is wrong in a yen shop because it is in dollars. Prose names no currency.
            if cell.contains(char::is_numeric) {
                self.check_currency(row, field)?;
            }
            let price = cells::price(cell, self.options.shop).map_err(|why| (field, quoting(cell, &why)))?;
            if self.in_hundredths[usize::from(field == Field::SalePrice)] && !cell.contains(['.', ',']) {
                let why =
                    "seems to be in hundredths; divide the column by 100, and correct its header or unit";
                return Err((field, quoting(cell, why)));
            }
            Ok((price, remark))
        });
        let (price, remark) = priced.map_err(|(field, why)| findings.report(row.number, field, why)).ok()?;
        if let Some(remark) = remark {
            findings.remark(row.number, remark);
        }
        Some(price)
    }

    /// The sale price while its sale lasts, or else the regular price, with a note on the choice.
    fn choose(&self, row: &Row) -> Result<(Field, Option<&'static str>), Fault> {
        let header = self.header;
        let [regular, sale] = [Field::Price, Field::SalePrice].map(|field| header.cell(row, field));
        if !header.has(Field::SalePrice) {
            // The flag and the dates can only be those of the file's one price.
            let Some(field) = self.excluding_sale(row)? else { return Ok((Field::Price, None)) };
            let why =
                "rules out the sale, and the row has no other price; add a column with the regular price";
            return Err((field, quoting(header.cell(row, field), why)));
        }
        if sale.is_empty() || words::is_no_amount(sale) {
            return Ok((Field::Price, None));
        }
        if typed::price(sale) == Ok(Cents(0)) {
            return Ok((Field::Price, Some("Sale prices of 0 read as no sale")));
        }
        let price = |cell| cells::price(cell, self.options.shop);
        let remark = match (self.excluding_sale(row)?, price(regular), price(sale)) {
            (Some(Field::OnSale), ..) => "Sale prices ignored, since their rows are not marked as on sale",
            (Some(_), ..) => "Sale prices ignored because of their dates",
            (None, Ok(regular), Ok(sale)) if sale > regular => {
                if !header.layout.is_shop_export() {
                    return Err((Field::SalePrice, self.exceeds(sale, regular)));
                }
                "Sale prices ignored, since they exceed the regular price"
            }
            _ => return Ok((Field::SalePrice, Some("Sale prices used"))),
        };
        Ok((Field::Price, Some(remark)))
    }

    /// A flag changes the price of every row, so it is advised only if every row has this fault.
    fn exceeds(&self, sale: Cents, regular: Cents) -> String {
        let why = format!("{sale} exceeds the price of {regular}; correct or clear this cell");
        if !self.survey.sale_always_exceeds {
            return why;
        }
        let title = self.header.cell(&self.header.row, Field::SalePrice);
        let read = self.options.interface.name(Advice::Read(Field::Price, title));
        format!("{why}, or if this column is what buyers pay, use {read}")
    }

    /// The field by which the row's sale does not apply today, if there is one. An empty flag is an unticked box.
    fn excluding_sale(&self, row: &Row) -> Result<Option<Field>, Fault> {
        let cell = self.header.cell(row, Field::OnSale);
        let applies =
            if cell.is_empty() { Some(!self.header.has(Field::OnSale)) } else { words::yes_or_no(cell) };
        match applies {
            Some(true) => self.excluding_date(row),
            Some(false) => Ok(Some(Field::OnSale)),
            None => {
                Err((Field::OnSale, quoting(cell, "unclear whether the sale price applies; write yes or no")))
            }
        }
    }

    /// The date that rules out the row's sale, if there is one: it has ended, has not begun, or is to end.
    fn excluding_date(&self, row: &Row) -> Result<Option<Field>, Fault> {
        let mut excluding = None;
        for field in [Field::SaleStarts, Field::SaleEnds] {
            let cell = self.header.cell(row, field);
            if cell.is_empty() {
                continue;
            }
            let excludes =
                |date| if field == Field::SaleStarts { date > self.today } else { date < self.today };
            let mut verdicts = Vec::from_iter(date::readings(cell).into_iter().map(excludes));
            // Magento itself writes dates in its locale's order, so that is refused only where the price depends on it.
            if self.header.layout == Layout::Magento {
                verdicts.dedup();
            }
            match verdicts[..] {
                [true] => excluding = Some(field),
                [false] => {}
                [] => return Err((field, quoting(cell, "not a date; write it as YYYY-MM-DD"))),
                _ => return Err((field, quoting(cell, "an ambiguous date; write it as YYYY-MM-DD"))),
            }
        }
        let ends = self.header.cell(row, Field::SaleEnds);
        match self.options.ending_sales {
            _ if excluding.is_some() || ends.is_empty() => Ok(excluding),
            Some(EndingSales::Sale) => Ok(None),
            Some(EndingSales::Regular) => Ok(Some(Field::SaleEnds)),
            None => {
                let option = self.options.interface.name(Advice::EndingSales);
                let why = format!(
                    "the sale will end, but an item keeps its price; choose the price with {option} regular or sale"
                );
                Err((Field::SaleEnds, quoting(ends, &why)))
            }
        }
    }

    /// The currency column goes first, since it can tell which dollar a `$` is.
    fn check_currency(&mut self, row: &Row, price: Field) -> Result<(), Fault> {
        let cell = self.header.cell(row, Field::Currency);
        let stated = (!cell.is_empty()).then(|| currency::parse(cell)).transpose();
        let stated = stated.map_err(|why| (Field::Currency, quoting(cell, &why)))?;
        let signs = [
            (Field::Currency, stated.as_deref()),
            (price, self.header_signs[0]),
            (price, self.header_signs[1].filter(|_| price == Field::SalePrice)),
            (price, currency::sign(self.header.cell(row, price))),
            (
                Field::Price,
                currency::sign_in_text(self.header.cell(row, Field::Price)).filter(|_| price != Field::Price),
            ),
        ];
        for (field, sign) in signs {
            let Some(sign) = sign else { continue };
            let code = currency::code(sign);
            let file =
                self.currency.get_or_insert_with(|| FileCurrency { code: code.into(), signs: [].into() });
            if !currency::has_sign(&file.code, sign) {
                return Err((field, format!("{code} after {}; use one currency", file.code)));
            }
            file.signs.entry(sign.to_owned()).or_insert(row.number);
        }
        Ok(())
    }
}

fn in_hundredths(header: &Header, row: &Row) -> [bool; 2] {
    [Field::Price, Field::SalePrice].map(|field| currency::says_hundredths(header.cell(row, field)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mapping::Map;
    use crate::sheet::Sheet;

    #[test]
    fn a_sale_includes_its_last_day_and_magentos_dates_are_refused_if_their_order_decides() {
        let rows = ["6/15/30", "6/14/30", "7/8/30", "2/3/30", "3/9/30"].map(|ends| format!("1,32,24,{ends}"));
        let sheet = Sheet::new(&format!("product_online,price,special_price,sale_ends\n{}", rows.join("\n")));
        let header = Header::find(&sheet, &Map::default(), &ImportOptions::default()).unwrap();
        let survey = Survey::take(&sheet, &header).unwrap();
        let options = ImportOptions { ending_sales: Some(EndingSales::Sale), ..ImportOptions::default() };
        let mut pricing =
            Pricing { today: date::readings("2030-06-15")[0], ..Pricing::new(&header, &survey, &options) };
        let prices = header.rows_below(&sheet).map(|row| pricing.read(&row, &mut Findings::default()));
        let [sale, regular] = [2400, 3200].map(|cents| Some(Cents(cents)));
        assert_eq!(Vec::from_iter(prices), [sale, regular, sale, regular, None]);
    }
}
