//! Decodes and dispatches queries. Expiry is judged by log time. The local clock only affects hints, such as
//! whether a session needs a touch.

use agora_machine::{Malformed, Timestamp};
use agora_proto::customer::{Query, query::Body as Question, response::Body};
use agora_proto::limits::COMMAND_BYTES;
use bytes::Bytes;
use prost::Message;

use crate::response::respond;
use crate::state::CustomerDb;

pub(crate) fn reads_history(query: &[u8]) -> bool {
    let Some(question) = Query::decode(query).ok().and_then(|query| query.body) else {
        return crate::extension::reads_history(query) || crate::orders::reads_history(query);
    };
    matches!(
        question,
        Question::ListPurchases(_)
            | Question::GetPurchase(_)
            | Question::GetOver(_)
            | Question::ListSales(_)
            | Question::MatchKey(_)
    )
}

impl CustomerDb {
    pub(crate) fn answer(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        if query.len() > COMMAND_BYTES {
            return Err(Malformed(format!("a query has at most {COMMAND_BYTES} bytes, not {}", query.len())));
        }
        let decoded = Query::decode(query).map_err(|error| Malformed(format!("no query: {error}")))?;
        let Some(question) = decoded.body else {
            let unknown = || Malformed("a query without a body, or of a later version".into());
            return self
                .answer_orders(query)
                .or_else(|| self.answer_extension(local_now, query))
                .ok_or_else(unknown);
        };
        Ok(respond(match question {
            Question::GetCredentials(query) => self.get_credentials(&query),
            Question::GetSession(query) => self.get_session(local_now, &query),
            Question::GetCart(query) => self.get_cart(&query),
            Question::ListPurchases(query) => self.list_purchases(&query).map(Body::PurchasePage),
            Question::GetPurchase(query) => self.get_purchase(&query),
            Question::GetAccount(query) => self.get_account(query),
            Question::GetUnfinished(_) => Ok(self.get_unfinished()),
            Question::GetOver(query) => self.get_over(&query),
            Question::GetChallenge(query) => self.get_challenge(local_now, &query),
            Question::ListSales(query) => self.list_sales(&query, None).map(|(_, page)| Body::SalePage(page)),
            Question::ListWithdrawals(_) => Ok(self.list_withdrawals(local_now)),
            Question::MatchKey(key) => self.match_key(&key),
        }))
    }
}
