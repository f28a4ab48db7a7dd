//! Orders: what follows a purchase. Dispatches the calls of `orders.proto`.

mod addresses;
mod lines;
mod listing;

use agora_machine::Timestamp;
use agora_proto::common::{Code, Refusal};
use agora_proto::orders::Query;
use agora_proto::orders::command::Body as Change;
use agora_proto::orders::query::Body as Question;
use agora_proto::orders::response::Body;
use bytes::Bytes;
use prost::Message;

use crate::response::Reply;
use crate::state::CustomerDb;
use crate::validate;

fn parse(query: &[u8]) -> Option<Question> {
    Query::decode(query).ok()?.body
}

pub(crate) fn reads_history(query: &[u8]) -> bool {
    matches!(parse(query), Some(Question::ListOrders(_) | Question::ListSales(_) | Question::HasBought(_)))
}

impl CustomerDb {
    pub(crate) fn execute_order(&mut self, now: Timestamp, change: Change) -> Result<Reply, Refusal> {
        Ok(Reply::Orders(match change {
            Change::BeginOrder(order) => return self.begin_order(now, order).map(Reply::Customer),
            Change::ChangeLine(change) => self.change_line(now, change)?,
            Change::AdvanceRefund(advance) => self.advance_refund(&advance)?,
            Change::ClaimRefunds(claim) => self.claim_refunds(now, &claim)?,
            _ => return Err(Refusal::new(Code::MalformedRequest, "a command of a later version")),
        }))
    }

    /// `None` if it is not a query of `orders.proto`. These work at any cluster version.
    pub(crate) fn answer_orders(&self, query: &[u8]) -> Option<Bytes> {
        let now = self.clock.now();
        let outcome = match parse(query)? {
            Question::ListOrders(list) => self.list_orders(&list),
            Question::ListSales(list) => self.list_sold_lines(&list),
            Question::GetUnfinishedRefunds(_) => Ok(Body::Unfinished(self.orders.refunds.to_wire(now))),
            Question::HasBought(question) => self.has_bought(&question),
            Question::GetSavedCart(get) => validate::token_hash(&get.token_hash)
                .and_then(|token| self.sessions.buyer(&token, now))
                .map(|buyer_id| Body::Cart(self.carts.saved_to_wire(buyer_id))),
            _ => return None,
        };
        Some(Reply::encode(outcome.map(Reply::Orders)))
    }
}
