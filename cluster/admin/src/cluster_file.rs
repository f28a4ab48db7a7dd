//! Records membership changes in a cluster file, and merges them into an older copy.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use agora_net::HostPort;
use agora_proto::database::RaftMember;
use agora_runtime::{ClusterConfig, ClusterFileError, Endpoint, Role};
use tokio::time::{Instant, sleep};

use crate::error::ClusterError;
use crate::ports;

/// The broadcast keeps sets of member ids in 64 bits.
const CUSTOMER_IDS: usize = 64;
/// A command holds the lock for one read and one write.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// Replaces a cluster file atomically and durably.
pub fn write_file(config: &ClusterConfig, path: &Path) -> Result<(), ClusterError> {
    let text = config.to_toml()?;
    let new = path.with_extension("toml.new");
    let write = || -> std::io::Result<()> {
        let mut written = File::create(&new)?;
        std::io::Write::write_all(&mut written, text.as_bytes())?;
        written.sync_all()?;
        std::fs::rename(&new, path)?;
        match path.parent() {
            Some(directory) => File::open(directory)?.sync_all(),
            None => Ok(()),
        }
    };
    write().map_err(ClusterError::io("write", path))
}

/// Keeps other commands from rewriting a cluster file until the result is dropped, where its file system has locks.
/// The lock is on the directory, because each rewrite replaces the file.
pub(crate) async fn lock(path: &Path) -> Result<File, ClusterError> {
    let directory = File::open(path.parent().unwrap_or(path)).map_err(ClusterError::io("lock", path))?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) {
        if Instant::now() >= deadline {
            return Err(ClusterError::ChangeInFlight);
        }
        sleep(LOCK_INTERVAL).await;
    }
    Ok(directory)
}

/// Merges into `given` the newer membership changes and moves that its data directory's own file records.
///
/// # Errors
/// That file is unreadable, or records changes of another cluster, or the two files have diverged.
pub fn with_recorded_changes(given: ClusterConfig) -> Result<ClusterConfig, ClusterError> {
    let path = given.data.join("cluster.toml");
    let own = match ClusterConfig::read(&path) {
        Err(ClusterFileError::Read { error, .. }) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(given);
        }
        read => read?,
    };
    if own.cluster != given.cluster {
        let is_changed = own.membership.changes > 0 || !own.moves.is_empty();
        // Overwriting the file would lose the only record of those changes.
        return match is_changed {
            true => Err(ClusterError::AnotherCluster { path, kept: own.cluster, given: given.cluster }),
            false => Ok(given),
        };
    }
    let given = with_recorded_moves(given, &own);
    if own.membership.changes < given.membership.changes || own.membership.changes == 0 {
        return Ok(given);
    }
    if own.membership.changes > given.membership.changes {
        // A node that was added since may have moved, too.
        return Ok(with_recorded_moves(given.with_members_of(&own), &own));
    }
    match own.has_members_of(&given) {
        true => Ok(given),
        false => Err(ClusterError::ChangedApart { path, changes: own.membership.changes }),
    }
}

pub(crate) fn with_recorded_moves(given: ClusterConfig, own: &ClusterConfig) -> ClusterConfig {
    let moved = own.customer.iter().map(|node| (node, own.moves_of(&node.name)));
    moved.fold(given, |given, (node, moves)| {
        let is_there = given.customer.iter().any(|other| other.name == node.name);
        match is_there && moves > given.moves_of(&node.name) {
            true => given.with_moved_node(&node.name, &node.address, moves),
            false => given,
        }
    })
}

/// A node that is about to be added.
pub struct NewNode {
    /// Its name.
    pub name: String,
    /// Its member id.
    pub member_id: usize,
    /// The cluster file, including the node.
    pub config: ClusterConfig,
}

/// Chooses a name, and a member id above all that the file or the group knows or, if there is none, a removed
/// node's. A member that already has this address is left from an interrupted attempt, and is reused.
pub fn new_node(
    config: &ClusterConfig,
    role: Role,
    known: &[RaftMember],
    name: Option<String>,
    address: &HostPort,
) -> NewNode {
    let id_of = |member: &RaftMember| usize::try_from(member.seat).unwrap_or_default();
    let free = known.iter().map(|member| id_of(member).saturating_add(1)).max().unwrap_or_default();
    // The group keeps the first address of a ledger that moved while it was alone.
    let mut unlisted = known.iter().filter(|member| !config.members(role).contains_key(&id_of(member)));
    let resumed = unlisted.find(|member| {
        member.address == address.to_string() && name.as_ref().is_none_or(|name| member.name == *name)
    });
    let next = config.next_member_id(role).max(free);
    let is_unused =
        |id: &usize| !config.members(role).contains_key(id) && known.iter().all(|it| id_of(it) != *id);
    let is_exhausted = role == Role::Customer && next >= CUSTOMER_IDS;
    let reused = (0..CUSTOMER_IDS).find(is_unused).filter(|_| is_exhausted);
    let member_id = resumed.map(id_of).or(reused).unwrap_or(next);
    let resumed = resumed.map(|member| member.name.clone()).filter(|name| !name.is_empty());
    let name = resumed.or(name).unwrap_or_else(|| next_name(config, role, next));
    let mut config = config.with_member(role, member_id, Endpoint::new(&name, address.clone()));
    config.skip_member_ids(role, free);
    config.listen.extend(ports::wildcard(address).map(|listen| (name.clone(), listen)));
    if let Some((last, _)) = config.metrics.iter().max_by_key(|(_, metrics)| metrics.port())
        && let Some(last) = config.metrics_if_at(last, address).filter(|at| at.socket_addr().is_some())
        && let Some(port) = last.port().checked_add(1)
    {
        config.metrics.insert(name.clone(), last.with_port(port));
    }
    NewNode { name, member_id, config }
}

/// Numbers are never reused, even after a removal.
fn next_name(config: &ClusterConfig, role: Role, member_id: usize) -> String {
    let number = |node: &Endpoint| node.name.strip_prefix(&format!("{role}-"))?.parse::<usize>().ok();
    let highest = config.endpoints(role).iter().filter_map(number).max().unwrap_or_default();
    format!("{role}-{}", highest.max(member_id) + 1)
}

/// The file without a removed node, whose member id is not given out next.
pub fn without_node(config: &ClusterConfig, role: Role, name: &str, member_id: usize) -> ClusterConfig {
    let mut config = config.without_member(role, name);
    config.skip_member_ids(role, member_id + 1);
    config
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::standard;

    fn config(data: &Path) -> ClusterConfig {
        standard(20_000, data.to_owned()).unwrap()
    }

    fn node(name: &str, port: u16) -> Endpoint {
        Endpoint::new(name, ([127, 0, 0, 1], port).into())
    }

    fn with_product_node(config: &ClusterConfig, node: Endpoint) -> ClusterConfig {
        config.with_member(Role::Product, config.next_member_id(Role::Product), node)
    }

    #[test]
    fn customer_ids_are_reused_once_all_have_been_given_out() {
        let mut config = config(Path::new("data"));
        let mut names = std::collections::BTreeSet::new();
        for port in 30_000..30_150 {
            let address = HostPort::from(([127, 0, 0, 1], port));
            let new = new_node(&config, Role::Customer, &[], None, &address);
            assert!(new.member_id < CUSTOMER_IDS && names.insert(new.name));
            let oldest = new.config.customer[0].name.clone();
            let id =
                new.config.members(Role::Customer).into_iter().find(|(_, it)| it.name == oldest).unwrap().0;
            config = without_node(&new.config, Role::Customer, &oldest, id);
            config.validate().unwrap();
        }
    }

    #[test]
    fn a_new_node_gets_listeners_like_the_others() {
        let (mut config, at) = (config(Path::new("data")), |text: &str| text.parse::<HostPort>().unwrap());
        config.metrics.insert("product-1".into(), at("127.0.0.1:9100"));
        let NewNode { name, config, .. } =
            new_node(&config, Role::Product, &[], None, &"db4:7206".parse().unwrap());
        assert_eq!(
            (&config.listen[&name], &config.metrics[&name]),
            (&at("0.0.0.0:7206"), &at("127.0.0.1:9101"))
        );
    }

    #[test]
    fn names_are_not_reused() {
        let config = config(Path::new("data"));
        assert_eq!(next_name(&config, Role::Financial, 1), "financial-2");
        let next_name =
            |config: &ClusterConfig| next_name(config, Role::Product, config.next_member_id(Role::Product));
        assert_eq!(next_name(&config), "product-6");
        let more = with_product_node(&config, node("product-6", 1));
        assert_eq!(next_name(&more), "product-7");
        assert_eq!(next_name(&more.without_member(Role::Product, "product-6")), "product-7");
        assert_eq!(next_name(&config.without_member(Role::Product, "product-2")), "product-6");
    }

    #[test]
    fn a_new_member_id_is_unused_in_both_the_file_and_the_group() {
        let config = config(Path::new("data"));
        let address: HostPort = ([127, 0, 0, 1], 20_299).into();
        let planned = |known: &[RaftMember], name: Option<&str>| {
            let NewNode { name, member_id, config } =
                new_node(&config, Role::Product, known, name.map(str::to_owned), &address);
            config.validate().unwrap();
            (name, member_id, config.membership[Role::Product].next)
        };
        let member = |member_id: u64, at: &str| RaftMember {
            seat: member_id,
            name: format!("product-{}", member_id + 1),
            address: at.into(),
            votes: true,
        };
        assert_eq!(planned(&[], None), ("product-6".into(), 5, 6));
        let others = [member(2, "10.0.0.1:1"), member(6, "10.0.0.1:2")];
        assert_eq!(planned(&others, None), ("product-8".into(), 7, 8));
        assert_eq!(planned(&others, Some("spare")), ("spare".into(), 7, 8));
        assert_eq!(
            planned(&[member(0, "127.0.0.1:20299")], None),
            ("product-6".into(), 5, 6),
            "it has moved"
        );
        // An addition that committed but was not recorded is resumed.
        let resumed = [member(5, "127.0.0.1:20299"), member(6, "10.0.0.1:2")];
        assert_eq!(planned(&resumed, None), ("product-6".into(), 5, 7));
        assert_eq!(planned(&resumed, Some("product-6")), ("product-6".into(), 5, 7));
        assert_eq!(planned(&resumed, Some("spare")), ("spare".into(), 7, 8));
    }

    #[test]
    fn recorded_membership_applies_unless_the_given_file_is_newer() {
        let data = tempfile::tempdir().unwrap();
        let first = config(data.path());
        let merged = |given: &ClusterConfig| with_recorded_changes(given.clone()).unwrap();
        assert_eq!(merged(&first), first, "there is nothing yet");
        let changed = with_product_node(&first, node("product-6", 20_299));
        let changed = changed.without_member(Role::Product, "product-2");
        write_file(&changed, &data.path().join("cluster.toml")).unwrap();
        assert_eq!(merged(&first), changed);
        let newer = with_product_node(&changed, node("product-7", 20_300));
        assert_eq!(merged(&newer), newer);
        // The given file decides the addresses of the nodes that it lists.
        let moved = ClusterConfig { product: standard(21_000, "data".into()).unwrap().product, ..first };
        let moved = merged(&moved);
        assert_eq!(moved.product[1], node("product-3", 21_203));
        assert_eq!(moved.product[4], node("product-6", 20_299));
        let another = ClusterConfig { cluster: "another".into(), ..config(data.path()) };
        let refused = with_recorded_changes(another.clone()).unwrap_err().to_string();
        assert!(refused.contains("\"agora\"") && refused.contains("\"another\""), "{refused}");
        write_file(&config(data.path()), &data.path().join("cluster.toml")).unwrap();
        assert_eq!(merged(&another), another, "a file without changes may be overwritten");
    }

    #[test]
    fn recorded_moves_apply_unless_the_given_file_is_newer() {
        let data = tempfile::tempdir().unwrap();
        let first = config(data.path());
        let at = |port: u16| HostPort::from(([127, 0, 0, 1], port));
        let once = first.with_moved_node("customer-2", &at(30_000), 1);
        let once = with_product_node(&once, node("product-6", 20_299));
        write_file(&once, &data.path().join("cluster.toml")).unwrap();
        let merged = |given: &ClusterConfig| with_recorded_changes(given.clone()).unwrap();
        assert_eq!(merged(&first), once);
        let twice = first.with_moved_node("customer-2", &at(30_001), 2);
        let later = merged(&twice);
        assert_eq!((later.customer[1].address.clone(), later.moves_of("customer-2")), (at(30_001), 2));
        assert_eq!(later.product, once.product);
        // It may have been taken out of the file by hand.
        let mut without = first.clone();
        without.customer.remove(1);
        merged(&without).validate().unwrap();
    }

    #[test]
    fn a_diverged_or_corrupt_file_is_an_error() {
        let data = tempfile::tempdir().unwrap();
        let first = config(data.path());
        let one = with_product_node(&first, node("product-6", 20_299));
        let other = first.without_member(Role::Product, "product-2");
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
