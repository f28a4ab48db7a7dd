//! The table of calls: one row for each command and query of `ledger.proto`.
//!
//! Only the operator calls the ledger over gRPC. Frontends pay over SOAP, and must not choose the decision.

use agora_machine::Effect::Write;
use agora_machine::OnFullDisk::{Refused, Runs};
use agora_machine::Reads::{History, Memory};
use agora_machine::Sender::Operator;
use agora_machine::{CommandRow, FIRST_CLUSTER_VERSION as FIRST, ORDERS, QueryRow};
use agora_proto::ledger::{command, query};

/// The ledger has no deduplication table: a command's transaction id or refund id is decided once.
pub(crate) struct ById;

pub(crate) fn command_row(command: &command::Body) -> CommandRow<ById> {
    use command::Body::*;
    let (since, sender, effect, reads, on_full_disk, dedup) = match command {
        Authorize(_) => (FIRST, Operator, Write, History, Runs, ById),
        Void(_) => (FIRST, Operator, Write, History, Runs, ById),
        Import(_) => (FIRST, Operator, Write, History, Refused, ById),
        Refund(_) => (ORDERS, Operator, Write, History, Runs, ById),
    };
    CommandRow { since, sender, effect, reads, on_full_disk, dedup }
}

pub(crate) fn query_row(query: &query::Body) -> QueryRow {
    use query::Body::*;
    let (since, sender, reads) = match query {
        GetTotals(_) => (FIRST, Operator, Memory),
        VerifyWitness(_) => (FIRST, Operator, History),
        GetRefundTotal(_) => (FIRST, Operator, Memory),
    };
    QueryRow { since, sender, reads }
}
