//! The calls of cluster version 8.

use agora_machine::{StateMachine, Timestamp};
use agora_proto::common::{Code, Idempotency, ItemId};
use agora_proto::v1::product;
use agora_proto::v1::product::response::Body;
use agora_proto::v1::product::*;
use prost::Message;

use super::Shop;

pub type Outcome = Result<Body, (Code, String)>;

pub fn register(item: product::RegisterItem, details: Details, category_name: &str) -> RegisterDescribedItem {
    RegisterDescribedItem {
        item: Some(item),
        details: Some(details),
        category_name: category_name.into(),
        ..Default::default()
    }
}

/// An edit answers with the item alone, which becomes a page of one here.
fn outcome(response: bytes::Bytes) -> Outcome {
    let Response { body, described_item, .. } = Response::decode(response).unwrap();
    let edited =
        |item| Body::DescribedItemPage(DescribedItemPage { items: vec![item], ..Default::default() });
    match body.or(described_item.map(edited)).unwrap() {
        Body::Refusal(refusal) => Err((refusal.code(), refusal.field)),
        body => Ok(body),
    }
}

impl Shop {
    /// Applies a command with a fresh key.
    pub fn change(&mut self, body: command::Body) -> Outcome {
        self.keys += 1;
        let idempotency = Some(Idempotency::new("test", &self.keys.to_be_bytes(), &[]));
        let command = Command { idempotency, body: Some(body) }.encode_to_vec();
        assert_eq!(agora_product::ProductDb::check(&command), Ok(()));
        outcome(self.db.apply(Timestamp(self.now), &command))
    }

    pub fn offer(&mut self, item: RegisterDescribedItem) -> Result<ItemId, (Code, String)> {
        self.change(command::Body::RegisterDescribedItem(item)).map(|body| match body {
            Body::ItemRegistered(registered) => registered.id.unwrap(),
            other => panic!("not registered: {other:?}"),
        })
    }

    pub fn ask(&self, body: query::Body) -> Outcome {
        let query = Query { body: Some(body) }.encode_to_vec();
        outcome(self.db.query(Timestamp(self.now), &query).unwrap())
    }

    pub fn described(&self, body: query::Body) -> DescribedItemPage {
        match self.ask(body) {
            Ok(Body::DescribedItemPage(page)) => page,
            other => panic!("no page: {other:?}"),
        }
    }

    /// The results of all pages.
    pub fn sorted(&self, text: product::TextSearch, sort: Sort) -> Vec<ItemId> {
        let mut search = SortedSearch {
            search: Some(sorted_search::Search::Text(text)),
            sort: sort.into(),
            ..Default::default()
        };
        let mut found = Vec::new();
        loop {
            let page = self.described(query::Body::SortedSearch(search.clone()));
            found.extend(page.items.into_iter().filter_map(|item| item.item?.id));
            search.after = page.next_price;
            if search.after.is_none() {
                return found;
            }
        }
    }
}
