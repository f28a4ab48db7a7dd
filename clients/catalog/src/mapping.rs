//! The user's own choice of columns, as given with `--map`.

use crate::field::{Field, normalized};
use crate::sheet::Row;

const MAPPINGS_MAX: usize = 32;
/// Takes a field's place in `FIELD=HEADER`, for a column that is not to be read.
pub const IGNORE: &str = "ignore";

#[derive(Default)]
pub struct Map<'a> {
    /// An empty header means that the field is not read.
    pub fields: Vec<(Field, &'a str)>,
    ignored: Vec<&'a str>,
}

impl<'a> Map<'a> {
    pub fn parse(texts: &'a [String]) -> Result<Self, String> {
        if texts.len() > MAPPINGS_MAX {
            return Err(format!("the limit is {MAPPINGS_MAX} mapped columns"));
        }
        let mut map = Map::default();
        for text in texts {
            let (name, title) =
                text.split_once('=').ok_or_else(|| format!("\"{text:.64}\" is not FIELD=HEADER"))?;
            let field = (normalized(name) != IGNORE).then(|| Field::named(name)).transpose()?;
            let title = title.trim();
            if field.is_some_and(|field| map.chooses(field) && !field.has_many_columns())
                || map.titles().any(|other| other == title)
            {
                return Err(format!("\"{text:.64}\": this field or column is mapped twice"));
            }
            match field {
                Some(field) => map.fields.push((field, title)),
                None if title.is_empty() => return Err(format!("\"{text:.64}\" lacks the column's header")),
                None => map.ignored.push(title),
            }
        }
        Ok(map)
    }

    /// The headers that the file must have.
    pub(crate) fn titles(&self) -> impl Iterator<Item = &str> {
        let titles = self.fields.iter().map(|(_, title)| *title).chain(self.ignored.iter().copied());
        titles.filter(|title| !title.is_empty())
    }

    /// Whether the user has chosen this field's column, or none.
    pub(crate) fn chooses(&self, field: Field) -> bool {
        self.fields.iter().any(|(mapped, _)| *mapped == field)
    }

    /// Whether the user has chosen not to read this field. The flag and the dates of a sale go with its price.
    pub fn drops(&self, field: Field) -> bool {
        self.fields.contains(&(field, ""))
            || (matches!(field, Field::OnSale | Field::SaleStarts | Field::SaleEnds)
                && self.drops(Field::SalePrice))
    }

    /// Whether the user has dismissed each cell of a header row.
    pub(crate) fn dismissed(&self, row: &Row) -> Vec<bool> {
        let found = self.ignored.iter().filter_map(|title| find_title(row, title));
        let titles = Vec::from_iter(found.map(|at| row.cell(at)));
        row.cells().map(|cell| titles.contains(&cell)).collect()
    }
}

/// The column with exactly this header, or else one that differs in case and punctuation.
pub fn find_title(row: &Row, title: &str) -> Option<usize> {
    let name = normalized(title);
    let exact = row.cells().position(|cell| !cell.is_empty() && cell == title);
    exact.or_else(|| row.cells().position(|cell| !name.is_empty() && normalized(cell) == name))
}
