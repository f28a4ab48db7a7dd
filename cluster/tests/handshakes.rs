//! TLS handshakes when CPU is scarce.

use std::fs;
use std::path::Path;

use agora_admin::Ports;
use agora_launcher::StartOptions;
use agora_runtime::ClusterConfig;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};

use crate::common::*;

fn init(home: &Path) -> ClusterConfig {
    toml::from_str(&run_in(home, &format!("init --tls {}/tls", home.display())).1).unwrap()
}

#[test]
fn new_keys_use_the_fast_curve() {
    let home = tempfile::tempdir().unwrap();
    init(home.path());
    for name in ["ca", "product-1"] {
        let pem = fs::read_to_string(home.path().join(format!("tls/{name}.key"))).unwrap();
        assert_eq!(KeyPair::from_pem(&pem).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}

/// With P-384 keys, which a renewal keeps, the first handshakes take seconds.
#[test]
#[ignore = "slow"]
fn the_standard_cluster_starts_on_one_core_with_slow_keys() {
    let home = tempfile::tempdir().unwrap();
    let mut options = StartOptions::standard(home.path().join("data"), Ports::Free).unwrap();
    fs::create_dir(home.path().join("tls")).unwrap();
    for (_, name, _) in options.config.processes() {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
        fs::write(home.path().join(format!("tls/{name}.key")), key.serialize_pem()).unwrap();
    }
    options.config.tls = init(home.path()).tls;
    let config = write(&options.config, home.path());
    // Processes inherit this thread's affinity.
    let mut core = nix::sched::CpuSet::new();
    core.set(nix::sched::sched_getcpu().unwrap()).unwrap();
    nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &core).unwrap();
    let _launcher = Launcher::up(&config);
    until("healthy", || run_in(home.path(), "health").0 == 0);
}
