//! Measures a cluster: how much it does, how fast, and what a failure costs.
//!
//! - `steal`: how much of the processors' time the machine's host has given to others.
//! - `rtt`: emulated distance between database nodes.
//! - `site`: the cluster that is measured, its own or one that runs already.
//! - `load`: one kind of call, as many as will go.
//! - `overload`: more calls than can be done.
//! - `scenarios`: every call of sellers and buyers, while processes die.
//! - `compare`: two results of `load` or of `scenarios` side by side.
//! - `failover`: how long nothing succeeds when the member that matters dies.
//! - `gray`: the same when it is degraded and still looks alive.
//! - `soak`: memory and disk at full load while a node is down.

pub(crate) mod compare;
pub(crate) mod failover;
pub(crate) mod gray;
pub(crate) mod load;
pub(crate) mod overload;
pub(crate) mod rtt;
pub(crate) mod scenarios;
pub(crate) mod site;
pub(crate) mod soak;
pub(crate) mod steal;
