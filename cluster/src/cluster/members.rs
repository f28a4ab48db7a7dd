//! Adding nodes to the product database and taking them away, while the cluster runs.
//!
//! Whether a node belongs to the database is decided by the database's group alone (`db-node/group/src/raft/membership/roster.rs`); it is
//! asked over any of its nodes. What the launcher does is to start and stop the process, and to write down in the cluster file
//! what the group has said. A new node is started with a file that names it, while the cluster's own file does so only once the
//! group has taken it in as a learner; a node that goes is left out of the file as soon as the group has let it go. So whenever
//! the launcher dies, the file says of nobody that he is a member who never was.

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
use crate::membership::{self, DECIDES_WITHIN};
use crate::plan;
use crate::process::{Life, Place, Process, Spec};

/// A pause before the group is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How long a new process may take to listen.
const LISTENS_WITHIN: Duration = Duration::from_secs(30);
/// How long it may take to take back what was asked for, when something goes wrong.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(10);
/// So many ports above the last node's are tried.
const PORTS_TRIED: u16 = 200;

/// A node that its group has let go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// Its name.
    pub name: String,
    /// What a person has to see to, if it was not stopped, or its data not set aside.
    pub left_to_do: Option<String>,
}

impl Cluster {
    /// Adds a node to the product database: starts it with an empty data directory, has the group take it in, and waits until it
    /// has caught up and has a vote. Tells its name. One that the group has taken in at an earlier attempt keeps its data.
    ///
    /// # Errors
    /// It is the other database, whose members are fixed; there are as many nodes as there may be; the name is taken; the process
    /// can't be started; the group refuses, and then nothing is left of it; or it takes too long, and the group goes on with it.
    pub async fn add_node(
        &self,
        role: Role,
        name: Option<String>,
        within: Duration,
    ) -> Result<String, ClusterError> {
        self.add_node_at(role, name, None, within).await
    }

    /// The same, at this address of this machine, or at the next one that is free.
    pub(super) async fn add_node_at(
        &self,
        role: Role,
        name: Option<String>,
        address: Option<SocketAddr>,
        within: Duration,
    ) -> Result<String, ClusterError> {
        check_changeable(role)?;
        let _one_at_a_time = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let until = Instant::now() + within;
        let file = self.file();
        let count = file.product.len();
        if count >= DATABASE_NODES_MAX {
            return Err(ClusterError::GroupFull { role, count });
        }
        let address = address.map_or_else(|| next_address(&file), Ok)?;
        let known = self.known_members().await;
        let New { name, seat, file: with_it } = new_node(&file, &known, name, address);
        with_it.validate()?;
        plan::check_free([(name.as_str(), address)].into_iter()).await?;
        crate::certificates::provide(&with_it, &name, None)?;
        let first_config = run_directory(&file.data).join(format!("{name}.joining.toml"));
        write_file(&with_it, &first_config)?;
        // After an attempt that was cut short the group may need that disk for its majority.
        let may_be_member = known.is_empty() || known.iter().any(|member| member.name == name);
        let keeps_its_data = may_be_member && file.data_of(&name).exists();
        if !keeps_its_data {
            set_aside(&file.data_of(&name), "replaced")?;
        }
        let process = Arc::new(Process::new(
            self.spec_of_new(&file, &name, address, &first_config)?,
            self.inner.closed.clone(),
        ));
        self.include(&process);
        let taken_in = async {
            process.start().await?;
            self.wait_listening(&process).await?;
            self.ask_to_add(&process, seat).await
        };
        if let Err(error) = taken_in.await {
            self.discard(&process, keeps_its_data).await;
            std::fs::remove_file(&first_config).ok();
            return Err(error);
        }
        if let Err(why) = self.write(with_it.clone()) {
            // It runs, and is a member: whatever is done next must know that.
            *self.inner.file.write() = Arc::new(with_it);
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

    /// Removes a node from the product database: has the group let it go, if it is dead, too, then stops it and sets its data
    /// directory aside, if it is on this machine.
    ///
    /// # Errors
    /// It is no node of the product database, or the group refuses: then nothing has happened. Or the group does not decide in time.
    pub async fn remove_node(&self, name: &str) -> Result<Removed, ClusterError> {
        let _one_at_a_time = self.inner.changing.try_lock().map_err(|_| ClusterError::ChangeUnderWay)?;
        let file = self.file();
        // One that the group has taken in may be in no file that is left.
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
        self.ask_group(request, DECIDES_WITHIN).await?;
        let mut left = file.without_product_node(&name);
        left.seats.next = left.seats.next.max(seat + 1);
        self.write(left)?;
        let _nobody_starts_it = self.inner.setting_aside.lock().await;
        let process = self.processes().into_iter().find(|process| process.spec.name == name);
        let left_to_do = match process.filter(|process| process.spec.place == Place::Here) {
            Some(process) => {
                // As long as it lives it is one of the cluster's: whoever stops that meanwhile ends it, too.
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

    /// Has the group take a new node in. If the group does not say that it has, and may have, that is taken back.
    async fn ask_to_add(&self, process: &Process, seat: usize) -> Result<(), ClusterError> {
        let Spec { name, address, .. } = &process.spec;
        let (seat, address) = (seat as u64, Address(*address).to_string());
        let request = ChangeSeatRequest { seat, name: name.clone(), address, remove: false };
        let asked = self.ask_group(request.clone(), DECIDES_WITHIN).await;
        // What was refused has not happened: whoever has the seat is somebody else.
        if let Err(ClusterError::Undecided { .. }) = &asked {
            let request = ChangeSeatRequest { remove: true, ..request };
            if let Err(error) = self.ask_group(request, WITHDRAWN_WITHIN).await {
                tracing::warn!(%error, "a node that was not added may be left in the group as a learner");
            }
        }
        asked
    }

    /// Stops a node that could not be added, and sets its data aside, unless it keeps them.
    async fn discard(&self, process: &Process, keeps_its_data: bool) {
        let name = &process.spec.name;
        let _nobody_starts_it = self.inner.setting_aside.lock().await;
        if let Err(error) = process.end(GRACE).await {
            tracing::error!(%error, "could not stop the node");
        }
        self.exclude(name);
        if !keeps_its_data && let Err(error) = set_aside(&self.file().data_of(name), "not-added") {
            tracing::error!(%error, "could not set the node's data aside");
        }
    }

    /// Who has a seat in the product group, by what any of its nodes says: others may have changed that, with other files.
    pub(super) async fn known_members(&self) -> Vec<RaftMember> {
        membership::known_members(&self.inner.prober, &self.file().product).await
    }

    fn spec_of_new(
        &self,
        file: &ClusterFile,
        name: &str,
        address: SocketAddr,
        first_config: &Path,
    ) -> Result<Spec, ClusterError> {
        let one = self.own().into_iter().next().ok_or(ClusterError::NothingLocal)?;
        Ok(Spec {
            name: name.to_owned(),
            role: Role::Product,
            address,
            program: one.spec.program.clone(),
            config: file.data.join("cluster.toml"),
            first_config: Some(first_config.to_owned()),
            log: self.logs().join(format!("{name}.log")),
            cores: one.spec.cores.clone(),
            place: Place::Here,
        })
    }

    /// Waits until a process answers, ready or not.
    async fn wait_listening(&self, process: &Process) -> Result<(), ClusterError> {
        let until = Instant::now() + LISTENS_WITHIN;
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
                return Err(ClusterError::NotReady { waited: LISTENS_WITHIN, missing });
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// Asks one node of the product group after the other, until one tells what the group has decided.
    async fn ask_group(&self, request: ChangeSeatRequest, within: Duration) -> Result<(), ClusterError> {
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

    /// From now on the cluster is this one, also if it is started again from its data.
    pub(super) fn write(&self, file: ClusterFile) -> Result<(), ClusterError> {
        write_file(&file, &file.data.join("cluster.toml"))?;
        *self.inner.file.write() = Arc::new(file);
        // A node reads the file that it has joined with for as long as there is one, and would miss this change.
        for joined_with in self.processes().iter().filter_map(|process| process.spec.first_config.as_ref()) {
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

/// Writes the file so that whoever reads it finds the old one or the new one.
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

/// What a data directory's own file says of product nodes that were added or removed, and of customer nodes that were moved, since
/// the given one was written.
///
/// # Errors
/// It has a file that can't be read, so that what was changed is unknown, or the file of another cluster whose nodes have been added,
/// removed or moved. Or both have as many changes, which are not the same.
pub(crate) fn with_remembered_changes(given: ClusterFile) -> Result<ClusterFile, ClusterError> {
    let path = given.data.join("cluster.toml");
    let own = match ClusterFile::read(&path) {
        Err(ClusterFileError::Read { error, .. }) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(given);
        }
        read => read?,
    };
    if own.cluster != given.cluster {
        let is_changed = own.seats.changes > 0 || !own.moves.is_empty();
        // What has been changed is written down nowhere else.
        return match is_changed {
            true => Err(ClusterError::AnotherCluster { path, kept: own.cluster, given: given.cluster }),
            false => Ok(given),
        };
    }
    let given = with_remembered_moves(given, &own);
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

fn with_remembered_moves(given: ClusterFile, own: &ClusterFile) -> ClusterFile {
    let moved = own.customer.iter().map(|node| (node, own.moves_of(&node.name)));
    moved.fold(given, |given, (node, moves)| {
        let is_there = given.customer.iter().any(|other| other.name == node.name);
        match is_there && moves > given.moves_of(&node.name) {
            true => given.with_moved_node(&node.name, node.address, moves),
            false => given,
        }
    })
}

/// A node that is to be added.
pub(crate) struct New {
    pub name: String,
    pub seat: usize,
    /// The cluster's file with it.
    pub file: ClusterFile,
}

/// What a new node at this address is called, and its seat: above all that this file and the group's nodes know of. If the
/// group has a member at this address, where nobody listens, an earlier attempt was cut short after the group had agreed:
/// that one is gone on with.
pub(crate) fn new_node(
    file: &ClusterFile,
    known: &[RaftMember],
    name: Option<String>,
    address: SocketAddr,
) -> New {
    let seat_of = |member: &RaftMember| usize::try_from(member.seat).unwrap_or_default();
    let free = known.iter().map(|member| seat_of(member).saturating_add(1)).max().unwrap_or_default();
    let begun = known.iter().find(|member| {
        member.address == Address(address).to_string()
            && name.as_ref().is_none_or(|name| member.name == *name)
    });
    let mut from = file.clone();
    from.seats.next = from.seats.next.max(begun.map_or(free, seat_of));
    let begun = begun.map(|member| member.name.clone()).filter(|name| !name.is_empty());
    let name = begun.or(name).unwrap_or_else(|| next_name(&from));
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
    New { name, seat, file }
}

/// The one after the highest that there is, or was.
fn next_name(file: &ClusterFile) -> String {
    let number = |node: &Endpoint| node.name.strip_prefix("product-")?.parse::<usize>().ok();
    let highest = file.product.iter().filter_map(number).max().unwrap_or_default();
    format!("product-{}", highest.max(file.seats.next).max(file.product.len()) + 1)
}

/// The next port that is free, where the last of the product nodes on this machine is.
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
        let New { name, file, .. } = new_node(&file, &[], None, at("db4:7206").0);
        assert_eq!((file.listen[&name], file.metrics[&name]), (at("0.0.0.0:7206"), at("127.0.0.1:9101")));
    }

    #[test]
    fn names_are_not_given_twice() {
        let file = file(Path::new("data"));
        assert_eq!(next_name(&file), "product-6");
        let (more, _) = file.with_product_node(node("product-6", 1));
        assert_eq!(next_name(&more), "product-7");
        assert_eq!(next_name(&more.without_product_node("product-6")), "product-7");
        assert_eq!(next_name(&file.without_product_node("product-2")), "product-6");
    }

    #[test]
    fn a_new_node_gets_a_seat_that_nobody_has_whoever_added_the_others() {
        let file = file(Path::new("data"));
        let address: SocketAddr = ([127, 0, 0, 1], 20_299).into();
        let planned = |known: &[RaftMember], name: Option<&str>| {
            let New { name, seat, file } = new_node(&file, known, name.map(str::to_owned), address);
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
        // What was begun, and not written down, is gone on with.
        let begun = [member(5, "127.0.0.1:20299"), member(6, "10.0.0.1:2")];
        assert_eq!(planned(&begun, None), ("product-6".into(), 5, 7));
        assert_eq!(planned(&begun, Some("product-6")), ("product-6".into(), 5, 7));
        assert_eq!(planned(&begun, Some("spare")), ("spare".into(), 7, 8));
    }

    #[test]
    fn the_next_address_is_a_free_one_above_those_of_the_others() {
        // Of these ports nobody else makes use.
        let (file, _claim) = plan::standard_on_free_ports("data".into()).unwrap();
        let last = file.processes().map(|(_, _, address)| address).max().unwrap();
        let _held = std::net::TcpListener::bind((last.ip(), last.port() + 1));
        assert!(next_address(&file).unwrap().port() >= last.port() + 2);
    }

    #[test]
    fn a_cluster_goes_on_with_the_nodes_that_it_had_and_a_newer_file_counts() {
        let data = tempfile::tempdir().unwrap();
        let first = file(data.path());
        let remembered = |given: &ClusterFile| with_remembered_changes(given.clone()).unwrap();
        assert_eq!(remembered(&first), first, "there is nothing yet");
        let (changed, _) = first.with_product_node(node("product-6", 20_299));
        let changed = changed.without_product_node("product-2");
        write_file(&changed, &data.path().join("cluster.toml")).unwrap();
        assert_eq!(remembered(&first), changed);
        let (newer, _) = changed.with_product_node(node("product-7", 20_300));
        assert_eq!(remembered(&newer), newer);
        // With other ports, those that the given file names are where it says.
        let moved = ClusterFile { product: standard(21_000, "data".into()).unwrap().product, ..first };
        let moved = remembered(&moved);
        assert_eq!(moved.product[1], node("product-3", 21_203));
        assert_eq!(moved.product[4], node("product-6", 20_299));
        let another = ClusterFile { cluster: "another".into(), ..file(data.path()) };
        let refused = with_remembered_changes(another.clone()).unwrap_err().to_string();
        assert!(refused.contains("\"agora\"") && refused.contains("\"another\""), "{refused}");
        write_file(&file(data.path()), &data.path().join("cluster.toml")).unwrap();
        assert_eq!(remembered(&another), another, "nothing is lost with a file of which nothing was changed");
    }

    #[test]
    fn a_cluster_goes_on_with_its_customer_nodes_where_they_have_moved_and_a_later_move_counts() {
        let data = tempfile::tempdir().unwrap();
        let first = file(data.path());
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let once = first.with_moved_node("customer-2", at(30_000), 1);
        let (once, _) = once.with_product_node(node("product-6", 20_299));
        write_file(&once, &data.path().join("cluster.toml")).unwrap();
        let remembered = |given: &ClusterFile| with_remembered_changes(given.clone()).unwrap();
        assert_eq!(remembered(&first), once);
        let twice = first.with_moved_node("customer-2", at(30_001), 2);
        let later = remembered(&twice);
        assert_eq!((later.customer[1].address, later.moves_of("customer-2")), (at(30_001), 2));
        assert_eq!(later.product, once.product);
        // It may have been taken out of the file by hand.
        let mut without = first.clone();
        without.customer.remove(1);
        remembered(&without).validate().unwrap();
    }

    #[test]
    fn what_was_changed_is_not_guessed() {
        let data = tempfile::tempdir().unwrap();
        let first = file(data.path());
        let (one, _) = first.with_product_node(node("product-6", 20_299));
        let other = first.without_product_node("product-2");
        write_file(&one, &data.path().join("cluster.toml")).unwrap();
        assert_eq!(with_remembered_changes(one.clone()).unwrap(), one);
        let apart = with_remembered_changes(other).unwrap_err().to_string();
        assert!(apart.contains("not the same 1 changes"), "{apart}");
        std::fs::write(data.path().join("cluster.toml"), "cluster =").unwrap();
        let damaged = with_remembered_changes(first).unwrap_err().to_string();
        assert!(
            damaged.contains("can't parse the cluster file") && damaged.contains("cluster.toml: "),
            "{damaged}"
        );
    }
}
