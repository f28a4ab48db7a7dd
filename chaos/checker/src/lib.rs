//! Checks a chaos run. The checkers ([`check`]) see only its [`history`] and final [`readings`]: no cluster,
//! faults or clock.

pub mod check;
pub mod history;
pub mod people;
pub mod readings;
