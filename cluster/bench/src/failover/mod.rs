//! How long writes stop when the sequencer or the leader fails: outright in `crash`, partly in `gray`.

mod crash;
mod gray;
mod group;

pub use crash::FailoverArgs;
pub use gray::GrayArgs;
