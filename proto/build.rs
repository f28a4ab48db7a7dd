//! Compiles the `.proto` files with protox, a protobuf compiler in Rust, so that no `protoc` is needed.

const FILES: [&str; 17] = [
    "common",
    "customer",
    "product",
    "ledger",
    "database",
    "broadcast",
    "snapshot",
    "raft",
    "system",
    "admin",
    "peer",
    "alarm",
    "shop",
    "news",
    "lineage",
    "repair",
    "trace",
];
const DATABASES: [&str; 3] = ["customer", "product", "ledger"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=agora");
    let files = protox::compile(FILES.map(|name| format!("agora/{name}.proto")), ["."])?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&files))?;

    let mut call_names = String::new();
    for file in &files.file {
        let package = file.package().trim_start_matches("agora.v1.");
        for message in &file.message_type {
            if DATABASES.contains(&package) && ["Command", "Query"].contains(&message.name()) {
                for call in message.field.iter().filter(|it| it.oneof_index.is_some()) {
                    let (is_command, (first, rest)) =
                        (message.name() == "Command", call.json_name().split_at(1));
                    let name = first.to_uppercase() + rest;
                    call_names +=
                        &format!("({package:?}, {is_command}, {}) => Some({name:?}),\n", call.number());
                }
            }
        }
    }
    std::fs::write(out.join("call_names.rs"), format!("|call| match call {{\n{call_names}_ => None }}"))?;
    let builder = tonic_prost_build::configure()
        .bytes(".")
        // Each would more than double the size of every response.
        .boxed(".agora.v1.customer.Response.body.sold_line")
        .boxed(".agora.v1.customer.Response.body.order")
        .boxed(".agora.v1.customer.Response.body.account_record")
        .skip_debug([".agora.v1.customer.Address"])
        .codec_path("crate::codec::Batching");
    Ok(builder.compile_fds(files)?)
}
