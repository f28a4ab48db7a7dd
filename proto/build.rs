//! Compiles the `.proto` files with protox, a protobuf compiler in Rust, so that no `protoc` is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=agora");
    let files = [
        "common",
        "customer",
        "customer_extension",
        "orders",
        "product",
        "product_extension",
        "ledger",
        "database",
        "broadcast",
        "snapshot",
        "raft",
        "system",
        "admin",
        "peer",
    ];
    let path = |name| format!("agora/{name}.proto");
    let served = protox::compile(files.map(path), ["."])?;
    // Retired names get Rust types, but stay out of gRPC reflection.
    let retired = ["retired/broadcast", "retired/raft", "retired/snapshot"];
    let descriptors = protox::compile(files.into_iter().chain(retired).map(path), ["."])?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&served))?;
    tonic_prost_build::configure()
        .bytes(".")
        .type_attribute(".agora.v1.customer_extension", "#[non_exhaustive]")
        .type_attribute(".agora.v1.orders", "#[non_exhaustive]")
        .type_attribute(".agora.v1.product_extension", "#[non_exhaustive]")
        .skip_debug([".agora.v1.orders.Address"])
        .type_attribute(".agora.v1.ledger", "#[non_exhaustive]")
        .codec_path("crate::codec::Batching")
        .compile_fds(descriptors)?;
    Ok(())
}
