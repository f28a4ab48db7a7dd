//! The history of a run: every client operation with its response and times.

mod action;
mod answer;
mod event;
mod fault;
pub mod feed;
mod orders;
mod reader;
mod recorder;
mod text;

pub use action::{Action, LISTED_MAX, Offer, Units};
pub use answer::{Answer, CartSeen, ItemSeen, PurchaseSeen};
pub use event::{Event, Outcome};
pub(crate) use orders::address_text;
pub use orders::{LineChange, LineId, LineSeen, address_for};
pub use reader::{KeptError, read};
pub use recorder::{Counts, EVENTS_MAX, Recorder};
