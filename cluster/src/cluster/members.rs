//! Adds and removes product nodes while the cluster runs.
//!
//! The Raft group decides its membership. The launcher only starts and stops the process, and records the
//! decision in the cluster file. A new node starts from a temporary file that lists it, and enters the
//! cluster's own file once it is a learner. A removed node leaves the file as soon as the removal commits. So
//! even if the launcher crashes, the file never lists a node that was never a member.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agora_net::Address;
use agora_process::{ClusterFile, ClusterFileError, DATABASE_NODES_MAX, Endpoint, Role};
use agora_proto::database::{ChangeSeatRequest, RaftMember};
use tokio::time::{Instant, sleep};

use super::ready::died_at_start;
use super::replace::set_aside;
use super::{Cluster, GRACE, run_directory};
use crate::error::ClusterError;
use crate::membership::{self, PROPOSAL_TIMEOUT};
use crate::plan;
use crate::process::{Life, Place, Process, Spec};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for undoing an addition whose outcome is unknown.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);
/// How many ports above the last node's are tried.
const PORTS_TRIED: u16 = 200;

/// A node that was removed from its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// Its name.
    pub name: String,
    /// The remaining manual step, if it could not be stopped or its data not set aside.
    pub left_to_do: Option<String>,
}

impl Cluster {
    /// Starts an empty product node, adds it to the group, and waits until it is a voter. Returns its name. A
    /// node that joined in an earlier attempt keeps its data.
    ///
    /// # Errors
    /// - `role` is not the product database, the group is full, or the name is taken.
    /// - The process can't be started or the group refuses; the node is then discarded.
    /// - `within` elapses; the node then keeps catching up.
    pub async fn add_node(
        &self,
        role: Role,
        name: Option<String>,
        within: Duration,
    ) -> Result<String, ClusterError> {
        self.add_node_at(role, name, None, within).await
    }

    /// `address` must be local. It defaults to the next free port.
    pub(super) async fn add_node_at(
        &self,
        role: Role,
        name: Option<String>,
        address: Option<SocketAddr>,
        within: Duration,
    ) -> Result<String, ClusterError> {
        check_changeable(role)?;
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let until = Instant::now() + within;
        let file = self.file();
        let count = file.product.len();
        if count >= DATABASE_NODES_MAX {
            return Err(ClusterError::GroupFull { role, count });
        }
        let address = address.map_or_else(|| next_address(&file), Ok)?;
        let known = self.known_members().await;
        let NewNode { name, seat, file: updated } = new_node(&file, &known, name, address);
        updated.validate()?;
        plan::check_free([(name.as_str(), address)].into_iter()).await?;
        crate::certificates::provide(&updated, &name, None)?;
        let join_config = run_directory(&file.data).join(format!("{name}.joining.toml"));
        write_file(&updated, &join_config)?;
        // After an interrupted attempt, the group may need this data for a quorum.
        let may_be_member = known.is_empty() || known.iter().any(|member| member.name == name);
        let keeps_its_data = may_be_member && file.data_of(&name).exists();
        if !keeps_its_data {
            set_aside(&file.data_of(&name), "replaced")?;
        }
        let process = Arc::new(Process::new(
            self.spec_of_new(&file, &name, address, &join_config)?,
            self.inner.closed.clone(),
        ));
        self.include(&process);
        let joined = async {
            process.start().await?;
            self.wait_listening(&process).await?;
            self.propose_addition(&process, seat).await
        };
        if let Err(error) = joined.await {
            self.discard(&process, keeps_its_data).await;
            std::fs::remove_file(&join_config).ok();
            return Err(error);
        }
        if let Err(why) = self.write(updated.clone()) {
            // It is a running member, so later operations must see it.
            *self.inner.file.write() = Arc::new(updated);
            return Err(ClusterError::NotWrittenDown { name, why: Box::new(why) });
        }
        let waited = until.saturating_duration_since(Instant::now());
        match self.wait_for(&[process], waited).await {
            Err(ClusterError::NotReady { missing, .. }) => {
                Err(ClusterError::StillLearning { name, waited: within, says: missing.join("; ") })
            }
            other => other.map(|()| name),
        }
    }

    /// Removes a live or dead node from the product group. A local node is then stopped, and its data
    /// directory set aside.
    ///
    /// # Errors
    /// It is not a product node or the group refuses, and nothing has changed; or the group does not decide
    /// in time.
    pub async fn remove_node(&self, name: &str) -> Result<Removed, ClusterError> {
        let _change_guard = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let file = self.file();
        // A member may be missing from every remaining cluster file.
        let unlisted = match file.processes().any(|(_, other, _)| other == name) {
            true => None,
            false => self.known_members().await.into_iter().find(|member| member.name == name),
        };
        let (name, seat) = match unlisted {
            Some(member) => (member.name, usize::try_from(member.seat).unwrap_or_default()),
            None => {
                let name = self.known_name(name).await?;
                let role = file.processes().find(|(_, other, _)| *other == name).map(|(role, ..)| role);
                match role {
                    Some(role @ (Role::Customer | Role::Product)) => check_changeable(role)?,
                    _ => return Err(ClusterError::NotADatabase { name }),
                }
                let seat = file.product_seats().into_iter().find(|(_, node)| node.name == name);
                let Some((seat, _)) = seat else { return Err(ClusterError::NotADatabase { name }) };
                (name, seat)
            }
        };
        let request =
            ChangeSeatRequest { seat: seat as u64, name: name.clone(), address: String::new(), remove: true };
        self.propose(request, PROPOSAL_TIMEOUT).await?;
        let mut left = file.without_product_node(&name);
        left.seats.next = left.seats.next.max(seat + 1);
        self.write(left)?;
        let _start_guard = self.inner.setting_aside.lock().await;
        let process = self.processes().into_iter().find(|process| process.spec.name == name);
        let left_to_do = match process.filter(|process| process.spec.place == Place::Here) {
            Some(process) => {
                // It stays in the process table until it exits, so that a concurrent `stop` covers it.
                process.end(GRACE).await?;
                set_aside(&file.data_of(&name), "removed")
                    .err()
                    .map(|why| format!("it is stopped, but {why}"))
            }
            None => Some(
                "it is not on this machine: if it is still running, stop it on its own machine".to_owned(),
            ),
        };
        self.exclude(&name);
        Ok(Removed { name, left_to_do })
    }

    /// Proposes the addition, and tries to undo it if the outcome is unknown.
    async fn propose_addition(&self, process: &Process, seat: usize) -> Result<(), ClusterError> {
        let Spec { name, address, .. } = &process.spec;
        let (seat, address) = (seat as u64, Address(*address).to_string());
        let request = ChangeSeatRequest { seat, name: name.clone(), address, remove: false };
        let proposed = self.propose(request.clone(), PROPOSAL_TIMEOUT).await;
        // Never undo a refusal: the member id may belong to another node.
        if let Err(ClusterError::Undecided { .. }) = &proposed {
            let request = ChangeSeatRequest { remove: true, ..request };
            if let Err(error) = self.propose(request, UNDO_TIMEOUT).await {
                tracing::warn!(%error, "a node that was not added may be left in the group as a learner");
            }
        }
        proposed
    }

    /// Stops a node that could not be added.
    async fn discard(&self, process: &Process, keeps_its_data: bool) {
        let name = &process.spec.name;
        let _start_guard = self.inner.setting_aside.lock().await;
        if let Err(error) = process.end(GRACE).await {
            tracing::error!(%error, "could not stop the node");
        }
        self.exclude(name);
        if !keeps_its_data && let Err(error) = set_aside(&self.file().data_of(name), "not-added") {
            tracing::error!(%error, "could not set the node's data aside");
        }
    }

    /// The members that any product node reports. Other launchers may have changed them.
    pub(super) async fn known_members(&self) -> Vec<RaftMember> {
        membership::known_members(&self.inner.prober, &self.file().product).await
    }

    fn spec_of_new(
        &self,
        file: &ClusterFile,
        name: &str,
        address: SocketAddr,
        join_config: &Path,
    ) -> Result<Spec, ClusterError> {
        let one = self.local().into_iter().next().ok_or(ClusterError::NothingLocal)?;
        Ok(Spec {
            name: name.to_owned(),
            role: Role::Product,
            address,
            program: one.spec.program.clone(),
            config: file.data.join("cluster.toml"),
            join_config: Some(join_config.to_owned()),
            log: self.logs().join(format!("{name}.log")),
            cores: one.spec.cores.clone(),
            place: Place::Here,
        })
    }

    /// Waits until a process answers, ready or not.
    async fn wait_listening(&self, process: &Process) -> Result<(), ClusterError> {
        let until = Instant::now() + LISTEN_TIMEOUT;
        loop {
            let Spec { name, address, .. } = &process.spec;
            let Err(why) = self.inner.prober.node_status(Role::Product, *address).await else {
                return Ok(());
            };
            if matches!(process.life(), Life::Down { .. }) {
                return Err(died_at_start(process));
            }
            if Instant::now() >= until {
                let missing = vec![format!("{name}: {why}")];
                return Err(ClusterError::NotReady { waited: LISTEN_TIMEOUT, missing });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Proposes a change through the nodes that may be running.
    async fn propose(&self, request: ChangeSeatRequest, within: Duration) -> Result<(), ClusterError> {
        let running = || {
            let runs = |node: &Process| {
                matches!(node.life(), Life::Up { .. }) || node.spec.place == Place::Elsewhere
            };
            let nodes =
                self.processes().into_iter().filter(|node| node.spec.role == Role::Product && runs(node));
            nodes.map(|node| Endpoint { name: node.spec.name.clone(), address: node.spec.address }).collect()
        };
        membership::propose(&self.inner.prober, running, request, within).await
    }

    /// Persists a new cluster file and makes it current.
    pub(super) fn write(&self, file: ClusterFile) -> Result<(), ClusterError> {
        write_file(&file, &file.data.join("cluster.toml"))?;
        *self.inner.file.write() = Arc::new(file);
        // A node prefers its temporary join file while that exists, and would miss this change.
        for joined_with in self.processes().iter().filter_map(|process| process.spec.join_config.as_ref()) {
            std::fs::remove_file(joined_with).ok();
        }
        Ok(())
    }
}

fn check_changeable(role: Role) -> Result<(), ClusterError> {
    match role {
        Role::Product => Ok(()),
        role => Err(ClusterError::FixedMembers { role }),
    }
}

/// Replaces a cluster file atomically and durably.
pub(crate) fn write_file(file: &ClusterFile, path: &Path) -> Result<(), ClusterError> {
    let text = file.to_toml()?;
    let new = path.with_extension("toml.new");
    let write = || -> std::io::Result<()> {
        let mut written = std::fs::File::create(&new)?;
        std::io::Write::write_all(&mut written, text.as_bytes())?;
        written.sync_all()?;
        std::fs::rename(&new, path)?;
        match path.parent() {
            Some(directory) => std::fs::File::open(directory)?.sync_all(),
            None => Ok(()),
        }
    };
    write().map_err(ClusterError::io("write", path))
}

/// Merges into `given` the newer membership changes and moves that its data directory's own file records.
///
/// # Errors
/// That file is unreadable, or records changes of another cluster, or the two files have diverged.
pub(crate) fn with_recorded_changes(given: ClusterFile) -> Result<ClusterFile, ClusterError> {
    let path = given.data.join("cluster.toml");
    let own = match ClusterFile::read(&path) {
        Err(ClusterFileError::Read { error, .. }) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(given);
        }
        read => read?,
    };
    if own.cluster != given.cluster {
        let is_changed = own.seats.changes > 0 || !own.moves.is_empty();
        // Overwriting the file would lose the only record of those changes.
        return match is_changed {
            true => Err(ClusterError::AnotherCluster { path, kept: own.cluster, given: given.cluster }),
            false => Ok(given),
        };
    }
    let given = with_recorded_moves(given, &own);
    if own.seats.changes < given.seats.changes || own.seats.changes == 0 {
        return Ok(given);
    }
    if own.seats.changes == given.seats.changes {
        let names = |file: &ClusterFile| {
            let seats = file.product_seats().into_iter();
            seats.map(|(seat, node)| (seat, node.name.clone())).collect::<Vec<_>>()
        };
        return match names(&own) == names(&given) {
            true => Ok(given),
            false => Err(ClusterError::ChangedApart { path, changes: own.seats.changes }),
        };
    }
    let address = |node: &Endpoint| {
        let named = given.product.iter().find(|other| other.name == node.name);
        named.map_or(node.address, |other| other.address)
    };
    let node = |node: &Endpoint| Endpoint { name: node.name.clone(), address: address(node) };
    let product = own.product.iter().map(node).collect();
    let mut file = ClusterFile { product, seats: own.seats, ..given };
    file.prune_listeners();
    Ok(file)
}

fn with_recorded_moves(given: ClusterFile, own: &ClusterFile) -> ClusterFile {
    let moved = own.customer.iter().map(|node| (node, own.moves_of(&node.name)));
    moved.fold(given, |given, (node, moves)| {
        let is_there = given.customer.iter().any(|other| other.name == node.name);
        match is_there && moves > given.moves_of(&node.name) {
            true => given.with_moved_node(&node.name, node.address, moves),
            false => given,
        }
    })
}

/// A product node that is about to be added.
pub(crate) struct NewNode {
    pub name: String,
    pub seat: usize,
    /// The cluster file, including the node.
    pub file: ClusterFile,
}

/// Chooses a name, and a member id above all that the file or the group knows. A member that already has this
/// address is left from an interrupted attempt, and is reused.
pub(crate) fn new_node(
    file: &ClusterFile,
    known: &[RaftMember],
    name: Option<String>,
    address: SocketAddr,
) -> NewNode {
    let id_of = |member: &RaftMember| usize::try_from(member.seat).unwrap_or_default();
    let free = known.iter().map(|member| id_of(member).saturating_add(1)).max().unwrap_or_default();
    let resumed = known.iter().find(|member| {
        member.address == Address(address).to_string()
            && name.as_ref().is_none_or(|name| member.name == *name)
    });
    let mut from = file.clone();
    from.seats.next = from.seats.next.max(resumed.map_or(free, id_of));
    let resumed = resumed.map(|member| member.name.clone()).filter(|name| !name.is_empty());
    let name = resumed.or(name).unwrap_or_else(|| next_name(&from));
    let (mut file, seat) = from.with_product_node(Endpoint { name: name.clone(), address });
    file.seats.next = file.seats.next.max(free);
    file.listen.extend(plan::wildcard(Address(address)).map(|listen| (name.clone(), listen)));
    // Any other metrics address belongs to one machine.
    if let Some(&Address(last)) = file.metrics.values().max_by_key(|metrics| metrics.0.port())
        && (last.ip().is_loopback() || last.ip().is_unspecified())
        && let Some(port) = last.port().checked_add(1)
    {
        file.metrics.insert(name.clone(), Address(SocketAddr::new(last.ip(), port)));
    }
    NewNode { name, seat, file }
}

/// Numbers are never reused, even after a removal.
fn next_name(file: &ClusterFile) -> String {
    let number = |node: &Endpoint| node.name.strip_prefix("product-")?.parse::<usize>().ok();
    let highest = file.product.iter().filter_map(number).max().unwrap_or_default();
    format!("product-{}", highest.max(file.seats.next).max(file.product.len()) + 1)
}

/// The first free port above the last local product node.
fn next_address(file: &ClusterFile) -> Result<SocketAddr, ClusterError> {
    let local = file.product.iter().map(|node| node.address).filter(|address| plan::is_local(*address));
    let last = local.max_by_key(SocketAddr::port).ok_or(ClusterError::NothingLocal)?;
    let taken = |address: SocketAddr| file.processes().any(|(_, _, other)| other == address);
    let candidates = (1..=PORTS_TRIED).filter_map(|more| last.port().checked_add(more));
    candidates
        .map(|port| SocketAddr::new(last.ip(), port))
        .find(|address| !taken(*address) && plan::try_bind(*address).is_ok())
        .ok_or(ClusterError::NoPortAbove { address: last, tried: PORTS_TRIED })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::standard;

    fn file(data: &Path) -> ClusterFile {
        standard(20_000, data.to_owned()).unwrap()
    }

    fn node(name: &str, port: u16) -> Endpoint {
        Endpoint { name: name.into(), address: ([127, 0, 0, 1], port).into() }
    }

    #[test]
    fn a_new_node_gets_listeners_like_the_others() {
        let (mut file, at) = (file(Path::new("data")), |text: &str| text.parse::<Address>().unwrap());
        file.metrics.insert("product-1".into(), at("127.0.0.1:9100"));
        let NewNode { name, file, .. } = new_node(&file, &[], None, at("db4:7206").0);
        assert_eq!((file.listen[&name], file.metrics[&name]), (at("0.0.0.0:7206"), at("127.0.0.1:9101")));
    }

    #[test]
    fn names_are_not_reused() {
        let file = file(Path::new("data"));
        assert_eq!(next_name(&file), "product-6");
        let (more, _) = file.with_product_node(node("product-6", 1));
        assert_eq!(next_name(&more), "product-7");
        assert_eq!(next_name(&more.without_product_node("product-6")), "product-7");
        assert_eq!(next_name(&file.without_product_node("product-2")), "product-6");
    }

    #[test]
    fn a_new_member_id_is_unused_in_both_the_file_and_the_group() {
        let file = file(Path::new("data"));
        let address: SocketAddr = ([127, 0, 0, 1], 20_299).into();
        let planned = |known: &[RaftMember], name: Option<&str>| {
            let NewNode { name, seat, file } = new_node(&file, known, name.map(str::to_owned), address);
            file.validate().unwrap();
            (name, seat, file.seats.next)
        };
        let member = |seat: u64, at: &str| RaftMember {
            seat,
            name: format!("product-{}", seat + 1),
            address: at.into(),
            votes: true,
        };
        assert_eq!(planned(&[], None), ("product-6".into(), 5, 6));
        let others = [member(2, "10.0.0.1:1"), member(6, "10.0.0.1:2")];
        assert_eq!(planned(&others, None), ("product-8".into(), 7, 8));
        assert_eq!(planned(&others, Some("spare")), ("spare".into(), 7, 8));
        // An addition that committed but was not recorded is resumed.
        let resumed = [member(5, "127.0.0.1:20299"), member(6, "10.0.0.1:2")];
        assert_eq!(planned(&resumed, None), ("product-6".into(), 5, 7));
        assert_eq!(planned(&resumed, Some("product-6")), ("product-6".into(), 5, 7));
        assert_eq!(planned(&resumed, Some("spare")), ("spare".into(), 7, 8));
    }

    #[test]
    fn the_next_address_is_a_free_one_above_those_of_the_others() {
        // Claimed, so that no other test uses these ports.
        let (file, _claim) = plan::standard_on_free_ports("data".into()).unwrap();
        let last = file.processes().map(|(_, _, address)| address).max().unwrap();
        let _held = std::net::TcpListener::bind((last.ip(), last.port() + 1));
        assert!(next_address(&file).unwrap().port() >= last.port() + 2);
    }

    #[test]
    fn recorded_membership_applies_unless_the_given_file_is_newer() {
        let data = tempfile::tempdir().unwrap();
        let first = file(data.path());
        let merged = |given: &ClusterFile| with_recorded_changes(given.clone()).unwrap();
        assert_eq!(merged(&first), first, "there is nothing yet");
        let (changed, _) = first.with_product_node(node("product-6", 20_299));
        let changed = changed.without_product_node("product-2");
        write_file(&changed, &data.path().join("cluster.toml")).unwrap();
        assert_eq!(merged(&first), changed);
        let (newer, _) = changed.with_product_node(node("product-7", 20_300));
        assert_eq!(merged(&newer), newer);
        // The given file decides the addresses of the nodes that it lists.
        let moved = ClusterFile { product: standard(21_000, "data".into()).unwrap().product, ..first };
        let moved = merged(&moved);
        assert_eq!(moved.product[1], node("product-3", 21_203));
        assert_eq!(moved.product[4], node("product-6", 20_299));
        let another = ClusterFile { cluster: "another".into(), ..file(data.path()) };
        let refused = with_recorded_changes(another.clone()).unwrap_err().to_string();
        assert!(refused.contains("\"agora\"") && refused.contains("\"another\""), "{refused}");
        write_file(&file(data.path()), &data.path().join("cluster.toml")).unwrap();
        assert_eq!(merged(&another), another, "a file without changes may be overwritten");
    }

    #[test]
    fn recorded_moves_apply_unless_the_given_file_is_newer() {
        let data = tempfile::tempdir().unwrap();
        let first = file(data.path());
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let once = first.with_moved_node("customer-2", at(30_000), 1);
        let (once, _) = once.with_product_node(node("product-6", 20_299));
        write_file(&once, &data.path().join("cluster.toml")).unwrap();
        let merged = |given: &ClusterFile| with_recorded_changes(given.clone()).unwrap();
        assert_eq!(merged(&first), once);
        let twice = first.with_moved_node("customer-2", at(30_001), 2);
        let later = merged(&twice);
        assert_eq!((later.customer[1].address, later.moves_of("customer-2")), (at(30_001), 2));
        assert_eq!(later.product, once.product);
        // It may have been taken out of the file by hand.
        let mut without = first.clone();
        without.customer.remove(1);
        merged(&without).validate().unwrap();
    }

    #[test]
    fn a_diverged_or_corrupt_file_is_an_error() {
        let data = tempfile::tempdir().unwrap();
        let first = file(data.path());
        let (one, _) = first.with_product_node(node("product-6", 20_299));
        let other = first.without_product_node("product-2");
        write_file(&one, &data.path().join("cluster.toml")).unwrap();
        assert_eq!(with_recorded_changes(one.clone()).unwrap(), one);
        let diverged = with_recorded_changes(other).unwrap_err().to_string();
        assert!(diverged.contains("not the same 1 changes"), "{diverged}");
        std::fs::write(data.path().join("cluster.toml"), "cluster =").unwrap();
        let corrupt = with_recorded_changes(first).unwrap_err().to_string();
        assert!(
            corrupt.contains("can't parse the cluster file") && corrupt.contains("cluster.toml: "),
            "{corrupt}"
        );
    }
}
