//! The table of calls: one row for each command and query of `product.proto`.

use agora_machine::Effect::{Chore, Write};
use agora_machine::OnFullDisk::{Refused, Runs};
use agora_machine::Reads::{History, Index, Memory};
use agora_machine::Sender::{Frontend, Operator};
use agora_machine::{CommandRow, EDITS, FIRST_CLUSTER_VERSION as FIRST, ORDERS, QUOTES, QueryRow};
use agora_proto::common::Role::{Buyer, Seller};
use agora_proto::v1::product::{command, query};

/// Why a retry of a command takes no second effect. The number is the owner whose share of the deduplication budget a
/// stored response counts against, unless the command's header says.
#[derive(Clone, Copy)]
pub enum Dedup {
    /// It must have an idempotency key, under which its response is stored.
    Key(u64),
    /// It is idempotent, as by its purchase id, and needs no key.
    Inherent(u64),
}

const ANONYMOUS: u64 = 0;

pub fn command_row(command: &command::Body) -> CommandRow<Dedup> {
    use Dedup::*;
    use command::Body::*;
    let (since, sender, effect, reads, on_full_disk, dedup) = match command {
        RegisterItem(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Seller.owner(it.seller_id))),
        ChangePrice(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Seller.owner(it.seller_id))),
        UpdateUnits(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Seller.owner(it.seller_id))),
        RemoveItem(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Seller.owner(it.seller_id))),
        GiveFeedback(it) => (FIRST, Frontend, Write, Memory, Refused, Key(Buyer.owner(it.buyer_id))),
        Reserve(it) => (FIRST, Frontend, Write, History, Runs, Inherent(Buyer.owner(it.buyer_id))),
        CommitReservation(_) => (FIRST, Frontend, Write, History, Runs, Inherent(ANONYMOUS)),
        ReleaseReservation(_) => (FIRST, Frontend, Write, History, Runs, Inherent(ANONYMOUS)),
        ForgetSold(_) => (FIRST, Frontend, Chore, History, Runs, Inherent(ANONYMOUS)),
        Sweep(_) => (FIRST, Frontend, Chore, History, Runs, Inherent(ANONYMOUS)),
        ClaimKey(_) => (FIRST, Frontend, Write, Memory, Refused, Key(ANONYMOUS)),
        EditItem(it) => (EDITS, Frontend, Write, Memory, Refused, Key(Seller.owner(it.seller_id))),
        WithdrawItems(_) => (EDITS, Frontend, Write, Memory, Runs, Inherent(ANONYMOUS)),
        RegisterDescribedItem(it) => (
            ORDERS,
            Frontend,
            Write,
            Memory,
            Refused,
            Key(seller(it.item.as_ref().map(|item| item.seller_id))),
        ),
        EditDescribedItem(it) => (
            ORDERS,
            Frontend,
            Write,
            Memory,
            Refused,
            Key(seller(it.item.as_ref().map(|item| item.seller_id))),
        ),
        ReturnLine(_) => (ORDERS, Frontend, Write, History, Runs, Inherent(ANONYMOUS)),
        ReserveQuoted(it) => {
            let buyer = it.reserve.as_ref().map_or(ANONYMOUS, |it| Buyer.owner(it.buyer_id));
            (QUOTES, Frontend, Write, History, Runs, Inherent(buyer))
        }
        AdoptCurrency(_) => (QUOTES, Frontend, Chore, Memory, Runs, Inherent(ANONYMOUS)),
        SuspendSeller(_) => (QUOTES, Operator, Write, Memory, Runs, Inherent(ANONYMOUS)),
        RetractFeedback(_) => (QUOTES, Frontend, Write, Memory, Runs, Inherent(ANONYMOUS)),
    };
    CommandRow { since, sender, effect, reads, on_full_disk, dedup }
}

fn seller(id: Option<u64>) -> u64 {
    id.map_or(ANONYMOUS, |id| Seller.owner(id))
}

/// A query needs a later version only if an earlier one would make its answer wrong.
pub fn query_row(query: &query::Body) -> QueryRow {
    use query::Body::*;
    let (since, sender, reads) = match query {
        GetItems(_) => (FIRST, Frontend, Memory),
        Search(_) => (FIRST, Frontend, Index),
        ListItemsOfSeller(_) => (FIRST, Frontend, Memory),
        GetSellerRating(_) => (FIRST, Frontend, Memory),
        GetTotals(_) => (FIRST, Frontend, Memory),
        ListSold(_) => (FIRST, Frontend, History),
        TextSearch(_) => (FIRST, Frontend, Index),
        GetDescribedItems(_) => (FIRST, Frontend, Memory),
        ListDescribedItems(_) => (FIRST, Frontend, Memory),
        SortedSearch(_) => (FIRST, Frontend, Index),
        ListCategories(_) => (FIRST, Frontend, Memory),
        SearchItemsOfSeller(_) => (FIRST, Frontend, Index),
        GetCurrency(_) => (QUOTES, Frontend, Memory),
    };
    QueryRow { since, sender, reads }
}
