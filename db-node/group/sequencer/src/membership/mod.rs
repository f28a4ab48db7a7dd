//! Online membership changes. The protocol agrees on the member ids; this module adds their names and addresses.
//!
//! | module | job |
//! |---|---|
//! | `tracker` | the driver's side: keeps the view in step with the log, and stores it |
//! | `view` | the committed list with names and addresses, shared by gossip |
//! | `encoding` | the view on the wire and on disk, and an enrollment's note |
//!
//! **Adding.** The new node starts with an empty directory and a cluster file that lists it. It does not
//! bootstrap, because its peers report a group. The member that is asked checks that the node answers, and enrolls
//! it. Members link to it once that is committed, and any sequencer promotes it when it has caught up.
//!
//! **Removing.** Members close their links to a node once its retirement is committed, so its own log may never
//! show that. It finds out from the handshake that refuses it.

pub(super) mod encoding;
mod tracker;
mod view;

pub(super) use tracker::{Request, STORED_VIEW, Tracker};
pub(super) use view::{Identity, SharedView, Standing, View};
