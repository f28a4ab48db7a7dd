//! The purchase and refund sagas on real processes, with crashes at every step and a faulty financial service.

mod audit;
mod crash_matrix;
mod lost_store;
mod other_card;
mod outage;
mod payments;
pub mod points;
mod refunds;
mod two_runs;
