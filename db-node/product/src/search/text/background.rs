//! Builds the text index on a thread, from a copy of the items, while commands go on changing them.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use super::lists::{Change, Lists};
use crate::rows::details::Details;
use crate::rows::item::Item;

/// Changes that wait for the thread. A further one makes its command wait for the index.
pub const BACKLOG_MAX: usize = 1 << 16;

type Queued = Box<(Change, Item, Option<Details>)>;

#[derive(Debug)]
pub struct Building {
    backlog: SyncSender<Queued>,
    thread: JoinHandle<(Lists, Receiver<Queued>)>,
    /// Alive until the thread ends.
    pub running: Weak<()>,
}

impl Building {
    /// `None` if no thread can be started.
    pub fn start(build: impl FnOnce() -> Lists + Send + 'static) -> Option<Building> {
        let (backlog, queued) = sync_channel(BACKLOG_MAX);
        let token = Arc::new(());
        let running = Arc::downgrade(&token);
        let run = move || {
            let _token = token;
            (catch_up(build(), &queued), queued)
        };
        let thread = std::thread::Builder::new().name("text-index".into()).spawn(run).ok()?;
        Some(Building { backlog, thread, running })
    }

    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    /// Queues a change, unless the thread has finished or the backlog is full.
    pub(crate) fn defer(&self, change: Change, item: &Item, details: Option<&Details>) -> bool {
        !self.is_finished()
            && self.backlog.try_send(Box::new((change, item.clone(), details.cloned()))).is_ok()
    }

    /// Waits for the thread, and returns the lists with all changes.
    pub fn finish(self) -> Lists {
        let (lists, queued) = self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        catch_up(lists, &queued)
    }
}

fn catch_up(mut lists: Lists, queued: &Receiver<Queued>) -> Lists {
    for (change, item, details) in queued.try_iter().map(|queued| *queued) {
        lists.change(change, &item, details.as_ref());
    }
    lists
}
