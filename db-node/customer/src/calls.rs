//! The table of calls: one row for each command and query of `customer.proto`.

use agora_machine::Effect::{Chore, Write};
use agora_machine::OnFullDisk::{Refused, Runs};
use agora_machine::Reads::{History, Index, Memory};
use agora_machine::Sender::{Frontend, Operator};
use agora_machine::{
    CHECKOUT, CommandRow, EDITS, EVENTS, FIRST_CLUSTER_VERSION as FIRST, OPERATIONS, ORDERS, QUOTES, QueryRow,
};
use agora_proto::v1::customer::{BeginOrder, command, query};
use bytes::Bytes;

/// Why a retry of a command takes no second effect.
#[derive(Clone, Copy)]
pub(crate) enum Dedup<'a> {
    /// Its response is stored under its idempotency key.
    Key(Owner<'a>),
    /// The same in a separate quota, so that a user who has exhausted the other can still log in and buy.
    PriorityKey(Owner<'a>),
    /// It is idempotent, and needs no key.
    Inherent,
    /// It is idempotent, and ignores the rest of its message, even if that is invalid.
    Standalone,
}

/// Whose share of the deduplication budget a response counts against, unless the command's header says.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'a> {
    Anonymous,
    User(u64),
    /// The user of the session with this token hash.
    Session(&'a Bytes),
}

pub(crate) fn command_row(command: &command::Body) -> CommandRow<Dedup<'_>> {
    use Dedup::*;
    use Owner::*;
    use command::Body::*;
    let (since, sender, effect, reads, on_full_disk, dedup) = match command {
        CreateAccount(_) => (FIRST, Frontend, Write, Memory, Refused, Key(Anonymous)),
        OpenSession(it) => {
            (FIRST, Frontend, Write, Memory, Runs, PriorityKey(User(it.role().owner(it.user_id))))
        }
        CloseSession(it) => (FIRST, Frontend, Write, Memory, Runs, PriorityKey(Session(&it.token_hash))),
        TouchSession(it) => (FIRST, Frontend, Write, Memory, Runs, Key(Session(&it.token_hash))),
        AddToCart(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Session(&it.token_hash))),
        RemoveFromCart(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Session(&it.token_hash))),
        SaveCart(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Session(&it.token_hash))),
        ClearCart(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Session(&it.token_hash))),
        BeginPurchase(it) => (FIRST, Frontend, Write, History, Runs, PriorityKey(Session(&it.token_hash))),
        CompletePurchase(_) => (FIRST, Frontend, Write, History, Runs, Inherent),
        AbortPurchase(_) => (FIRST, Frontend, Write, History, Runs, Inherent),
        SettlePurchase(_) => (FIRST, Frontend, Write, History, Runs, Inherent),
        ClaimPurchases(_) => (FIRST, Frontend, Chore, History, Runs, Inherent),
        Sweep(_) => (FIRST, Frontend, Chore, History, Runs, Inherent),
        ClaimKey(_) => (FIRST, Frontend, Write, Memory, Refused, Key(Anonymous)),
        LogIn(_) => (EDITS, Frontend, Write, Memory, Runs, PriorityKey(Anonymous)),
        FailLogin(_) => (EDITS, Frontend, Write, Memory, Runs, Key(Anonymous)),
        ChangePassword(it) => (EDITS, Frontend, Write, Memory, Runs, PriorityKey(Session(&it.token_hash))),
        CloseAccount(it) => (EDITS, Frontend, Write, Memory, Runs, Key(Session(&it.token_hash))),
        SetDisabled(_) => (EDITS, Operator, Write, Memory, Runs, Key(Anonymous)),
        FinishWithdrawals(_) => (EDITS, Frontend, Chore, Memory, Runs, Inherent),
        InitSigningKey(_) => (EDITS, Frontend, Chore, Memory, Runs, Inherent),
        RotateSigningKey(_) => (OPERATIONS, Operator, Write, Memory, Runs, Standalone),
        RecordBackup(_) => (OPERATIONS, Operator, Chore, Memory, Runs, Standalone),
        BeginOrder(it) => (ORDERS, Frontend, Write, History, Runs, PriorityKey(buyer(Some(it)))),
        ChangeLine(it) => (ORDERS, Frontend, Write, History, Runs, Key(Session(&it.token_hash))),
        AdvanceRefund(_) => (ORDERS, Frontend, Write, History, Runs, Inherent),
        ClaimRefunds(_) => (ORDERS, Frontend, Chore, History, Runs, Inherent),
        CompleteOrder(_) => (EVENTS, Frontend, Write, History, Runs, Inherent),
        Checkout(it) => (CHECKOUT, Frontend, Write, History, Runs, PriorityKey(buyer(it.order.as_ref()))),
        SetTracking(it) => (CHECKOUT, Frontend, Write, History, Runs, Key(Session(&it.token_hash))),
        ResetPassword(_) => (CHECKOUT, Operator, Write, Memory, Runs, Key(Anonymous)),
        RefundLines(_) => (QUOTES, Operator, Write, History, Runs, Inherent),
    };
    CommandRow { since, sender, effect, reads, on_full_disk, dedup }
}

fn buyer(order: Option<&BeginOrder>) -> Owner<'_> {
    let purchase = order.and_then(|order| order.purchase.as_ref());
    purchase.map_or(Owner::Anonymous, |purchase| Owner::Session(&purchase.token_hash))
}

/// A query needs a later version only if an earlier one would make its answer wrong.
pub(crate) fn query_row(query: &query::Body) -> QueryRow {
    use query::Body::*;
    let (since, sender, reads) = match query {
        GetCredentials(_) => (FIRST, Frontend, Memory),
        GetSession(_) => (FIRST, Frontend, Memory),
        GetCart(_) => (FIRST, Frontend, Memory),
        ListPurchases(_) => (FIRST, Frontend, History),
        GetPurchase(_) => (FIRST, Frontend, History),
        GetAccount(_) => (FIRST, Frontend, Memory),
        GetUnfinished(_) => (FIRST, Frontend, Memory),
        GetOver(_) => (FIRST, Frontend, History),
        MatchKey(_) => (FIRST, Frontend, History),
        GetChallenge(_) => (FIRST, Frontend, Memory),
        ListSales(_) => (FIRST, Frontend, History),
        ListWithdrawals(_) => (FIRST, Frontend, Index),
        GetSigningKeys(_) => (FIRST, Frontend, Memory),
        GetLastBackup(_) => (OPERATIONS, Frontend, Memory),
        GetAnyPurchase(_) => (FIRST, Frontend, History),
        ListOrders(_) => (FIRST, Frontend, History),
        ListSoldLines(_) => (FIRST, Frontend, History),
        GetUnfinishedRefunds(_) => (FIRST, Frontend, Memory),
        HasBought(_) => (FIRST, Frontend, History),
        GetSavedCart(_) => (FIRST, Frontend, Memory),
        GetPurchaseDetails(_) => (FIRST, Frontend, History),
        ListEvents(_) => (EVENTS, Frontend, History),
        GetSoldLine(_) => (FIRST, Frontend, History),
        GetOrder(_) => (FIRST, Frontend, History),
        ListSalesOfOrder(_) => (FIRST, Frontend, History),
        FindAccount(_) => (FIRST, Operator, History),
    };
    QueryRow { since, sender, reads }
}
