//! The TCP API, JWTs and `/openapi.json`, as independent clients see them.

use std::process::Command;

use agora_machine::CLUSTER_VERSION;
use agora_runtime::{FreePorts, Tls};

use crate::common::*;
use crate::market::until_version;

#[test]
#[ignore = "slow"]
fn schemathesis_finds_both_frontends_true_to_their_description() {
    let Ok(python) = std::env::var("AGORA_SCHEMATHESIS") else {
        return crate::skip::skip("set AGORA_SCHEMATHESIS to an interpreter that has schemathesis");
    };
    let home = tempfile::tempdir().unwrap();
    let mut file = small_cluster(&home.path().join("data"));
    file.financial.approval_rate = 1.0;
    let _launcher = Launcher::up(&write(&file, home.path()));
    until_version(&file, CLUSTER_VERSION);
    let mut client = Command::new(python);
    client.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/protocols/conformance.py")).env("no_proxy", "*");
    let output =
        client.args([&file.seller[0], &file.buyer[0]].map(|it| file.url(&it.address))).output().unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

#[test]
fn a_socket_client_and_pyjwt_work_with_and_without_tls() {
    let Ok(python) = std::env::var("AGORA_PYTHON") else {
        return crate::skip::skip("set AGORA_PYTHON to an interpreter that has pyjwt[crypto]");
    };
    for has_tls in [false, true] {
        let (home, mut ports) = (tempfile::tempdir().unwrap(), FreePorts::claim(2).unwrap());
        let mut file = small_cluster_of(1, 1, &home.path().join("data"));
        file.financial.approval_rate = 1.0;
        if has_tls {
            assert_eq!(run_in(home.path(), "init --tls tls").0, 0);
            file.tls = Some(Tls::in_directory(&home.path().join("tls")));
        }
        let mut client = Command::new(&python);
        client.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/protocols/client.py")).env("no_proxy", "*");
        for (name, address) in ["seller-1", "buyer-1"].into_iter().zip(&mut ports) {
            file.buyer.iter_mut().chain(&mut file.seller).find(|it| it.name == name).unwrap().tcp =
                Some(address.into());
            client.arg(address.port().to_string());
        }
        client.arg(file.url(&file.seller[0].address)).args(file.tls.iter().map(|tls| &tls.ca));
        let _launcher = Launcher::up(&write(&file, home.path()));
        until_version(&file, CLUSTER_VERSION);
        let output = client.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
