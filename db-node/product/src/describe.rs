//! Sellers' commands that set details or name a category.

use agora_machine::QUOTES;
use agora_proto::common::Refusal;
use agora_proto::v1::product as proto;
use agora_proto::v1::product::response::Body;
use agora_proto::{UNCATEGORIZED, keyword};

use crate::rows::details::{CategoryName, Details, View};
use crate::rows::item::{Item, ItemKey};
use crate::state::ProductDb;
use crate::validate;

impl ProductDb {
    pub(crate) fn register_with_details(
        &mut self,
        command: &proto::RegisterDescribedItem,
    ) -> Result<Body, Refusal> {
        let mut item = command.item.clone().unwrap_or_default();
        let details = Details::from(command.details.clone().unwrap_or_default());
        validate::details(&details)?;
        if command.category_by_name {
            item.category = self.category_names.resolve(&command.category_name, &self.categories);
        }
        let mut name = None;
        if command.category_by_name || !command.category_name.is_empty() {
            let new = CategoryName { name: command.category_name.clone(), named_by: item.seller_id };
            name = self.category_names.check_name(item.category, new)?;
        }
        let registered = self.register_item(&item, details.non_empty())?;
        if let Some(name) = name {
            self.category_names.set(item.category, name);
        }
        Ok(registered)
    }

    pub(crate) fn edit_with_details(
        &mut self,
        key: ItemKey,
        edit: &proto::EditItem,
        changes: &proto::EditDescribedItem,
    ) -> Result<proto::DescribedItem, Refusal> {
        self.own(edit.seller_id, key)?;
        let details = edited(self.details.get(key).cloned().unwrap_or_default(), changes);
        validate::details(&details)?;
        let name = changes.category_name.clone().map(|name| CategoryName { name, named_by: edit.seller_id });
        // All sellers' items without a category share that name.
        let is_fixed = self.system.cluster().version >= QUOTES
            && keyword::are_same(self.category_names.name(key.category), UNCATEGORIZED);
        if is_fixed && name.as_ref().is_some_and(|new| !keyword::are_same(&new.name, UNCATEGORIZED)) {
            return Err(Refusal::field("category_name", format!("{UNCATEGORIZED} can't be renamed")));
        }
        let name = name.map_or(Ok(None), |name| self.category_names.check_rename(key.category, name))?;
        let item = self.replace_item(key, edit, details.non_empty())?;
        if let Some(name) = name {
            self.category_names.set(key.category, name);
        }
        Ok(self.with_details(key, &item, View::Full))
    }

    pub(crate) fn with_details(&self, key: ItemKey, item: &Item, view: View) -> proto::DescribedItem {
        proto::DescribedItem {
            item: Some(item.to_proto(key)),
            details: self.details.get(key).map(|details| details.to_proto(view)),
            category_name: self.category_names.name(key.category).into(),
        }
    }
}

fn edited(old: Details, edit: &proto::EditDescribedItem) -> Details {
    Details {
        sku: edit.sku.clone().unwrap_or(old.sku),
        title: edit.title.clone().unwrap_or(old.title),
        description: edit.description.clone().unwrap_or(old.description),
        tags: edit.tags.clone().map_or(old.tags, |tags| tags.words),
        image_url: edit.image_url.clone().unwrap_or(old.image_url),
    }
}
