//! Decodes commands and queries and checks their structure. Field values are validated on execution.

use agora_machine::{CommandRow, Malformed};
use agora_proto::CallMessage;
use agora_proto::common::{Idempotency, ItemId};
use agora_proto::limits::COMMAND_BYTES;
use agora_proto::v1::product::{
    ChangePrice, Command, EditDescribedItem, EditItem, GiveFeedback, Query, RegisterDescribedItem,
    RegisterItem, Reserve, ReserveLine, SuspendSeller, UpdateUnits, command, query,
};
use bytes::Bytes;

use crate::calls::{Dedup, command_row};
use crate::rows::item::ItemKey;
use crate::rows::reservation::{LineKey, PurchaseId, Return};

/// Identifies a command for deduplication.
pub struct Identity {
    pub key: [u8; 32],
    pub fingerprint: [u8; 32],
}

/// A well-formed command.
pub enum Request {
    Register(RegisterItem),
    ChangePrice { seller: u64, item: ItemKey, price_cents: u64 },
    UpdateUnits { seller: u64, item: ItemKey, delta: i64 },
    Remove { seller: u64, item: ItemKey },
    Feedback { buyer: u64, item: ItemKey, vote: i32 },
    Reserve { id: PurchaseId, buyer: u64, lines: Vec<ReserveLine>, terms: Option<Bytes> },
    Commit { id: PurchaseId, authorization_id: String },
    Release(PurchaseId),
    ForgetSold(Vec<PurchaseId>),
    Edit { item: ItemKey, edit: Box<EditItem> },
    RegisterWithDetails(Box<RegisterDescribedItem>),
    EditWithDetails { item: ItemKey, edit: Box<EditItem>, changes: Box<EditDescribedItem> },
    Withdraw { seller: u64 },
    Suspend(SuspendSeller),
    Retract { buyer: u64, item: ItemKey },
    AdoptCurrency(String),
    Return { line: LineKey, returned: Return },
    ClaimKey,
    Sweep,
}

/// A command with its row in the table of calls.
pub struct Parsed {
    pub identity: Option<Identity>,
    pub row: CommandRow<Dedup>,
    pub request: Request,
}

pub fn command(bytes: &[u8]) -> Result<Parsed, Malformed> {
    let command: Command = decode(bytes)?;
    let identity = command.idempotency.as_ref().map(identity).transpose()?;
    let body = command.body.ok_or_else(|| no_body("command"))?;
    let (row, request) = (command_row(&body), request(body)?);
    if identity.is_none() && matches!(row.dedup, Dedup::Key(_)) {
        return Err(Malformed("a client's command without its idempotency key".into()));
    }
    Ok(Parsed { identity, row, request })
}

fn request(body: command::Body) -> Result<Request, Malformed> {
    Ok(match body {
        command::Body::RegisterItem(register) => Request::Register(register),
        command::Body::ChangePrice(ChangePrice { seller_id, item, price_cents }) => {
            Request::ChangePrice { seller: seller_id, item: some_item(item)?, price_cents }
        }
        command::Body::UpdateUnits(UpdateUnits { seller_id, item, delta }) => {
            Request::UpdateUnits { seller: seller_id, item: some_item(item)?, delta }
        }
        command::Body::RemoveItem(remove) => {
            Request::Remove { seller: remove.seller_id, item: some_item(remove.item)? }
        }
        command::Body::GiveFeedback(GiveFeedback { buyer_id, item, vote }) => {
            Request::Feedback { buyer: buyer_id, item: some_item(item)?, vote }
        }
        command::Body::Reserve(it) => reserve(it, None)?,
        command::Body::ReserveQuoted(it) => reserve(it.reserve.unwrap_or_default(), Some(it.terms))?,
        command::Body::CommitReservation(commit) => Request::Commit {
            id: purchase_id(&commit.purchase_id)?,
            authorization_id: commit.authorization_id,
        },
        command::Body::ReleaseReservation(release) => Request::Release(purchase_id(&release.purchase_id)?),
        command::Body::ForgetSold(forget) => Request::ForgetSold(
            forget.purchase_ids.iter().map(|id| purchase_id(id)).collect::<Result<_, _>>()?,
        ),
        command::Body::EditItem(edit) => Request::Edit { item: some_item(edit.item)?, edit: edit.into() },
        command::Body::WithdrawItems(withdraw) => Request::Withdraw { seller: withdraw.seller_id },
        command::Body::SuspendSeller(suspend) => Request::Suspend(suspend),
        command::Body::RetractFeedback(it) => {
            Request::Retract { buyer: it.buyer_id, item: some_item(it.item)? }
        }
        command::Body::AdoptCurrency(adopt) => Request::AdoptCurrency(adopt.code),
        command::Body::ClaimKey(_) => Request::ClaimKey,
        command::Body::Sweep(_) => Request::Sweep,
        command::Body::RegisterDescribedItem(register) => Request::RegisterWithDetails(register.into()),
        command::Body::EditDescribedItem(mut changes) => {
            let edit = changes.item.take().unwrap_or_default();
            Request::EditWithDetails {
                item: some_item(edit.item)?,
                edit: edit.into(),
                changes: changes.into(),
            }
        }
        command::Body::ReturnLine(line) => Request::Return {
            line: (purchase_id(&line.purchase_id)?, some_item(line.item)?),
            returned: Return { seller: line.seller_id, restocked: line.restocked },
        },
    })
}

fn reserve(it: Reserve, terms: Option<Bytes>) -> Result<Request, Malformed> {
    Ok(Request::Reserve { id: purchase_id(&it.purchase_id)?, buyer: it.buyer_id, lines: it.lines, terms })
}

pub fn query(bytes: &[u8]) -> Result<query::Body, Malformed> {
    decode::<Query>(bytes)?.body.ok_or_else(|| no_body("query"))
}

fn no_body(kind: &str) -> Malformed {
    Malformed(format!("no {kind} that is known"))
}

fn decode<M: CallMessage>(bytes: &[u8]) -> Result<M, Malformed> {
    if bytes.len() > COMMAND_BYTES {
        return Err(Malformed(format!("at most {COMMAND_BYTES} bytes, not {}", bytes.len())));
    }
    M::decode_call(bytes).map_err(|error| Malformed(error.to_string()))
}

fn identity(idempotency: &Idempotency) -> Result<Identity, Malformed> {
    let hash = |what: &str, bytes: &[u8]| {
        <[u8; 32]>::try_from(bytes).map_err(|_| Malformed(format!("{what} of {} bytes, not 32", bytes.len())))
    };
    Ok(Identity {
        key: hash("an idempotency key", &idempotency.key)?,
        fingerprint: hash("a fingerprint", &idempotency.fingerprint)?,
    })
}

fn some_item(item: Option<ItemId>) -> Result<ItemKey, Malformed> {
    item.map(ItemKey::from).ok_or_else(|| Malformed("no item id".into()))
}

fn purchase_id(bytes: &[u8]) -> Result<PurchaseId, Malformed> {
    let id = <[u8; 16]>::try_from(bytes);
    id.map(PurchaseId).map_err(|_| Malformed(format!("a purchase id of {} bytes, not 16", bytes.len())))
}

#[cfg(test)]
mod tests {
    use agora_machine::StateMachine;
    use agora_proto::v1::product::{GetItems, ListSold};
    use prost::Message;

    use super::*;

    #[test]
    fn a_list_of_sales_is_long_and_a_lookup_is_not() {
        let bodies = [query::Body::ListSold(ListSold::default()), query::Body::GetItems(GetItems::default())];
        assert_eq!(
            bodies.map(|body| crate::ProductDb::default().is_long(&Query::from(body).encode_to_vec())),
            [true, false]
        );
    }
}
