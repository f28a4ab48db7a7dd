//! The live console: a web page on loopback that shows a cluster and, given its launcher, injects faults.
//!
//! `monitor` polls the processes, derives the `topology` and its `events`, reads the `logs`, and posts them on the `board`.
//! `server` streams the board to pages and receives their `actions`, of which `scenes` record pictures. The crate learns of a
//! cluster only through [`Probing`] and [`Launcher`].

mod actions;
mod assets;
mod backend;
mod board;
mod eras;
mod events;
mod load;
mod logs;
mod metrics;
mod monitor;
mod probes;
mod scenario;
mod scenes;
mod server;
mod slots;
mod topology;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use agora_workload::shoppers::Shop;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

pub use backend::{Finding, Launcher, Life, Probing, Signal};
pub use load::CUSTOMERS_MAX;

/// What the page may do.
pub enum Mode {
    /// Only watch.
    ReadOnly,
    /// Signal processes, inject network faults and run the audit.
    Operate(Arc<dyn Launcher>),
    /// On a disposable cluster: also wipe, corrupt, generate load and play scenarios.
    Demo {
        /// The parent of the processes.
        launcher: Arc<dyn Launcher>,
        /// The shop for simulated customers.
        shop: Shop,
        /// Their initial number, up to [`CUSTOMERS_MAX`].
        customers: u16,
    },
}

/// A running console. Dropping it stops its listener, its polling and its load.
#[derive(Debug)]
pub struct Console {
    url: String,
    _tasks: JoinSet<()>,
}

impl Console {
    /// Listens on this port of 127.0.0.1, or on a free one for 0.
    ///
    /// # Errors
    /// The port is taken.
    pub async fn start(port: u16, observer: Arc<dyn backend::Observer>, mode: Mode) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let guard = server::Guard::new(listener.local_addr()?.port());
        let (url, mut tasks) = (guard.url(), JoinSet::new());
        let config = observer.config();
        let board = |mode| Arc::new(board::Board::new(&config.cluster, mode));
        let (board, launcher, demo) = match mode {
            Mode::ReadOnly => (board("read-only"), None, None),
            Mode::Operate(launcher) => (board("operate"), Some(launcher), None),
            Mode::Demo { launcher, shop, customers } => {
                let (board, load) = (board("demo"), Arc::new(load::Load::new(customers)));
                board.update(|view| view.customers = Some(customers));
                tasks.spawn(Arc::clone(&load).run(shop.clone(), Arc::clone(&board)));
                (board, Some(launcher), Some(actions::Demo { load, shop }))
            }
        };
        if demo.is_none() {
            tasks.spawn(metrics::run(Arc::clone(&observer), Arc::clone(&board)));
        }
        tasks.spawn(monitor::run(Arc::clone(&observer), launcher.clone(), Arc::clone(&board)));
        let actions =
            launcher.map(|launcher| actions::Actions::new(observer, launcher, demo, Arc::clone(&board)));
        tasks.spawn(server::serve(listener, guard, board, actions));
        Ok(Console { url, _tasks: tasks })
    }

    /// The page's address, with its token.
    pub fn url(&self) -> &str {
        &self.url
    }
}
