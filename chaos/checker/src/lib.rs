//! Judges a run of chaos: its [`history`], and the [`readings`] that were taken at its end, are all that the checkers ([`check`]) look at.
//! They know no cluster, no faults and no clock.

pub mod check;
pub mod history;
pub mod people;
pub mod readings;
