//! The answer to a search, read only as far as it takes to count its items.
//!
//! The load generator shares the processors with the nodes that it measures. To take twenty items apart took it as long as it took
//! them to find and send those, for texts that nobody looks at.

use agora_proto::common::Refusal;
use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};

/// The fields of a `product::Response` that the answer to a search has.
#[derive(Message)]
pub(super) struct Found {
    #[prost(message, optional, tag = "1")]
    pub refusal: Option<Refusal>,
    #[prost(message, optional, tag = "9")]
    pub page: Option<Page>,
}

/// A `product::ItemPage`, as far as it tells how many items it has.
#[derive(Debug, Default)]
pub(super) struct Page {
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

    // It is only ever read.
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn encoded_len(&self) -> usize {
        0
    }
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
        assert_eq!(page.page.unwrap().items, 2);
        let refusal = Refusal::field("limit", "too large");
        assert_eq!(read(Body::Refusal(refusal.clone())).refusal, Some(refusal));
        assert!(read(Body::Item(item)).page.is_none());
    }
}
