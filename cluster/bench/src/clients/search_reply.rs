//! Counts the items in a search response without decoding them.
//!
//! The load generator shares CPUs with the nodes, and decoding a page costs as much as finding and sending
//! it.

use agora_proto::common::Refusal;
use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};

/// The fields of a `product::Response` that a search can set.
#[derive(Message)]
pub struct SearchReply {
    #[prost(message, optional, tag = "1")]
    pub refusal: Option<Refusal>,
    #[prost(message, optional, tag = "9")]
    pub page: Option<Page>,
}

/// A `product::ItemPage`, reduced to its length.
#[derive(Debug, Default)]
pub struct Page {
    pub items: usize,
}

impl Message for Page {
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.items += usize::from(tag == 1);
        skip_field(wire_type, tag, buf, context)
    }

    fn clear(&mut self) {
        self.items = 0;
    }

    // Never encoded.
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn encoded_len(&self) -> usize {
        0
    }
}

#[cfg(test)]
mod tests {
    use agora_proto::v1::product::response::Body;
    use agora_proto::v1::product::{Item, ItemPage, Response};

    use super::*;

    #[test]
    fn it_decodes_the_generated_response_type() {
        let read = |body: Body| SearchReply::decode(&Response::from(body).encode_to_vec()[..]).unwrap();
        let item = Item { name: "lamp".into(), ..Item::default() };
        let page = read(Body::ItemPage(ItemPage { items: vec![item.clone(); 2], ..ItemPage::default() }));
        assert_eq!(page.page.unwrap().items, 2);
        let refusal = Refusal::field("limit", "too large");
        assert_eq!(read(Body::Refusal(refusal.clone())).refusal, Some(refusal));
        assert!(read(Body::Item(item)).page.is_none());
    }
}
