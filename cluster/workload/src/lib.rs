//! What the benchmarks, the chaos tool and the console share: load, link faults, measurements and reports.
//!
//! It reaches a cluster only as a client does, and never starts or signals a process.

pub mod canary;
pub mod gaps;
pub mod latency;
pub mod network;
pub mod report;
pub mod shoppers;
pub mod timeline;

/// Whether this build is fit for measurements. The builds of the demo and of the tests are not.
#[doc(hidden)]
pub const IS_OPTIMIZED: bool =
    !cfg!(debug_assertions) && !matches!(env!("AGORA_OPT_LEVEL").as_bytes(), b"0" | b"1");
