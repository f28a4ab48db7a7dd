//! One step of a plan.

use std::time::Duration;

use agora_workload::network::Gray;
use serde::Serialize;

use super::mishap::Mishap;
use super::{Fault, Target};

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Step {
    /// The offset from the start of the plan.
    #[serde(serialize_with = "milliseconds", rename = "at_ms")]
    pub at: Duration,
    /// The fault.
    pub fault: Fault,
    /// Its target.
    pub target: Target,
    /// A random number that selects among candidate processes.
    pub pick: u32,
    /// Whether to wait for an available target instead of skipping the step.
    pub patient: bool,
    /// The fault's duration.
    #[serde(serialize_with = "milliseconds", rename = "lasts_ms")]
    pub lasts: Duration,
    /// The gray failure that is injected in place of the fault, which is the nearest plain one.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "gray_name")]
    pub(crate) gray: Option<Gray>,
    /// The same for a mishap.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "mishap_name")]
    pub(crate) mishap: Option<Mishap>,
}

fn gray_name<S: serde::Serializer>(gray: &Option<Gray>, to: S) -> Result<S::Ok, S::Error> {
    gray.map(|gray| gray.name()).serialize(to)
}

fn mishap_name<S: serde::Serializer>(mishap: &Option<Mishap>, to: S) -> Result<S::Ok, S::Error> {
    mishap.map(|mishap| mishap.name()).serialize(to)
}

pub(super) fn milliseconds<S: serde::Serializer>(
    duration: &Duration,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_u128(duration.as_millis())
}
