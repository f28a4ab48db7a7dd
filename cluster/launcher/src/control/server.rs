//! The control socket's server.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use agora_admin::{Checksums, ClusterError, ClusterStatus, Condition, ProcessStatus};
use agora_net::faults::{DELAY_MS_MAX, Faults};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::Cluster;
use crate::control::{Request, Response};
use crate::members::Removed;
use crate::run_directory::SocketPath;

const REQUEST_BYTES_MAX: u64 = 4096;
/// Further connections wait in the backlog.
const CONNECTIONS_MAX: usize = 16;
/// Time limit for a restarted process to become ready.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);
/// Long enough for a node with unusable data to exit.
const EARLY_EXIT_WINDOW: Duration = Duration::from_secs(2);
/// Time limit for an emptied node to catch up and rejoin.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for a new node to become a voter.
const ADD_TIMEOUT: Duration = Duration::from_secs(120);

/// Serves the control socket until dropped. Keep it during shutdown, so that clients don't assume that the
/// cluster is gone.
#[must_use = "dropping it closes the socket"]
#[derive(Debug)]
pub struct Server {
    socket: SocketPath,
    _serving: AbortOnDropHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        // A leftover socket tells the next launcher that this one crashed.
        std::fs::remove_file(&self.socket.path).ok();
    }
}

/// Opens the control socket. A stop request cancels `stop`.
///
/// # Errors
/// The socket can't be opened.
pub fn serve_control(cluster: Cluster, stop: CancellationToken) -> Result<Server, ClusterError> {
    let data = cluster.config().data.clone();
    let socket = SocketPath::of(&data).map_err(ClusterError::io("open a socket in", &data))?;
    let path = &socket.path;
    match std::fs::remove_file(path) {
        // The socket was stale, since we hold the directory's lock.
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(ClusterError::io("remove the old socket", path)(error)),
    }
    let listener = UnixListener::bind(path).map_err(ClusterError::io("listen on", path))?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600))
        .map_err(ClusterError::io("protect", path))?;
    let serving = tokio::spawn(async move {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(permit) = Arc::clone(&connections).acquire_owned().await else { break };
            let Ok((stream, _)) = listener.accept().await else { continue };
            let (cluster, stop) = (cluster.clone(), stop.clone());
            tokio::spawn(async move {
                if let Err(error) = answer(stream, &cluster, &stop).await {
                    tracing::debug!(%error, "control socket client disconnected");
                }
                drop(permit);
            });
        }
    });
    Ok(Server { socket, _serving: AbortOnDropHandle::new(serving) })
}

async fn answer(stream: UnixStream, cluster: &Cluster, stop: &CancellationToken) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut line = String::new();
    BufReader::new(reader.take(REQUEST_BYTES_MAX)).read_line(&mut line).await?;
    let request = serde_json::from_str::<Request>(&line);
    let is_stop = matches!(request, Ok(Request::Stop));
    let response = match request {
        // Exits during shutdown must not look like failures.
        Ok(_) if stop.is_cancelled() && !is_stop => Response::Stopping,
        Ok(request) => match execute(cluster, request).await {
            Ok(response) => response,
            Err(_) if stop.is_cancelled() => Response::Stopping,
            Err(error) => Response::Error(error.to_string()),
        },
        Err(error) => Response::Error(format!("invalid request: {error}")),
    };
    let mut line = serde_json::to_vec(&response).map_err(io::Error::other)?;
    line.push(b'\n');
    writer.write_all(&line).await?;
    if is_stop {
        stop.cancel();
    }
    Ok(())
}

async fn execute(cluster: &Cluster, request: Request) -> Result<Response, ClusterError> {
    let done = match request {
        Request::Status { checksums, at } => {
            let checksums = match (checksums, at) {
                (false, _) => Checksums::Skip,
                (true, None) => Checksums::Compute,
                (true, Some((customer, product))) => Checksums::At { customer, product },
            };
            return Ok(Response::Status(cluster.status(checksums).await));
        }
        Request::Kill { name } => cluster.kill(&name).await,
        Request::Terminate { name } => cluster.terminate(&name).await,
        Request::Pause { name } => cluster.pause(&name).await,
        Request::Resume { name } => cluster.resume(&name).await,
        Request::Start { name } => cluster.restart(&name).await,
        Request::Restart { name } => return restart(cluster, &name).await,
        Request::ReplaceNode { name, address: None } => cluster.replace_node(&name, REPLACE_TIMEOUT).await,
        Request::ReplaceNode { name, address: Some(address) } => {
            return Ok(Response::Told(cluster.relocate(&name, &address, REPLACE_TIMEOUT).await?.to_string()));
        }
        Request::AddNode { database, name } => cluster.add_node(database, name, ADD_TIMEOUT).await,
        Request::RemoveNode { name } => match cluster.remove_node(&name).await {
            Ok(Removed { name, left_to_do: Some(left) }) => {
                return Ok(Response::Told(format!("{name}: removed; {left}")));
            }
            removed => removed.map(|removed| removed.name),
        },
        Request::Partition { names } => {
            let names = cluster.resolve_all(&names).await?;
            return Ok(impair(cluster, |faults| faults.partition(names)).await);
        }
        Request::Delay { name, ms } => {
            let (names, ms) = (cluster.resolve_all(&[name]).await?, ms.min(DELAY_MS_MAX));
            return Ok(
                impair(cluster, |faults| names.into_iter().for_each(|name| faults.delay(name, ms))).await
            );
        }
        Request::Heal => return Ok(impair(cluster, |faults| *faults = Faults::default()).await),
        Request::Faults => return Ok(Response::Faults(cluster.describe_faults())),
        Request::Stop => Ok(cluster.config().cluster.clone()),
    };
    done.map(Response::Done)
}

/// Responds with all the faults that hold afterwards.
async fn impair(cluster: &Cluster, change: impl FnOnce(&mut Faults)) -> Response {
    cluster.impair(change).await;
    let mut lines = Vec::from_iter(cluster.faults().describe().into_iter().map(|(_, words)| words));
    if lines.is_empty() {
        lines.push("the network has no faults".into());
    }
    if cluster.local().len() < cluster.processes().len() {
        lines.push(
            "Processes obey only their own launcher: repeat this on the other machines, with these names."
                .into(),
        );
    }
    Response::Told(lines.join("\n"))
}

async fn restart(cluster: &Cluster, name: &str) -> Result<Response, ClusterError> {
    let name = cluster.restart(name).await?;
    let why = match cluster.faults().sides.is_empty() {
        true => why_never_ready(&name, &cluster.status(Checksums::Skip).await),
        false => Some("the network is still partitioned".into()),
    };
    let Some(why) = why else {
        let names = [name.as_str()];
        return tokio::select! {
            ready = cluster.wait_ready_of(&names, RESTART_TIMEOUT) => ready.map(|()| Response::Done(name.clone())),
            alarm = cluster.wait_for_alarm_of(&name) => Ok(Response::Told(format!("{name}: restarted, but {alarm}"))),
        };
    };
    match cluster.wait_ready_of(&[&name], EARLY_EXIT_WINDOW).await {
        // It may briefly report ready before it notices the missing peers.
        Ok(()) | Err(ClusterError::NotReady { .. }) => {
            Ok(Response::Told(format!("{name}: restarted; {why}")))
        }
        Err(error) => Err(error),
    }
}

/// Explains why a database node can't become ready, if no majority of its group is running.
fn why_never_ready(name: &str, status: &ClusterStatus) -> Option<String> {
    let role = status.processes.iter().find(|process| process.name == name)?.role;
    let group = || status.of_role(role);
    let runs = |node: &&ProcessStatus| matches!(node.condition, Condition::Up | Condition::Elsewhere);
    let (all, running) = (group().count(), group().filter(runs).count());
    let quorum = all / 2 + 1;
    (role.is_group() && running < quorum)
        .then(|| format!("{running} of its database's {all} nodes are running; a quorum needs {quorum}"))
}

#[cfg(test)]
mod tests {
    use agora_runtime::Role;

    use super::*;

    #[test]
    fn only_database_nodes_need_a_quorum_to_become_ready() {
        let process = |name: &str, role, condition| ProcessStatus {
            condition,
            ..ProcessStatus::new(name, role, ([127, 0, 0, 1], 1).into())
        };
        let status = |third| ClusterStatus {
            cluster: "agora".into(),
            data: "data".into(),
            processes: vec![
                process("product-1", Role::Product, Condition::Up),
                process("product-2", Role::Product, Condition::Dead),
                process("product-3", Role::Product, third),
                process("buyer-1", Role::Buyer, Condition::Up),
                process("buyer-2", Role::Buyer, Condition::Dead),
                process("buyer-3", Role::Buyer, Condition::Dead),
            ],
        };
        let why = why_never_ready("product-1", &status(Condition::Dead)).unwrap();
        assert!(why.starts_with("1 of its database's 3") && why.ends_with("a quorum needs 2"), "{why}");
        for condition in [Condition::Up, Condition::Elsewhere] {
            assert_eq!(why_never_ready("product-1", &status(condition)), None);
        }
        assert_eq!(why_never_ready("buyer-1", &status(Condition::Dead)), None);
    }
}
