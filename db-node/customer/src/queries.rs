//! Dispatches queries. Expiry is judged by log time. The local clock only affects hints, such as
//! whether a session needs a touch.

use agora_machine::{Malformed, Timestamp};
use agora_proto::v1::customer::query::Body as Question;
use agora_proto::v1::customer::response::Body;
use bytes::Bytes;

use crate::calls::query_row;
use crate::codec::{parse_query, respond};
use crate::state::CustomerDb;
use crate::validate;

impl CustomerDb {
    pub(crate) fn answer(&self, local_now: Timestamp, query: &[u8]) -> Result<Bytes, Malformed> {
        let query = parse_query(query)?;
        if let Err(too_new) = self.system.require(query_row(&query).since) {
            return Ok(respond(Err(too_new)));
        }
        Ok(respond(match query {
            Question::GetCredentials(query) => self.get_credentials(&query),
            Question::GetSession(query) => self.get_session(local_now, &query),
            Question::GetCart(query) => self.get_cart(&query),
            Question::ListPurchases(query) => self.list_purchases(&query).map(Body::PurchasePage),
            Question::GetPurchase(query) => self.get_purchase(&query),
            Question::GetAccount(query) => self.get_account(query),
            Question::GetUnfinished(_) => Ok(self.get_unfinished()),
            Question::GetOver(query) => self.get_over(&query),
            Question::GetChallenge(query) => self.get_challenge(local_now, &query),
            Question::ListSales(query) => {
                self.list_sales(&query, None, None).map(|(_, page)| Body::SalePage(page))
            }
            Question::ListWithdrawals(_) => Ok(self.list_withdrawals(local_now)),
            Question::MatchKey(key) => self.match_key(&key),
            // The log's own time stands still in an idle group.
            Question::GetSigningKeys(_) => Ok(self.signing_keys(self.clock.now().max(local_now))),
            Question::GetLastBackup(_) => Ok(self.last_backup()),
            Question::GetAnyPurchase(_) => {
                let id = self.purchases.any_completed();
                Ok(Body::PurchaseId(id.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default()))
            }
            Question::ListOrders(query) => self.list_orders(&query),
            Question::ListSoldLines(query) => self.list_sold_lines(&query, None),
            Question::GetUnfinishedRefunds(_) => {
                Ok(Body::Unfinished(self.orders.refunds.to_wire(self.clock.now())))
            }
            Question::HasBought(query) => self.has_bought(&query),
            Question::GetSavedCart(query) => self.get_saved_cart(&query),
            Question::GetPurchaseDetails(query) => self.get_purchase_details(&query),
            Question::ListEvents(query) => self.list_events(&query),
            Question::GetSoldLine(query) => self.get_sold_line(&query),
            Question::GetOrder(query) => self.get_order(&query),
            Question::ListSalesOfOrder(query) => validate::purchase_id(&query.purchase_id)
                .and_then(|order| self.list_sold_lines(&query.lines.unwrap_or_default(), Some(order))),
            Question::FindAccount(query) => self.find_account(&query),
        }))
    }

    pub(crate) fn last_backup(&self) -> Body {
        Body::LastBackupMs(self.last_backup_ms.get(&()).copied().unwrap_or(0))
    }
}
