//! Names an option of the import as its user writes it.

use crate::field::Field;
use crate::mapping::IGNORE;

/// Where the user gives the options.
#[derive(Clone, Copy, Default)]
pub enum Interface {
    /// The flags of `seller import`.
    #[default]
    CommandLine,
    /// The query parameters of `POST /v1/import-plan`.
    Query,
    /// The labels of the Import page.
    Form,
}

/// An option that a problem or a note advises.
#[derive(Clone, Copy)]
pub enum Advice<'a> {
    Truncate,
    IgnoreCurrency,
    DefaultQuantity,
    EndingSales,
    Encoding,
    Update,
    Stock,
    /// Say which columns hold the fields.
    Columns,
    /// Say which column holds this field.
    Choose(Field),
    /// Read this field from the column with this header.
    Read(Field, &'a str),
    /// Leave this field unread.
    Drop(Field),
    /// Dismiss the column with this header.
    Dismiss(&'a str),
}

impl Interface {
    /// The words that follow "use".
    pub(crate) fn name(self, advice: Advice) -> String {
        let pick = |flag: &str, parameter: &str, label: &str| match self {
            Interface::CommandLine => format!("--{flag}"),
            Interface::Query => format!("`{parameter}`"),
            Interface::Form => label.to_owned(),
        };
        let map = |entry: &str, quote: &str, value: &str, label: &str| {
            // Punctuation does not matter in a header, so what would need an escape can go.
            let entry = entry.replace(|c: char| c == '\'' || c.is_control(), " ");
            let label = format!("“Choose columns” and enter {value} under “{label}”");
            pick(&format!("map {quote}{entry}{quote}"), &format!("map={entry}"), &label)
        };
        match advice {
            Advice::Truncate => pick("truncate", "truncate=true", "“Cut names to 32 characters”"),
            Advice::IgnoreCurrency => {
                pick("ignore-currency", "ignore_currency=true", "“Ignore the file’s currency”")
            }
            Advice::DefaultQuantity => pick("default-quantity", "default_quantity", "“Default quantity”"),
            Advice::EndingSales => pick("ending-sales", "ending_sales", "“Sales that will end”:"),
            Advice::Encoding => pick("encoding", "encoding", "“Encoding”"),
            Advice::Update => pick("update", "update=true", "“Update items that you already sell”"),
            Advice::Stock => pick(
                "stock keep, or --stock set",
                "stock=keep`, or `stock=set",
                "“Keep all stock”, or “Set the stock”",
            ),
            Advice::Columns => pick("map FIELD=HEADER", "map=FIELD=HEADER", "“Choose columns”"),
            Advice::Choose(field) => map(&format!("{field}=HEADER"), "", "its header", &label(field)),
            Advice::Read(field, title) => {
                map(&format!("{field}={title}"), "'", &format!("“{title}”"), &label(field))
            }
            Advice::Drop(field) => map(&format!("{field}="), "", "a hyphen", &label(field)),
            Advice::Dismiss(title) => {
                map(&format!("{IGNORE}={title}"), "'", &format!("“{title}”"), "Columns to ignore")
            }
        }
    }
}

/// The label of a field's input on the Import page.
fn label(field: Field) -> String {
    let name = match field {
        Field::Name => "Title".into(),
        Field::Sku => "SKU".into(),
        Field::OnSale => "Sale yes/no".into(),
        Field::SaleStarts => "Sale start".into(),
        Field::SaleEnds => "Sale end".into(),
        Field::Option => "Variant option".into(),
        field => field.to_string().replace('_', " "),
    };
    let (initial, rest) = name.split_at_checked(1).unwrap_or_default();
    format!("{}{rest} column", initial.to_uppercase())
}
