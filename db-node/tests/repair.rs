//! Real nodes that repair themselves, and those that must not.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agora_machine::{BRANCHES, CLUSTER_VERSION, REPAIRS};
use agora_proto::alarm::Kind;
use agora_proto::repair::Request;
use agora_proto::repair::repairs_client::RepairsClient;
use agora_proto::shop::DescribeRequest;
use agora_proto::shop::shop_client::ShopClient;
use agora_runtime::Role;
use agora_storage::{Repair, position_of};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tonic::transport::Endpoint;

use crate::nodes::items::{self, register_item};
use crate::nodes::members::{Members, until};
use crate::nodes::seed;
use crate::small_disk::SmallDisk;

const DATABASES: [Role; 2] = [Role::Customer, Role::Product];

impl Members {
    /// Starts all, and returns once they have data and the highest cluster version that their file allows.
    async fn open(&mut self) {
        let all = Vec::from_iter(0..self.names.len());
        self.start(&all);
        self.until_ready(&all).await;
        let version = self.nodes.file.log.max_cluster_version.unwrap_or(CLUSTER_VERSION);
        for name in &self.names {
            let system = async || self.nodes.status(name, false).await?.system;
            until("the version rises", async || {
                system().await.is_some_and(|it| it.cluster_version >= version)
            })
            .await;
        }
        self.write(20).await;
    }

    async fn opened(role: Role, count: usize) -> Members {
        let mut group = Members::new(role, count);
        group.open().await;
        group
    }

    fn data(&self, member: usize) -> PathBuf {
        self.nodes.file.data_of(&self.names[member])
    }

    /// Restarts a node on a directory that it can't open.
    fn corrupt(&mut self, member: usize) {
        self.kill(&[member]);
        flip_bit(&self.data(member).join("identity"), 60);
        self.start(&[member]);
    }

    /// Restarts a node on a directory that opens, but in which it has once found corruption.
    fn mark(&mut self, member: usize) {
        self.kill(&[member]);
        fs::write(self.data(member).join("damaged"), "a bad sector").unwrap();
        self.start(&[member]);
    }

    fn repairs(&self, member: usize) -> Vec<Repair> {
        Repair::all(&self.data(member)).unwrap()
    }

    /// Whether a node has completed this many repairs.
    fn is_repaired(&self, member: usize, times: usize) -> bool {
        let repairs = self.repairs(member);
        assert!(repairs.len() <= times, "{repairs:?}");
        repairs.len() == times && position_of(&self.data(member)).is_some_and(|it| it.member.is_some())
    }

    async fn until_repaired(&self, member: usize, times: usize) {
        until("it is repaired", async || self.is_repaired(member, times)).await;
        self.until_ready(&[member]).await;
    }

    /// Waits until a node gives this reason for not repairing itself, and checks that it has not.
    async fn until_refused(&self, member: usize, why: &str) {
        self.until_unready(member, why).await;
        assert!(self.alarm(member, Kind::Damaged).await.unwrap().contains("`agora health`"));
        assert!(self.data(member).join("damaged").exists());
    }
}

fn flip_bit(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_repairs_itself_behind_a_symlink_until_its_disk_has_failed_three_times() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::new(role, 3);
        let (link, target) = (group.data(0), group.nodes.config().with_file_name("disk"));
        [&target, &group.nodes.file.data].map(fs::create_dir).into_iter().for_each(Result::unwrap);
        std::os::unix::fs::symlink(&target, &link).unwrap();
        group.open().await;
        for times in 1..=3 {
            if times == 2 {
                group.mark(0)
            } else {
                group.corrupt(0)
            }
            group.write(5).await;
            group.until_repaired(0, times).await;
        }
        let log = group.nodes.log(&group.names[0]);
        assert!(log.contains("a bad sector") && log.contains("its identity file"), "{log}");
        assert!(link.is_symlink() && target.join("identity").exists());
        // The repaired node makes a quorum.
        group.kill(&[1]);
        group.write(5).await;
        group.start(&[1]);
        group.mark(0);
        group.until_refused(0, "its disk is failing").await;
        assert_eq!(group.repairs(0).len(), 3);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_wait_for_an_operator_to_replace_one() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::opened(role, 3).await;
        // Otherwise the first would be repaired before the second is marked.
        group.kill(&[2]);
        group.mark(0);
        group.mark(1);
        group.start(&[2]);
        group.until_refused(0, &format!("({role}-2: damaged)")).await;
        group.until_refused(1, &format!("({role}-1: damaged)")).await;
        group.write(5).await;
        assert!(group.repairs(0).is_empty() && group.repairs(1).is_empty());
        group.kill(&[0]);
        group.nodes.delete_data(&group.names[0]);
        group.start(&[0]);
        group.until_repaired(1, 1).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_waits_for_the_cluster_version_and_for_a_file_that_lists_a_majority() {
    let mut group = Members::new(Role::Product, 3);
    group.nodes.file.log.max_cluster_version = Some(REPAIRS - 1);
    fs::write(group.nodes.config(), group.nodes.file.to_toml().unwrap()).unwrap();
    group.open().await;
    group.mark(0);
    group.until_refused(0, "repairs need cluster version 12").await;

    group.nodes.file.log.max_cluster_version = None;
    let (current, mut stale) = (group.nodes.file.clone(), group.nodes.file.clone());
    stale.product.truncate(2);
    fs::write(group.nodes.config(), current.to_toml().unwrap()).unwrap();
    group.nodes.set_cluster_file(&group.names[0], &stale);
    group.kill(&[0, 1, 2]);
    group.start(&[0, 1, 2]);
    group.until_refused(0, "in its cluster file are no majority").await;
    group.nodes.set_cluster_file(&group.names[0], &current);
    group.until_repaired(0, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_node_exits_and_one_that_may_not_repair_itself_waits() {
    let mut lone = Members::opened(Role::Product, 1).await;
    lone.corrupt(0);
    assert_eq!(lone.nodes.ended(&lone.names[0]).code(), Some(1));

    let mut group = Members::opened(Role::Product, 3).await;
    let file = group.nodes.file.to_toml().unwrap() + "[repair]\nautomatic = false\n";
    fs::write(group.nodes.config(), file).unwrap();
    group.mark(0);
    group.until_refused(0, "a bad sector. `agora health`").await;
    group.write(5).await;
    assert_eq!((lone.repairs(0), group.repairs(0)), (vec![], vec![]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_the_data_of_another_group_keeps_it() {
    let (mut group, mut other) =
        tokio::join!(Members::opened(Role::Product, 3), Members::opened(Role::Product, 3));
    let noted = || position_of(&other.data(0)).is_some_and(|it| it.group != 0);
    until("it has noted its group", async || noted()).await;
    other.kill(&[0, 1, 2]);
    group.kill(&[0]);
    group.nodes.delete_data(&group.names[0]);
    fs::rename(other.data(0), group.data(0)).unwrap();
    group.start(&[0]);
    group.mark(0);
    group.until_refused(0, "product-2, product-3: of another group").await;
    group.corrupt(0);
    group.until_refused(0, "product-2, product-3: of another group").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_reads_the_data_that_a_repair_set_aside_and_the_new_group_wipes_no_unknown_data() {
    let mut group = Members::opened(Role::Product, 3).await;
    let item = register_item(&group.nodes.product(), "last").await.id.unwrap();
    let current = async |name| group.nodes.status(name, true).await.unwrap().applied;
    let last = join_all(group.names.iter().map(|name| current(name))).await.into_iter().max().unwrap();
    until("it has the last write", async || current(&group.names[0]).await >= last).await;
    group.kill(&[0, 1, 2]);
    // As if its peers had failed just after the grant.
    Repair::begin(&group.data(0), 1).unwrap();
    group.start(&[0]);
    group.until_unready(0, "it is repairing itself").await;
    let into = group.nodes.config().with_file_name("new");
    let file = group.nodes.file.clone();
    let recover = async |from: PathBuf| agora_db_node::recover(&file, Role::Product, &from, &into).await;
    assert!(format!("{:#}", recover(group.data(0)).await.unwrap_err()).contains("in use"));
    group.kill(&[0]);
    for (name, path) in
        recover(group.repairs(0).remove(0).path).await.unwrap().directories.into_iter().take(2)
    {
        group.nodes.delete_data(&name);
        fs::rename(path, group.nodes.file.data_of(&name)).unwrap();
    }
    let _ = fs::remove_file(group.data(2).join("position"));
    flip_bit(&group.data(2).join("identity"), 60);
    group.start(&[0, 1, 2]);
    group.until_refused(2, "the corrupt data may be from before").await;
    assert!(items::item(&group.nodes.product(), item).await.is_some());

    // A node that is receiving its snapshot knows no group either, but may renew its grant.
    let (cluster, name) = (file.cluster.clone(), group.names[2].clone());
    let request = Request {
        cluster,
        database: "product".into(),
        member: 2,
        name,
        max_version: u32::MAX,
        ..Default::default()
    };
    let endpoint = file.product[0].address.endpoint().unwrap();
    let backer = RepairsClient::new(file.dialer(Role::Product).unwrap().connect_lazy(&endpoint));
    until("it renews", async || backer.clone().renew(request.clone()).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_directory_is_deleted_keeps_its_open_files() {
    let mut group = Members::opened(Role::Product, 3).await;
    group.kill(&[1, 2]);
    group.mark(0);
    group.until_unready(0, "a bad sector").await;
    fs::remove_file(group.data(0).join("lock")).unwrap();
    group.until_refused(0, "because its directory was deleted").await;
    group.start(&[1, 2]);
    group.until_ready(&[1, 2]).await;
    group.write(5).await;
    assert_eq!(group.repairs(0), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_is_not_the_shops_repairs_nobody() {
    let mut group = Members::new(Role::Product, 3);
    group.nodes.start_all();
    let shop = async || {
        let address = format!("http://{}", group.nodes.file.customer[0].address);
        let mut client = ShopClient::new(Endpoint::from_shared(address).unwrap().connect_lazy());
        client.describe(DescribeRequest::default()).await.ok()?.into_inner().record?.product
    };
    until("the shop has a record", async || shop().await.is_some()).await;
    group.kill(&[0, 1, 2]);
    group.names.iter().for_each(|name| group.nodes.delete_data(name));
    group.start(&[0, 1, 2]);
    for member in 0..3 {
        until("it is foreign", async || group.alarm(member, Kind::Foreign).await.is_some()).await;
    }
    for (harm, why) in [
        (Members::mark as fn(&mut _, _), "because its group is not the shop's"),
        (Members::corrupt, "product-2, product-3: foreign"),
    ] {
        harm(&mut group, 0);
        until(why, async || group.alarm(0, Kind::Damaged).await.is_some_and(|it| it.contains(why))).await;
        assert_eq!(group.repairs(0), []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn on_a_mount_point_a_repair_waits_for_room() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::new(role, 3);
        let data = group.data(0);
        let Some(disk) = SmallDisk::mount(&data) else {
            return crate::skip::skip("mounting a tmpfs needs root");
        };
        group.open().await;
        group.kill(&[0]);
        disk.nearly_fill(9 << 20);
        group.start(&[0]);
        group.corrupt(0);
        group.until_refused(0, "has no room for a snapshot").await;
        fs::remove_file(disk.ballast()).unwrap();
        group.until_repaired(0, 1).await;
        group.kill(&[0]);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_dies_with_the_grant_holds_up_the_next_only_until_it_expires() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::opened(role, 5).await;
        group.corrupt(0);
        until("it has begun", async || !group.repairs(0).is_empty()).await;
        group.kill(&[0]);
        group.mark(1);
        group.until_unready(1, &format!("after {role}-1, whose turn it is")).await;
        group.write(5).await;
        assert_eq!(group.repairs(1), []);
        group.until_repaired(1, 1).await;
        group.start(&[0]);
        group.until_repaired(0, 1).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn kills_at_random_moments_of_a_repair_only_delay_it() {
    let seed = seed();
    join_all(DATABASES.map(async |role| {
        let (mut group, mut random) = (Members::opened(role, 3).await, StdRng::seed_from_u64(seed));
        for member in 0..3 {
            group.mark(member);
            // Ever longer runs, so that the repair ends even on a slow machine.
            let mut run = Duration::from_millis(40);
            while !group.is_repaired(member, 1) {
                tokio::time::sleep(run).await;
                run = run.mul_f64(random.random_range(1.0..1.5));
                group.kill(&[member]);
                group.write(1).await;
                group.start(&[member]);
            }
            group.until_ready(&[0, 1, 2]).await;
        }
    }))
    .await;
}

fn files(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn whichever_file_is_flipped_cut_short_or_lost_the_node_ends_whole() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::new(role, 3);
        let file = group.nodes.file.to_toml().unwrap() + "[history]\nscrub_interval_s = 3\n";
        fs::write(group.nodes.config(), file).unwrap();
        group.open().await;
        until("a scrub has replaced the state", async || !group.data(0).join("state-1").exists()).await;
        let (mut tried, mut exits) = (BTreeSet::new(), Vec::new());
        loop {
            group.write(5).await;
            group.kill(&[0]);
            // So that no limit on repairs applies.
            let _ = fs::remove_dir_all(group.data(0).join("repairs"));
            let files = files(&group.data(0)).into_iter().filter(|path| path.metadata().unwrap().len() > 0);
            let kind = |path: &Path| {
                path.to_str()
                    .unwrap()
                    .replace("/0/", "/INDEX/")
                    .replace(|it: char| it.is_ascii_hexdigit(), "")
            };
            let mut harms =
                files.flat_map(|path| ["flipped", "cut", "lost"].map(|harm| (path.clone(), harm)));
            let Some((path, harm)) = harms.find(|(path, harm)| tried.insert((kind(path), *harm))) else {
                break;
            };
            let middle = path.metadata().unwrap().len().min(64) / 2;
            println!("{harm}: {}", path.display());
            match harm {
                "flipped" => flip_bit(&path, middle as usize),
                "cut" => fs::File::options().write(true).open(&path).unwrap().set_len(middle).unwrap(),
                _ => fs::remove_file(&path).unwrap(),
            }
            group.start(&[0]);
            until("all have one checksum", async || {
                if group.nodes.has_exited(&group.names[0]) {
                    let log = group.nodes.log(&group.names[0]);
                    exits.push(format!("{harm} {}: {}", path.display(), log.lines().last().unwrap()));
                    group.nodes.delete_data(&group.names[0]);
                    group.start(&[0]);
                }
                let all = join_all(group.names.iter().map(|name| group.nodes.status(name, true))).await;
                let sums =
                    all.into_iter().flatten().filter(|it| it.ready).map(|it| (it.applied, it.checksum));
                let sums = Vec::from_iter(sums);
                sums.len() == 3 && sums.iter().all(|sum| *sum == sums[0])
            })
            .await;
        }
        assert!(exits.is_empty() && tried.len() > 20, "{exits:#?} of {tried:?}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_checksum_differs_keeps_its_old_data() {
    if !agora_sabotage::ARMED {
        return crate::skip::skip("it needs the feature `sabotage`");
    }
    let mut group = Members::opened(Role::Product, 3).await;
    register_item(&group.nodes.product(), "name 0").await;
    group.kill(&[0]);
    flip_bit(&group.data(0).join("identity"), 60);
    // Unlike its peers, it applies the repeated command twice.
    let mut command = group.nodes.command(group.role, &group.names[0]);
    command.env("AGORA_SABOTAGE", "no-dedup");
    group.nodes.start_by(command, &group.names[0]);
    until("it notices", async || group.nodes.log(&group.names[0]).contains("its checksum differs")).await;
    assert!(group.repairs(0)[0].has_old_data());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_data_goes_after_a_day_if_the_new_is_known_to_contain_it() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::opened(role, 3).await;
        let others = Vec::from_iter(group.nodes.members().into_iter().filter(|(other, _)| *other != role));
        others.iter().for_each(|(other, name)| group.nodes.start(*other, name));
        until("it knows its shop", async || position_of(&group.data(0)).is_some_and(|it| it.shop != 0)).await;
        others.iter().for_each(|(_, name)| group.nodes.kill(name));
        for times in 1..=3 {
            group.mark(0);
            group.until_repaired(0, times).await;
        }
        group.kill(&[0]);
        let [contained, unknown, recent] = group.repairs(0).try_into().unwrap();
        let aged = |repair: &Repair, ms: &str| {
            let path = repair.path.with_file_name(ms);
            fs::rename(&repair.path, &path).map(|()| path).unwrap()
        };
        let (contained, unknown) = (aged(&contained, "1"), aged(&unknown, "2"));
        fs::remove_file(unknown.join("position")).unwrap();
        let repairing =
            |group: &Members| group.nodes.log(&group.names[0]).matches("it is repairing itself").count();
        let before = repairing(&group);
        group.start(&[0]);
        group.until_ready(&[0]).await;
        group.write(5).await;
        assert!(contained.exists(), "the other stores have not confirmed the group");
        others.iter().for_each(|(other, name)| group.nodes.start(*other, name));
        until("it is deleted", async || !contained.exists()).await;
        assert!(unknown.join("log").exists() && recent.has_old_data());
        assert_eq!(repairing(&group), before, "a restart is no repair");
    }))
    .await;
}

/// A laptop that sleeps moves the clocks, but not the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jump_of_the_clocks_keeps_no_old_data_but_a_crash_before_the_corruption_does() {
    if !agora_sabotage::ARMED {
        return crate::skip::skip("setting clocks needs the feature `sabotage`");
    }
    let mut group = Members::opened(Role::Product, 3).await;
    let all = group.nodes.members();
    all.iter()
        .filter(|(role, _)| *role != group.role)
        .for_each(|(role, name)| group.nodes.start(*role, name));
    group.corrupt(0);
    group.until_repaired(0, 1).await;
    let crashed = group.repairs(0).remove(0);
    group.write(1).await;
    group.nodes.signal(&group.names[0], "-TERM");
    group.nodes.ended(&group.names[0]);
    flip_bit(&group.data(0).join("identity"), 60);
    group.start(&[0]);
    group.until_repaired(0, 2).await;
    let stopped = group.repairs(0).into_iter().find(|repair| *repair != crashed).unwrap();

    all.iter().for_each(|(_, name)| group.nodes.inject_faults(name, "clock_ms=90000000"));
    until("the data of the node that had stopped is deleted", async || !stopped.has_old_data()).await;
    assert!(crashed.has_old_data());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_repairs_itself_before_its_group_records_branches() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::new(role, 3);
        group.nodes.file.log.max_cluster_version = Some(BRANCHES - 1);
        group.names.iter().for_each(|name| group.nodes.set_cluster_file(name, &group.nodes.file));
        group.open().await;
        group.corrupt(0);
        group.until_repaired(0, 1).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_snapshot_overwrites_writes_from_before_the_first_marker() {
    join_all(DATABASES.map(async |role| {
        let mut group = Members::new(role, 3);
        group.nodes.file.log.max_cluster_version = Some(BRANCHES - 1);
        group.nodes.file.history.scrub_interval_s = 1;
        group.names.iter().for_each(|name| group.nodes.set_cluster_file(name, &group.nodes.file));
        group.open().await;
        let status =
            async |group: &Members, at: usize| group.nodes.status(&group.names[at], true).await.unwrap();
        let written = status(&group, 1).await.applied.max(status(&group, 2).await.applied);
        until("it has the writes", async || status(&group, 0).await.applied >= written).await;
        group.nodes.signal(&group.names[0], "-TERM");
        group.nodes.ended(&group.names[0]);
        group.write(1).await;
        let missed = status(&group, 1).await.applied.max(status(&group, 2).await.applied);
        group.write(1).await;
        for at in [1, 2] {
            until("the log is purged", async || status(&group, at).await.first > missed).await;
        }
        group.start(&[0]);
        group.until_repaired(0, 1).await;
        assert!(group.repairs(0)[0].has_old_data());
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_instance_of_a_moved_node_is_not_granted_a_repair() {
    let mut group = Members::opened(Role::Product, 3).await;
    let (mut moved, elsewhere) = (group.nodes.file.clone(), Members::new(Role::Product, 1));
    moved.product[0].address = elsewhere.nodes.file.product[0].address.clone();
    group.kill(&[1, 2]);
    group.names[1..].iter().for_each(|name| group.nodes.set_cluster_file(name, &moved));
    group.start(&[1, 2]);
    group.mark(0);
    group.until_refused(0, "where no damaged node answers").await;
    assert_eq!(group.repairs(0), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_written_to_a_peers_directory_although_its_identity_is_corrupt() {
    let mut group = Members::opened(Role::Product, 3).await;
    until("it has noted its owner", async || {
        position_of(&group.data(1)).is_some_and(|it| it.member.is_some())
    })
    .await;
    group.kill(&[0, 1]);
    group.nodes.delete_data(&group.names[0]);
    fs::rename(group.data(1), group.data(0)).unwrap();
    flip_bit(&group.data(0).join("identity"), 60);
    let contents = |group: &Members| {
        Vec::from_iter(files(&group.data(0)).into_iter().map(|it| (fs::read(&it).unwrap(), it)))
    };
    let before = contents(&group);
    group.start(&[0]);
    assert_eq!(group.nodes.ended(&group.names[0]).code(), Some(1));
    assert!(group.nodes.log(&group.names[0]).contains("belongs to member 2") && contents(&group) == before);
}
