//! What the benchmarks, the chaos tool and the console share: load, link faults, measurements and reports.
//!
//! It reaches a cluster only as a client does, and never starts or signals a process.

mod compat;
mod databases;
pub mod gaps;
pub mod latency;
pub mod network;
pub mod report;
pub mod shoppers;
pub mod timeline;

/// A write that shows whether one database commits, whatever the rest of the cluster does.
pub mod canary {
    #[allow(clippy::disallowed_types)]
    pub use crate::compat::{Canary, connect};
}

/// For Agora's own crates. This is no API: it may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use plotters::style::{Color, RGBColor};

    pub use crate::databases::{Canary, connect, connect_with};
    pub use crate::network::start::{Callers, Proxies};
    pub use crate::report::document::{Block, Table, to_html, to_markdown, to_text};
    pub use crate::report::panels::{Axis, Mark, Panel, draw};
    pub use crate::shoppers::checkout::Checkout;
    pub use crate::shoppers::shop::{sign_up, stock, unique_name};

    /// Whether this build is fit for measurements. The builds of the demo and of the tests are not.
    pub const IS_OPTIMIZED: bool =
        !cfg!(debug_assertions) && !matches!(env!("AGORA_OPT_LEVEL").as_bytes(), b"0" | b"1");
}
