//! Compiles the `.proto` files with protox, a protobuf compiler in Rust, so that no `protoc` is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=agora");
    let files = [
        "common",
        "customer",
        "product",
        "database",
        "broadcast",
        "snapshot",
        "raft",
        "system",
        "admin",
        "peer",
    ];
    let descriptors = protox::compile(files.map(|name| format!("agora/{name}.proto")), ["."])?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&descriptors))?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::Batching")
        .compile_fds(descriptors)?;
    Ok(())
}
