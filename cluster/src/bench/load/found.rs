//! The answer to a search, read only as far as it takes to count its items.
//!
//! The load generator shares the processors with the nodes that it measures. To take twenty items apart took it as long as it took
//! them to find and send those, for texts that nobody looks at.

use agora_proto::common::Refusal;
use bytes::Bytes;
use prost::Message;

/// The fields of a `product::Response` that the answer to a search has.
#[derive(Message)]
pub(super) struct Found {
    #[prost(message, optional, tag = "1")]
    pub refusal: Option<Refusal>,
    #[prost(message, optional, tag = "9")]
    pub page: Option<Page>,
}

/// A `product::ItemPage`, with each item as it came.
#[derive(Message)]
pub(super) struct Page {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub items: Vec<Bytes>,
}

#[cfg(test)]
mod tests {
    use agora_proto::product::response::Body;
    use agora_proto::product::{Item, ItemPage, Response};

    use super::*;

    #[test]
    fn it_reads_what_the_generated_types_write() {
        let read = |body| Found::decode(&Response { body: Some(body) }.encode_to_vec()[..]).unwrap();
        let item = Item { name: "lamp".into(), ..Item::default() };
        let page = read(Body::ItemPage(ItemPage { items: vec![item.clone(); 2], ..ItemPage::default() }));
        assert_eq!(page.page.unwrap().items, [item.encode_to_vec(), item.encode_to_vec()]);
        let refusal = Refusal::field("limit", "too large");
        assert_eq!(read(Body::Refusal(refusal.clone())).refusal, Some(refusal));
        assert!(read(Body::Item(item)).page.is_none());
    }
}
