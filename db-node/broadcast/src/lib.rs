//! Rotating-sequencer atomic broadcast as a pure state machine.
//!
//! There is no leader: any member accepts commands, and members take turns ordering them. All members deliver
//! the same commands in the same order, despite crashes and lost, duplicated or reordered messages. Progress
//! requires a connected majority. `docs/broadcast.md` explains the protocol and why it is safe.
//!
//! The crate contains no sockets, disks, clocks, entropy or async code. A *driver* passes each [`Input`] and
//! the time ([`Now`]) to [`Member::step`], and executes every resulting [`Output`]. Production, the simulator
//! and the model checker all run this one function.
//!
//! Start with `examples/kv.rs`, a replicated key-value store with a minimal driver:
//! `cargo run -p agora-broadcast --example kv`.

mod config;
pub mod describe;
mod durable;
mod entry;
mod history;
mod ids;
mod log;
mod member;
mod message;
mod pending;
mod port;
mod random;
mod rules;
mod sequenced;
mod status;
mod time_base;
mod voters;

pub use config::{Bounds, Config, NoSuchMember, Timing};
pub use durable::{BrokenLog, Durable, Write};
pub use entry::{Base, Entry, Request, Sequence};
pub use history::{Fork, History, NotAHistory};
pub use ids::{DiskId, Epoch, Incarnation, MemberId, RequestId, RosterEntry, Slot};
pub use member::{Member, ResizeRefused};
pub use message::{Body, Envelope, Health, Message, Opinion, Reason};
pub use port::{Delivery, Input, Now, Output, PersistId, ProposalId, ReadId, Refused};
pub use rules::{ResizeRule, Rule};
pub use status::{CatchUp, Counters, LeftOut, Means, Outside, Standing, Status};
pub use time_base::TimeBase;
pub use voters::{ListChange, MemberList, MemberState, Resize, Seat};
