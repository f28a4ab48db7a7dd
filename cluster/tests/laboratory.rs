//! `partition`, `delay`, `heal` and `inspect` on real clusters.

use std::path::Path;
use std::time::{Duration, Instant};

use agora_clients::{BuyerClient, SellerClient};
use agora_db_client::Options;
use agora_runtime::{Endpoint, Role};
use agora_workload::{Canary, connect_with};
use serde_json::{Value, json};

use crate::common::*;
use crate::market::{PASSWORD, card, lamp, log_in, sign_up};

fn log(arguments: &[&str], data: &Path) -> Vec<Value> {
    let lines = done(&[&["inspect", "--json"], arguments].concat(), data);
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn has(entry: &Value, command: &str) -> bool {
    entry["commands"].as_array().unwrap().contains(&command.into())
}

fn post(frontend: &Endpoint, path: &str, body: Value) -> reqwest::RequestBuilder {
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    http.post(format!("http://{}/v1/{path}", frontend.address)).json(&body)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_minority_refuses_also_after_a_restart_and_takes_the_majoritys_log_when_healed() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &home.path().join("data"));
    file.buyer.push(Endpoint::new("buyer-2", small_cluster(home.path()).buyer[0].address.clone()));
    file.admission.answer_within_ms = 3_000;
    let (_launcher, data) = (Launcher::up(&write(&file, home.path())), &file.data);
    let seller: SellerClient = sign_up(&file.seller, "secret-seller").await;

    let cut = done(&["partition", "product-leader", "customer-1", "buyer-1"], data);
    let old = cut.split([',', ':']).map(str::trim).find(|name| name.starts_with("product-")).unwrap();
    let fault = format!("buyer-1, customer-1, {old}: cut off from the other processes");
    assert_eq!(cut.trim(), fault);
    for source in ["--data data", "--config small.toml"] {
        until_health(home.path(), source, 1, &[&format!("{fault}, until `agora heal`")]);
    }
    assert_eq!(status_of("buyer-1", data)["network_faults"], json!([fault]));

    let account = |name| json!({ "username": name, "password": PASSWORD, "display_name": name });
    for name in ["secret-bo", "secret-cy"] {
        let refusal = post(&file.buyer[0], "buyers", account(name)).send().await.unwrap();
        assert!([503, 504].contains(&refusal.status().as_u16()), "{refusal:?}");
        for process in ["customer-1", "buyer-1"].into_iter().filter(|_| name == "secret-bo") {
            assert!(done(&["restart", process], data).contains("still partitioned"));
        }
    }
    let _: BuyerClient = sign_up(&file.buyer[1..], "secret-ada").await;
    seller.register_item(&lamp("secret-lamp", 5)).await.unwrap();
    let count = |node, command| {
        log(&[node], data).iter().filter(|it| it["committed"] == true && has(it, command)).count()
    };
    assert_eq!([count("customer-1", "CreateAccount"), count(old, "RegisterDescribedItem")], [1, 0]);
    until("the majority has them", || {
        count("customer-2", "CreateAccount") >= 2 && count("product-leader", "RegisterDescribedItem") >= 1
    });

    assert_eq!(done(&["heal"], data), "the network has no faults\n");
    for (behind, ahead) in [("customer-1", "customer-2"), (old, "product-leader")] {
        until("the logs agree", || log(&[behind, "--from", "1"], data) == log(&[ahead, "--from", "1"], data));
        assert!(!done(&["inspect", behind], data).contains("secret"));
    }
    until_health(home.path(), "--data data", 0, &[]);
    let _: BuyerClient = log_in(&file.buyer[..1], "secret-ada").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_of_the_minority_shows_as_uncommitted_and_is_replaced_under_both_protocols() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster_of(3, 3, &home.path().join("data"));
    // The time in which a node that is cut off still takes a write.
    file.timing.failure_timeout_ms = Some(3_000);
    let (_launcher, data) = (Launcher::up(&write(&file, home.path())), &file.data);
    for (role, orderer) in [(Role::Customer, "customer-sequencer"), (Role::Product, "product-leader")] {
        let deadline = Instant::now() + TIMEOUT;
        // The turn may pass, or the time run out, before the write arrives.
        let (node, stranded) = loop {
            let node = done(&["partition", orderer], data).split(':').next().unwrap().to_owned();
            let only_node = file.endpoints(role).iter().position(|it| it.name == node);
            let options = Options { only_node, ..Options::default() };
            let canary = match role {
                Role::Customer => Canary::Customer(connect_with(&file, options).unwrap()),
                _ => Canary::Product(connect_with(&file, options).unwrap()),
            };
            canary.write(Instant::now() + Duration::from_secs(2)).await.unwrap_err();
            let is_stranded = |it: &Value| has(it, "CreateAccount") || has(it, "RegisterItem");
            match log(&[&node], data).into_iter().rfind(is_stranded).filter(|it| it["committed"] == false) {
                Some(stranded) => break (node, stranded),
                None => assert!(Instant::now() < deadline, "no entry of {node} is uncommitted"),
            }
            done(&["heal"], data);
            until_health(home.path(), "--data data", 0, &[]);
        };
        let from = stranded["index"].to_string();
        let is_replaced = |node: &str| {
            let entry = log(&[node, "--from", &from], data).into_iter().next();
            entry.is_some_and(|it| it["committed"] == true && it["term"].as_u64() > stranded["term"].as_u64())
        };
        let other = &file.endpoints(role).iter().find(|it| it.name != node).unwrap().name;
        // `health` writes at each node.
        until("the majority has moved on", || {
            !cluster(&["health"], data).status.success() && is_replaced(other)
        });
        assert_eq!(log(&[&node, "--from", &from], data)[0], stranded);
        done(&["heal"], data);
        until("the entry is replaced", || is_replaced(&node));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frontend_that_is_cut_off_from_the_bank_takes_no_payment_and_a_delay_slows_its_senders_links() {
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&home.path().join("data"));
    file.financial.approval_rate = 1.0;
    let (mut launcher, data) = (Launcher::up(&write(&file, home.path())), &file.data);
    let seller: SellerClient = sign_up(&file.seller, "mina").await;
    let buyer: BuyerClient = sign_up(&file.buyer, "ada").await;
    buyer.add_to_cart(seller.register_item(&lamp("lamp", 5)).await.unwrap().item_id, 1).await.unwrap();

    done(&["partition", "financial"], data);
    let purchase = post(&file.buyer[0], "purchases", json!({ "card": card() }));
    assert_eq!(purchase.bearer_auth(buyer.token().unwrap()).send().await.unwrap().status(), 503);
    assert!(!log(&["financial"], data).iter().any(|entry| has(entry, "Authorize")));
    done(&["heal"], data);

    // The frontend dials both links, and holds back what it receives as well as what it sends.
    for sender in ["buyer-1", "customer-1"] {
        assert_eq!(done(&["delay", sender, "0.4s"], data), format!("{sender}: sending 400 ms late\n"));
        let began = Instant::now();
        buyer.cart().await.unwrap();
        assert!(began.elapsed() >= Duration::from_millis(400));
        assert_eq!(done(&["delay", sender, "0"], data), "the network has no faults\n");
    }
    buyer.purchase(&card()).await.unwrap();
    assert!(log(&["financial"], data).iter().any(|entry| has(entry, "Authorize")));

    assert!(refused(&["partition", "buyer-1", "nobody"], data).contains("nobody"));
    assert!(refused(&["inspect", "buyer-1"], data).contains("those are customer-1, product-1, financial"));
    assert_eq!(cluster(&["delay", "buyer-1", "2m"], data).status.code(), Some(2));
    assert!(status_of("buyer-1", data).get("network_faults").is_none());

    // A frozen process holds nothing up, and no fault outlasts its launcher.
    done(&["pause", "seller-1"], data);
    done(&["partition", "customer-1"], data);
    launcher.crash();
    assert!(gone_within(&launcher.pids(), TIMEOUT));
    let _launcher = Launcher::up(&write(&file, home.path()));
    until_health(home.path(), "--data data", 0, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn inspect_prints_the_last_entries_or_all_from_an_index_on() {
    let home = tempfile::tempdir().unwrap();
    let file = small_cluster(&home.path().join("data"));
    let (_launcher, data) = (Launcher::up(&write(&file, home.path())), &file.data);
    let (seller, buyer): (SellerClient, BuyerClient) =
        (sign_up(&file.seller, "mina").await, sign_up(&file.buyer, "ada").await);
    let item = seller.register_item(&lamp("lamp", 500)).await.unwrap().item_id;
    for _ in 0..120 {
        seller.update_units(item, 1).await.unwrap();
        buyer.clear_cart().await.unwrap();
    }
    for (node, command) in [("product-1", "UpdateUnits"), ("customer-1", "ClearCart")] {
        let (tail, all) = (log(&[node], data), log(&[node, "--from", "2"], data));
        assert!(
            tail.len() == 50
                && all.iter().map(|it| it["index"].as_u64().unwrap()).eq(2..all.len() as u64 + 2)
        );
        assert!(all.iter().filter(|it| has(it, command) && it["committed"] == true).count() >= 120);
        assert!(
            all.iter().any(|it| it["index"] == tail[49]["index"]) && tail[0]["index"].as_u64() > Some(70)
        );
        assert!(log(&[node, "--from", &u64::MAX.to_string()], data).is_empty());
    }
    let table = done(&["inspect", "product-leader"], data);
    assert!(
        table.starts_with("    INDEX   TERM  STATE        COMMANDS\n")
            && table.contains("committed    UpdateUnits\n")
    );
}
