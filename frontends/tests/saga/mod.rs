//! The purchase saga, on real processes: killed at each of its steps, and with a financial service that does all that it
//! should not.

mod books;
mod crash_matrix;
mod other_card;
mod outage;
mod payments;
mod points;
mod two_runs;
