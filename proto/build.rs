//! Compiles the `.proto` files with protox, a protobuf compiler in Rust, so that no `protoc` is needed.

use std::collections::{BTreeMap, BTreeSet};

const CURRENT: [&str; 16] = [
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
    "repair",
    "trace",
];
/// Retired packages that repeat a part of a database's messages. gRPC reflection still knows them.
const TWINS: [&str; 3] = ["customer_extension", "orders", "product_extension"];
/// These get Rust types, but stay out of gRPC reflection.
const RETIRED: [&str; 5] = ["broadcast", "raft", "snapshot", "calls/customer", "calls/product"];
const DATABASES: [&str; 3] = ["customer", "product", "ledger"];
const ENVELOPES: [&str; 3] = ["Command", "Query", "Response"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=agora");
    let served = CURRENT.iter().chain(&TWINS).map(|name| format!("agora/{name}.proto"));
    let retired = RETIRED.map(|name| format!("agora/retired/{name}.proto"));
    let all = protox::compile(served.clone().chain(retired), ["."])?;
    let served = protox::compile(served, ["."])?;
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), protox::prost::Message::encode_to_vec(&served))?;
    std::fs::write(out.join("all_descriptors.bin"), protox::prost::Message::encode_to_vec(&all))?;

    let (mut field_types, mut call_names) = (BTreeMap::new(), String::new());
    for file in &all.file {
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
            field_types
                .insert((package, message.name()), message.field.iter().map(|it| it.type_name()).collect());
        }
        field_types.extend(file.enum_type.iter().map(|it| ((package, it.name()), Vec::new())));
    }
    std::fs::write(out.join("call_names.rs"), format!("|call| match call {{\n{call_names}_ => None }}"))?;
    let exhaustive = exhaustive_types(&field_types);
    let mut builder = tonic_prost_build::configure()
        .bytes(".")
        // It would more than double the size of every response.
        .boxed(".agora.v1.customer.Response.body.sold_line")
        .skip_debug([".agora.v1.customer.Address"])
        .codec_path("crate::codec::Batching");
    for &(package, name) in field_types.keys() {
        let (path, is_twin) = (format!(".agora.v1.{package}.{name}"), TWINS.contains(&package));
        let may_grow = ["customer", "product", "ledger", "alarm", "shop", "news", "repair", "admin.trace"]
            .contains(&package);
        if is_twin && !ENVELOPES.contains(&name) {
            // `compat` re-exports the current type under this name.
            builder = builder.extern_path(path, format!("crate::{package}::{name}"));
        } else if is_twin || may_grow && !exhaustive.contains(&(package, name)) {
            builder = builder.type_attribute(path, "#[non_exhaustive]");
        }
    }
    Ok(builder.compile_fds(all)?)
}

/// The package and the name of a message or an enum.
type Type<'a> = (&'a str, &'a str);

/// The types that the exhaustive envelopes contain. Programs build them with literals, so they can never grow.
fn exhaustive_types<'a>(field_types: &BTreeMap<Type<'a>, Vec<&'a str>>) -> BTreeSet<Type<'a>> {
    let mut pending: Vec<_> =
        field_types.keys().copied().filter(|(package, _)| package.starts_with("retired_")).collect();
    let mut found = BTreeSet::new();
    while let Some(next) = pending.pop() {
        if found.insert(next) {
            let paths = field_types.get(&next).into_iter().flatten();
            pending.extend(paths.filter_map(|path| path.strip_prefix(".agora.v1.")?.split_once('.')));
        }
    }
    found
}
