//! Seeded fault plans, their injection, and the timeline of a run.

pub(crate) mod disks;
mod fault;
mod injector;
mod mishap;
mod mishap_steps;
pub(crate) mod mishaps;
mod plan;
mod resize;
mod special;
mod step;
mod timeline;

pub use agora_workload::network::{Cut, Direction, Flow, Network};
pub use fault::{Fault, Target};
pub use injector::{InjectError, Injector, Inspection};
pub use plan::{CustomerNodes, Kind, Plan, Reach};
pub use step::Step;
pub use timeline::{Bar, Entry, Happening, Timeline, bars, observe};
