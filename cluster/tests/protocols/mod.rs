//! The TCP API and JWTs, as an independent client sees them.

use std::process::Command;

use agora_machine::CLUSTER_VERSION;
use agora_runtime::{FreePorts, Tls};

use crate::common::*;
use crate::market::until_version;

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
