//! A log that nobody reads.

use std::io::Write;
use std::process::Stdio;

use agora_clients::{BuyerClient, SellerClient};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::*;
use crate::market::{card, lamp, sign_up};

#[test]
fn servers_whose_log_is_a_full_pipe_serve_count_what_they_drop_and_stop() {
    let (home, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let mut file = small_cluster(&home.path().join("data"));
    (file.financial.approval_rate, file.http.access_log) = (1.0, true);
    write(&file, home.path());
    let (_never_read, log) = std::io::pipe().unwrap();
    let mut filler = log.try_clone().unwrap();
    std::thread::spawn(move || while filler.write_all(&[b'\n'; 4096]).is_ok() {});
    let mut servers = ["customer-1", "product-1", "financial", "buyer-1", "seller-1"].map(|name| {
        let mut serve = command_in(home.path(), &format!("serve {name} --config small.toml"));
        serve.env("AGORA_LOG", if name == "seller-1" { "trace" } else { "info" });
        Background(serve.stdout(Stdio::null()).stderr(log.try_clone().unwrap()).spawn().unwrap())
    });
    until("all are ready", || run_in(home.path(), "health --config small.toml").0 == 0);

    let seller: SellerClient = runtime.block_on(sign_up(&file.seller, "s"));
    runtime.block_on(async {
        let buyer: BuyerClient = sign_up(&file.buyer, "b").await;
        buyer.add_to_cart(seller.register_item(&lamp("Lamp", 1)).await.unwrap().item_id, 1).await.unwrap();
        buyer.purchase(&card()).await.unwrap();
    });
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    until("lines are dropped", || {
        let metrics = runtime.block_on(async {
            seller.register_item(&lamp("Lamp", 1)).await.unwrap();
            let get = |path| http.get(format!("http://{}/{path}", file.seller[0].address)).send();
            // The queue holds thousands of lines, and a request makes one or two.
            for _ in 0..200 {
                get("v1/items").await?.bytes().await?;
            }
            get("metrics").await?.text().await
        });
        metrics.unwrap().lines().find_map(|line| line.strip_prefix("agora_log_lines_dropped_total ")).unwrap()
            != "0"
    });

    for Background(server) in &servers {
        kill(Pid::from_raw(server.id() as i32), Signal::SIGTERM).unwrap();
    }
    for Background(server) in &mut servers {
        until("it exits", || server.try_wait().unwrap().is_some());
        assert!(server.wait().unwrap().success());
    }
}
