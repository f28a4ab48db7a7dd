//! What the benchmarks, the chaos tool and the console share: load, link faults, measurements and reports.
//!
//! It reaches a cluster only as a client does, and never starts or signals a process.

mod databases;
pub mod gaps;
pub mod latency;
pub mod network;
pub mod report;
pub mod shoppers;
pub mod timeline;

pub use databases::{Canary, connect, connect_with};
pub use network::start::{Callers, Proxies};
pub use plotters::style::{Color, RGBColor};
pub use report::document::{Block, Table, to_html, to_markdown, to_text};
pub use report::panels::{Axis, Mark, Panel, draw};
pub use shoppers::checkout::{Checkout, Repricer};
pub use shoppers::shop::{sign_up, stock, unique_name};

/// Whether this build is fit for measurements. The builds of the demo and of the tests are not.
pub const IS_OPTIMIZED: bool =
    !cfg!(debug_assertions) && !matches!(env!("AGORA_OPT_LEVEL").as_bytes(), b"0" | b"1");
