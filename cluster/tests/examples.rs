//! Checks the example cluster files.

use std::path::Path;

use agora_runtime::ClusterConfig;

#[test]
fn the_databases_of_the_three_machines_example_survive_the_loss_of_a_machine() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/three-machines.toml");
    let file = ClusterConfig::read(&path).unwrap();
    file.refuse_exposure().unwrap();
    for group in [&file.customer, &file.product] {
        for machine in group.iter().map(|node| node.address.clone().host()) {
            let lost = group.iter().filter(|node| node.address.clone().host() == machine).count();
            assert!(2 * (group.len() - lost) > group.len(), "without {machine} there is no majority");
        }
    }
}
