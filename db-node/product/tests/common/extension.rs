//! The calls of cluster version 8.

use agora_machine::{StateMachine, Timestamp};
use agora_proto::common::{Code, Idempotency, ItemId};
use agora_proto::product_extension::response::Body;
use agora_proto::product_extension::*;
use agora_proto::{message, product};
use prost::Message;

use super::Shop;

pub type Outcome = Result<Body, (Code, String)>;

pub fn register(item: product::RegisterItem, details: Details, category_name: &str) -> RegisterItem {
    message!(RegisterItem { item: Some(item), details: Some(details), category_name: category_name.into() })
}

fn outcome(response: bytes::Bytes) -> Outcome {
    match Response::decode(response).unwrap().body.unwrap() {
        Body::Refusal(refusal) => Err((refusal.code(), refusal.field)),
        body => Ok(body),
    }
}

impl Shop {
    /// Applies a command with a fresh key.
    pub fn change(&mut self, body: command::Body) -> Outcome {
        self.keys += 1;
        let idempotency = Some(Idempotency::new("test", &self.keys.to_be_bytes(), &[]));
        let command = message!(Command { idempotency, body: Some(body) }).encode_to_vec();
        assert_eq!(agora_product::ProductDb::check(&command), Ok(()));
        outcome(self.db.apply(Timestamp(self.now), &command))
    }

    pub fn offer(&mut self, item: RegisterItem) -> Result<ItemId, (Code, String)> {
        self.change(command::Body::RegisterItem(item)).map(|body| match body {
            Body::ItemRegistered(registered) => registered.id.unwrap(),
            other => panic!("not registered: {other:?}"),
        })
    }

    pub fn ask(&self, body: query::Body) -> Outcome {
        let query = message!(Query { body: Some(body) }).encode_to_vec();
        outcome(self.db.query(Timestamp(self.now), &query).unwrap())
    }

    pub fn described(&self, body: query::Body) -> ItemPage {
        match self.ask(body) {
            Ok(Body::ItemPage(page)) => page,
            other => panic!("no page: {other:?}"),
        }
    }

    /// The results of all pages.
    pub fn sorted(&self, text: product::TextSearch, sort: Sort) -> Vec<ItemId> {
        let mut search = message!(Search { search: Some(search::Search::Text(text)), sort: sort.into() });
        let mut found = Vec::new();
        loop {
            let page = self.described(query::Body::Search(search.clone()));
            found.extend(page.items.into_iter().filter_map(|item| item.item?.id));
            search.after = page.next_price;
            if search.after.is_none() {
                return found;
            }
        }
    }
}
