//! The launcher's control socket: JSON lines over a Unix socket in the data directory.
//!
//! All requests go through the launcher because, as the parent, only it can restart a process and knows which
//! are alive. The socket's directory is accessible only to its owner.

pub(crate) mod client;
pub(crate) mod protocol;
pub(crate) mod running;
pub(crate) mod server;
