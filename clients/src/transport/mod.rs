//! Retries, failover and hedging across frontends. Knows HTTP, and nothing of the marketplace.
//!
//! Invariants:
//! - All attempts of a call carry the same idempotency key and the same token.
//! - A call ends by its deadline, whatever servers do. The wait of a long poll extends the deadline.
//! - If any attempt may have taken effect, the call is never reported as having had none.
//! - Retries draw on a budget, which prevents retry storms. Only a call's first retry is exempt, if it fails
//!   over to a healthy frontend.
//! - A silent frontend gets no calls until it answers a probe, unless all others are silent or down too.

mod attempt;
mod backoff;
mod budget;
mod call;
mod detector;
mod frontends;
mod late;
mod request;
mod roots;

pub(crate) use call::Transport;
pub(crate) use request::{Answer, Request, purchase_segment};
