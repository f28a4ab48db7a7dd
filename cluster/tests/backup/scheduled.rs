//! `backup DIR --keep N`, and reading its files without a cluster.

use std::time::Duration;

use agora_clients::SellerClient;

use super::*;
use crate::common::{cluster, refused, run_in};
use crate::market::{lamp, sign_up, until_version};
use crate::small_disk::SmallDisk;

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_keeps_the_newest_backups_which_are_dated_and_read_without_a_cluster() {
    let root = tempfile::tempdir().unwrap();
    let (file, directory) = (shop(1, 1, &root.path().join("data")), root.path().join("backups"));
    let mut launcher = Launcher::up(&write(&file, root.path()));
    until_version(&file, agora_machine::CLUSTER_VERSION);
    let seller: SellerClient = sign_up(&file.seller, "sam").await;
    let started = SystemTime::now() - Duration::from_secs(1);
    for round in 0..3 {
        seller.register_item(&lamp(&format!("lamp {round}"), 1)).await.unwrap();
        let output = cluster(&["backup", arg(&directory), "--keep", "2"], &file.data);
        assert!(
            output.status.success() && output.stdout.is_empty() && output.stderr.is_empty(),
            "{output:?}"
        );
        fs::write(directory.join("mine.bak"), "").unwrap();
    }
    assert!(refused(&["backup", arg(&directory)], &file.data).contains("add --keep"));
    let live = done(&["export", "items"], &file.data);
    launcher.crash();

    let [older, newer, mine] = &names(&directory)[..] else { panic!("{:?}", names(&directory)) };
    let exported = [older, newer].map(|name| run_in(&directory, &format!("export items --from {name}")));
    assert_eq!(
        (&mine[..], exported[0].1.matches("lamp ").count(), &exported[1]),
        ("mine.bak", 2, &(0, live))
    );
    assert!(run_in(&directory, "export items --from mine.bak").1.contains("not an Agora backup"));
    let checked = run_in(&directory, &format!("restore {newer} --check")).1;
    let taken = checked.lines().find_map(|line| line.strip_prefix("It was taken at ")?.strip_suffix('.'));
    assert!((started..SystemTime::now()).contains(&humantime::parse_rfc3339(taken.unwrap()).unwrap()));
}

#[test]
#[ignore = "slow"]
fn a_full_volume_recovers_and_keeps_its_last_backup() {
    let root = tempfile::tempdir().unwrap();
    let (file, directory) = (shop(1, 1, &root.path().join("data")), root.path().join("volume"));
    let Some(disk) = SmallDisk::mount(&directory) else { return crate::skip::skip("can't mount a tmpfs") };
    let _launcher = Launcher::up(&write(&file, root.path()));
    let backup = ["backup", arg(&directory), "--keep", "9"];
    let fill = || {
        let mut ballast = fs::File::options().create(true).append(true).open(disk.ballast()).unwrap();
        std::io::copy(&mut std::io::repeat(1), &mut ballast).unwrap_err();
        names(&directory)
    };
    done(&backup, &file.data);
    let alone = fill();
    assert!(refused(&backup, &file.data).contains("no room for a backup beside the last intact one"));
    assert_eq!(names(&directory), alone);

    fs::remove_file(disk.ballast()).unwrap();
    (0..3).for_each(|_| drop(done(&backup, &file.data)));
    let before = fill();
    done(&backup, &file.data);
    let after = names(&directory);
    assert!(!after.contains(&before[0]) && after.contains(&before[3]), "{before:?} {after:?}");
    assert!(after.iter().any(|name| !before.contains(name)));
}
