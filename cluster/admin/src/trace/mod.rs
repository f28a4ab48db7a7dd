//! Traces: the messages of a running cluster, in order and as a picture. See `docs/tracing.md`.
//!
//! Imports point down this table.
//!
//! | module | job |
//! |---|---|
//! | `collect` | follows the processes' recorders; the only one with I/O |
//! | `chain` | links steps by their ids: what a caller waited for, and what revealed a gap |
//! | `assemble`, `tape` | pairs sends with receipts, and puts all clocks in order |
//! | `layout`, `mermaid` | turn a trace, or a figure of the manual, into a diagram |
//! | `diagram` | draws a space-time diagram |
//! | `kinds`, `steps` | why each kind of step happens; the steps, as text and JSON |
#![allow(missing_docs)]

mod assemble;
mod chain;
mod collect;
mod diagram;
mod kinds;
mod layout;
mod mermaid;
mod steps;
mod tape;

pub use collect::{Recording, Routine, Tracer};
pub use diagram::{Diagram, STYLE, Styling};
pub use layout::STEPS_MAX;
pub use mermaid::figures;
pub use steps::{Fault, Step, Trace, What};
