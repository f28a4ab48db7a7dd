//! The launcher's end of a child's standard input, which carries the network's faults. `agora_runtime` has the other end.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use agora_runtime::LIFELINE_VARIABLE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::watch;

/// One process's orders, as JSON. It outlasts the process's runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lifeline(Arc<watch::Sender<Orders>>);

#[derive(Debug, Default)]
struct Orders {
    latest: String,
    /// The last ones that the current run has confirmed.
    obeyed: String,
}

impl Lifeline {
    pub(crate) fn order(&self, line: String) {
        self.0.send_modify(|orders| orders.latest = line);
    }

    pub(crate) async fn until_obeyed(&self) {
        // It can't fail, since `self` is the sender.
        let _ = self.0.subscribe().wait_for(|orders| orders.latest == orders.obeyed).await;
    }

    /// Connects a child that is about to start. The future passes orders on, and never ends: the child takes its drop
    /// for the launcher's death.
    pub(crate) fn attach(&self, child: &mut Command) -> io::Result<impl Future<Output = ()> + use<>> {
        let (own, childs) = std::os::unix::net::UnixStream::pair()?;
        own.set_nonblocking(true)?;
        let (mut own, lifeline) = (UnixStream::from_std(own)?, self.clone());
        self.0.send_modify(|orders| {
            child.env(LIFELINE_VARIABLE, &orders.latest).stdin(OwnedFd::from(childs));
            orders.obeyed = orders.latest.clone();
        });
        Ok(async move {
            // An error means that the child has exited.
            let _ = lifeline.relay(&mut own).await;
            std::future::pending().await
        })
    }

    /// A frozen child gets only the latest of the orders that were given meanwhile.
    async fn relay(&self, child: &mut UnixStream) -> io::Result<()> {
        let mut orders = self.0.subscribe();
        loop {
            let due = orders.wait_for(|it| it.latest != it.obeyed).await.map(|it| it.latest.clone());
            let line = due.map_err(io::Error::other)?;
            child.write_all(format!("{line}\n").as_bytes()).await?;
            child.read_u8().await?;
            self.0.send_modify(|orders| orders.obeyed = line);
        }
    }
}
