//! What an operator sees when things go wrong.

use std::fs::File;
use std::io::Read;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::*;
use crate::market::{PASSWORD, lamp, sign_up, until_version};

#[test]
#[ignore = "slow"]
fn a_lost_quorum_is_named_by_status_health_and_the_launcher() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    let config = write(&small_cluster_of(1, 5, data), home);
    let health_is = |code| until(&format!("health {code}"), || run_in(home, "health").0 == code);
    assert_eq!(run_in(home, "health").0, 2);
    let output = |name| File::create(home.join(name)).unwrap();
    let _launcher = Launcher::start_with(
        Command::new(PROGRAM).stderr(output("events")),
        &["--config", config.to_str().unwrap()],
    );
    let _followers = [("status --watch", "watch"), ("logs -f -n 0", "follow")]
        .map(|(words, name)| Background(command_in(home, words).stdout(output(name)).spawn().unwrap()));
    health_is(0);
    until_file_has(&home.join("watch"), "healthy");

    let leader = done(&["stop", "product-leader"], data).replace(": stopped\n", "");
    until_file_has(&home.join("events"), &format!("{leader} exited on request (exit code 0)"));
    until_file_has(&home.join("events"), "is the leader in term");
    until_file_has(&home.join("follow"), &format!("{leader}  | "));
    assert!(done(&["logs", &leader], data).contains("stopped"));
    assert!(refused(&["logs", "product-9"], data).contains("expected one of buyer-1"));
    health_is(1);

    let mut dead = vec![leader.clone()];
    dead.extend([(); 2].map(|()| done(&["kill", "product-follower"], data).replace(": killed\n", "")));
    dead.sort();
    for source in ["--data data", "--config small.toml"] {
        until("status names the cause and blames no frontend", || {
            let (code, status) = run_in(home, &format!("status {source}"));
            println!("{status}");
            assert!(code == 0 && status.lines().all(|line| line.chars().count() <= 80));
            status.contains("product database: quorum lost, 2 of 5")
                && status.contains(&format!("restart at least 1 of {}", dead.join(", ")))
                && status.matches("buyer-1").count() == 1
        });
        assert_eq!(run_in(home, &format!("health {source}")).0, 2);
    }
    until_file_has(&home.join("events"), "product database: quorum lost");
    until_file_has(&home.join("watch"), "quorum lost");
    restart(&leader, data);
    until_file_has(&home.join("events"), "product database: quorum regained");
    health_is(1);

    assert_eq!(run_in(home, "stop seller-1 --config small.toml").0, 0);
    let (code, health) = run_in(home, "health --json");
    assert!(code == 2 && health.contains("seller frontends: 0 of 1 ready; restart seller-1"), "{health}");
}

#[test]
#[ignore = "slow"]
fn up_is_not_ready_if_old_copies_leave_a_store_without_a_majority() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), small_cluster_of(1, 3, &home.path().join("data")));
    let config = write(&file, home);
    let directories = ["product-1", "product-2"].map(|name| (file.data_of(name), home.join(name)));
    let run_once = || {
        let mut launcher = Launcher::up(&config);
        until_health(home, "--data data", 0, &[]);
        launcher.signal(Signal::SIGTERM);
        launcher.ended();
    };
    run_once();
    for (directory, copy) in &directories {
        assert!(Command::new("cp").arg("-a").args([directory, copy]).status().unwrap().success());
    }
    run_once();
    for (directory, copy) in &directories {
        std::fs::remove_dir_all(directory).unwrap();
        std::fs::rename(copy, directory).unwrap();
    }
    // The launcher would otherwise say so only when its time limit is up, and it would name that limit.
    let events = home.join("events");
    let launcher = Launcher::start_with(
        Command::new(PROGRAM).stderr(File::create(&events).unwrap()),
        &["--config", config.to_str().unwrap()],
    );
    assert_eq!(launcher.ready["ready"], false);
    until_file_has(&events, " product-1, product-2: its data directory is an old copy");
    until_health(home, "--data data", 2, &["old copy"]);
    assert!(!std::fs::read_to_string(events).unwrap().contains("not ready after"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_account_is_locked_out_until_it_is_enabled() {
    let home = tempfile::tempdir().unwrap();
    let file = small_cluster_of(1, 1, &home.path().join("data"));
    let _launcher = Launcher::up(&write(&file, home.path()));
    until_version(&file, agora_machine::CLUSTER_VERSION);
    let seller: agora_clients::SellerClient = sign_up(&file.seller, "bert").await;
    let item = seller.register_item(&lamp("Lamp", 1)).await.unwrap().item_id;
    let buyer: agora_clients::BuyerClient = sign_up(&file.buyer, "ada").await;
    assert!(refused(&["disable-account", "buyer", "bert"], &file.data).contains("no open account"));
    done(&["disable-account", "seller", "Bert"], &file.data);
    assert_eq!(buyer.item(item).await.unwrap_err().code(), Some("item_not_found"));
    assert_eq!(seller.rating().await.unwrap_err().code(), Some("invalid_session"));
    assert!(seller.login("bert", PASSWORD).await.unwrap_err().to_string().contains("disabled"));
    done(&["enable-account", "seller", "bert"], &file.data);
    seller.login_with_jwt("bert", PASSWORD).await.unwrap();
    assert_eq!(buyer.item(item).await.unwrap().quantity, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_password_replaces_the_old_one_and_ends_the_sessions() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(1, 1, &home.path().join("data"));
    file.accounts.min_password_length = 4;
    let _launcher = Launcher::up(&write(&file, home.path()));
    until_version(&file, agora_machine::CLUSTER_VERSION);
    let seller: agora_clients::SellerClient = sign_up(&file.seller, "bert").await;
    let reset = |role: &str, password: &str| {
        let mut command = Command::new(PROGRAM);
        command
            .args(["reset-password", role, "Bert", "--data"])
            .arg(&file.data)
            .env("AGORA_NEW_PASSWORD", password);
        let output = command.output().unwrap();
        (output.status.success(), text(&output.stderr))
    };
    for (role, password, cause) in [
        ("buyer", "long enough", "no open account"),
        ("seller", "abc", "4 to 128 characters"),
        ("seller", &"x".repeat(129), "4 to 128 characters"),
        ("seller", "tab\tinside", "control characters"),
    ] {
        let (is_done, said) = reset(role, password);
        assert!(!is_done && said.contains(cause), "{said}");
    }
    seller.rating().await.unwrap();
    let status = async |password| {
        let login = serde_json::json!({"username": "bert", "password": password});
        let url = file.url(&file.seller[0].address) + "/v1/sessions";
        reqwest::Client::new().post(url).json(&login).send().await.unwrap().status()
    };
    while status("a guess").await != 429 {}
    assert_eq!(reset("seller", "cafe\u{301} au lait"), (true, String::new()));
    for _ in 0..5 {
        assert_ne!(status("a typo").await, 429, "the guesses were at the old password");
    }
    assert_eq!(seller.rating().await.unwrap_err().code(), Some("invalid_session"));
    assert_eq!(seller.login("bert", PASSWORD).await.unwrap_err().code(), Some("bad_credentials"));
    seller.login("bert", "café au lait").await.unwrap();
}

#[test]
fn verify_fails_if_one_of_three_nodes_has_corrupt_history() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), small_cluster_of(1, 3, &home.path().join("data")));
    let config = write(&file, home);
    std::fs::write(&config, file.to_toml().unwrap() + "[repair]\nautomatic = false\n").unwrap();
    let _launcher = Launcher::start_with(
        Command::new(PROGRAM).env("AGORA_HISTORY_CACHE_MIB", "0"),
        &["--config", config.to_str().unwrap()],
    );
    until_version(&file, agora_machine::CLUSTER_VERSION);
    let load = "bench load --target product --keys chosen --clients 16 --seconds 1 --warmup 1 --data data";
    let tables = || {
        let find = Command::new("find")
            .arg(file.data_of("product-2"))
            .args(["-path", "*/history-*/tables/*"])
            .output();
        Vec::from_iter(
            text(&find.unwrap().stdout).lines().filter(|it| !it.contains("/keyspaces/0/")).map(String::from),
        )
    };
    until("history is flushed", || run_in(home, load).0 == 0 && tables().len() >= 2);
    until("all agree", || run_in(home, "status --verify").0 == 0);
    // Repeated, since a compaction may replace the files.
    until("verify fails", || {
        for table in tables().iter().filter_map(|path| File::options().write(true).open(path).ok()) {
            std::os::unix::fs::FileExt::write_all_at(&table, &[0x55; 64], 40).unwrap();
        }
        let verified = cluster(&["status", "--verify"], &file.data);
        let is_skipped = text(&verified.stdout).contains("2 of 3 compared");
        assert_eq!(is_skipped, text(&verified.stderr).contains("product-2 was ready, but gave no checksum"));
        assert!(!(is_skipped && verified.status.success()), "{verified:?}");
        is_skipped
    });
    until("it logs the cause", || done(&["logs", "product-2"], &file.data).contains("is corrupt"));
    until_health(home, "--data data", 1, &["product-2: its data is corrupt"]);
    done(&["backup", "-"], &file.data);
    replace(&["product-2"], &file.data);
    until_health(home, "--data data", 0, &[]);
}

#[test]
fn a_launcher_whose_output_is_a_full_pipe_answers_and_stops() {
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), &home.path().join("data"));
    write(&small_cluster(data), home);
    let (_never_read, output) = std::io::pipe().unwrap();
    let mut filler = output.try_clone().unwrap();
    std::thread::spawn(move || while std::io::Write::write_all(&mut filler, &[b'\n'; 4096]).is_ok() {});
    let mut up = command_in(home, "up --config small.toml");
    let mut up = Background(up.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());
    until_health(home, "--data data", 0, &[]);
    kill(Pid::from_raw(up.0.id() as i32), Signal::SIGTERM).unwrap();
    until("it exits", || up.0.try_wait().unwrap().is_some());
}

#[test]
fn following_quiet_logs_ends_with_the_reader() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(home.path().join("data/logs")).unwrap();
    std::fs::write(home.path().join("data/logs/buyer-1.log"), "serving\n").unwrap();
    let mut follower = Background(command_in(home.path(), "logs -f").stdout(Stdio::piped()).spawn().unwrap());
    follower.0.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    assert!(until_some("it ends", || follower.0.try_wait().unwrap()).success());
}
