//! Category names. All sellers share them, and a name is never removed.

use agora_machine::{Changes, CorruptRecord, Record, Table, TableId};
use agora_proto::common::Refusal;
use agora_proto::keyword::{are_same, folded};
use agora_proto::v1::product::{Category, CategoryPage};
use imbl::OrdSet;

use crate::bounds::CATEGORY_NAMES_MAX;
use crate::rows::details::CategoryName;
use crate::validate;

/// Numbers are assigned from here, away from those that sellers usually choose.
const FIRST_ASSIGNED: u32 = 10_000;

#[derive(Clone, Debug)]
pub struct CategoryNames {
    rows: Table<u32, CategoryName>,
    by_folded_name: OrdSet<(String, u32)>,
    /// No number from [`FIRST_ASSIGNED`] up to this is free. Only a cache: a number never becomes free again.
    lowest_free: u32,
}

impl CategoryNames {
    pub fn new(id: TableId) -> Self {
        CategoryNames { rows: Table::new(id), by_folded_name: OrdSet::new(), lowest_free: FIRST_ASSIGNED }
    }

    /// Empty if it has none.
    pub fn name(&self, category: u32) -> &str {
        self.rows.get(&category).map_or("", |row| &row.name)
    }

    /// The lowest category of this name, or else the lowest that has neither a name nor a row in `used`.
    pub fn resolve(&mut self, name: &str, used: &Table<u32, u64>) -> u32 {
        let name = folded(name);
        let next = self.by_folded_name.get_next(&(name.to_string(), 0));
        let named = next.filter(|(found, _)| *found == name).map(|(_, category)| *category);
        named.unwrap_or_else(|| self.skip_used(used))
    }

    fn skip_used(&mut self, used: &Table<u32, u64>) -> u32 {
        // Both tables together are far smaller than the range of categories.
        while used.contains_key(&self.lowest_free) || self.rows.contains_key(&self.lowest_free) {
            self.lowest_free += 1;
        }
        self.lowest_free
    }

    /// The row to write, if any, when a seller lists an item under a name. An existing name stays.
    pub(crate) fn check_name(
        &self,
        category: u32,
        new: CategoryName,
    ) -> Result<Option<CategoryName>, Refusal> {
        validate::category_name(&new.name)?;
        match self.rows.get(&category) {
            None if self.rows.len() >= CATEGORY_NAMES_MAX => Err(validate::full("category names")),
            None => Ok(Some(new)),
            Some(old) if are_same(&old.name, &new.name) => Ok(None),
            Some(CategoryName { name, .. }) => {
                let detail = format!(
                    "category {category} is named \"{name}\"; only the seller who named it can rename it"
                );
                Err(Refusal::field("category_name", detail))
            }
        }
    }

    /// The same for an edit, by which the seller who named a category renames it.
    pub(crate) fn check_rename(
        &self,
        category: u32,
        new: CategoryName,
    ) -> Result<Option<CategoryName>, Refusal> {
        if self.rows.get(&category).is_some_and(|old| old.named_by == new.named_by) {
            validate::category_name(&new.name).map(|()| Some(new))
        } else {
            self.check_name(category, new)
        }
    }

    pub fn set(&mut self, category: u32, row: CategoryName) {
        let entry = (folded(&row.name).into_owned(), category);
        if let Some(old) = self.rows.insert(category, row) {
            self.by_folded_name.remove(&(folded(&old.name).into_owned(), category));
        }
        self.by_folded_name.insert(entry);
    }

    /// By number.
    pub fn page(&self, limit: u32, after: Option<u32>) -> Result<CategoryPage, Refusal> {
        let limit = validate::limit(limit)?;
        let mut rows =
            self.rows.range(after.unwrap_or(0)..).filter(|(category, _)| after != Some(**category));
        let page = rows.by_ref().take(limit);
        let categories: Vec<_> =
            page.map(|(category, row)| Category { category: *category, name: row.name.clone() }).collect();
        let next = rows.next().and(categories.last()).map(|last| last.category);
        Ok(CategoryPage { categories, next })
    }

    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.rows.records()
    }

    pub fn take_changes(&mut self, changes: &mut Changes) {
        self.rows.take_changes(changes);
    }

    /// [`CategoryNames::index`] must follow the last record.
    pub fn load(&mut self, record: &Record) -> Result<(), CorruptRecord> {
        self.rows.load(record)
    }

    pub fn index(&mut self, used: &Table<u32, u64>) {
        self.by_folded_name =
            self.rows.iter().map(|(category, row)| (folded(&row.name).into_owned(), *category)).collect();
        self.skip_used(used);
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::common::Code;

    use super::*;

    #[test]
    fn a_full_table_takes_no_new_category_but_a_rename() {
        let (mut names, row) =
            (CategoryNames::new(TableId(1)), CategoryName { name: "a".into(), named_by: 1 });
        (0..CATEGORY_NAMES_MAX as u32).for_each(|category| drop(names.rows.insert(category, row.clone())));
        assert_eq!(names.check_name(u32::MAX, row.clone()).unwrap_err().code(), Code::RateLimited);
        assert!(names.check_rename(0, CategoryName { name: "b".into(), ..row }).is_ok());
    }
}
