//! A fault's line in a history file. It has the fields of an operation, so that a reader needs one shape.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Outcome;

#[derive(Serialize, Deserialize)]
pub(super) struct FaultLine {
    client: u32,
    op: Op,
    key: String,
    arg: Value,
    result: (),
    outcome: Outcome,
    start_ns: u64,
    end_ns: (),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Op {
    Fault,
}

impl FaultLine {
    pub(super) fn new(start_ns: u64, key: String, arg: Value) -> Self {
        FaultLine {
            client: u32::MAX,
            op: Op::Fault,
            key,
            arg,
            result: (),
            outcome: Outcome::Info,
            start_ns,
            end_ns: (),
        }
    }
}
