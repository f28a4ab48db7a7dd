//! The retired messages are parts of the current ones.

use std::collections::BTreeSet;
use std::path::Path;

use prost::Message;
use prost_types::field_descriptor_proto::Type;
use prost_types::{FileDescriptorProto, FileDescriptorSet};

use crate::{orders, v1};

fn all_files() -> Vec<FileDescriptorProto> {
    FileDescriptorSet::decode(&include_bytes!(concat!(env!("OUT_DIR"), "/all_descriptors.bin"))[..])
        .unwrap()
        .file
}

/// Both are full names of a type of this kind.
fn assert_is_part_of(files: &[FileDescriptorProto], kind: Type, retired: &str, current: &str) {
    if retired == current {
        return;
    }
    let both = [retired, current].map(|path| {
        let (package, name) = path[1..].rsplit_once('.').unwrap();
        (files.iter().find(|file| file.package() == package).unwrap(), name)
    });
    if kind == Type::Enum {
        let [part, whole] =
            both.map(|(file, name)| file.enum_type.iter().find(|it| it.name() == name).unwrap());
        return assert!(part.value.iter().all(|value| whole.value.contains(value)), "{retired}");
    }
    let [part, whole] =
        both.map(|(file, name)| file.message_type.iter().find(|it| it.name() == name).unwrap());
    for field in &part.field {
        let other = whole.field.iter().find(|it| it.number == field.number).unwrap();
        let shapes = [field, other].map(|it| (it.r#type, it.label, it.proto3_optional));
        assert_eq!(shapes[0], shapes[1], "{retired}.{}", field.name());
        assert_is_part_of(files, field.r#type(), field.type_name(), other.type_name());
    }
}

#[test]
fn every_retired_field_has_the_number_and_type_of_a_current_one() {
    let files = all_files();
    for packages in [
        ["retired_customer", "customer"],
        ["customer_extension", "customer"],
        ["orders", "customer"],
        ["retired_product", "product"],
        ["product_extension", "product"],
    ] {
        for name in ["Command", "Query", "Response"] {
            let [retired, current] = packages.map(|package| format!(".agora.v1.{package}.{name}"));
            assert_is_part_of(&files, Type::Message, &retired, &current);
        }
    }
}

#[test]
fn the_retired_packages_keep_their_paths_on_disk_and_in_reflection() {
    let files = FileDescriptorSet::decode(crate::FILE_DESCRIPTOR_SET).unwrap().file;
    for name in ["customer_extension", "orders", "product_extension"] {
        let (path, package) = (format!("agora/{name}.proto"), format!("agora.v1.{name}"));
        assert!(files.iter().any(|file| file.name() == path && file.package() == package));
        let text = std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(text.contains(&format!("package {package};")));
    }
}

/// `buf build proto` and many code generators take every file that they find, links included.
#[test]
fn the_build_compiles_all_proto_files_together() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut pending, mut found) = (vec![root.to_owned()], BTreeSet::new());
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|it| it == "proto") {
            found.insert(path);
        }
    }
    assert_eq!(found, all_files().iter().map(|file| root.join(file.name())).collect::<BTreeSet<_>>());
}

/// prost writes a oneof at its lowest field number, so `session` changes its place. Nothing may hash a whole command.
#[test]
fn a_command_on_orders_differs_only_in_the_order_of_its_fields() {
    let (session, call) = (&b"\x8a\x01\x01s"[..], &b"\xea\x12\x00"[..]);
    let (retired, current) = ([session, call].concat(), [call, session].concat());
    assert_eq!(v1::customer::Command::decode(&retired[..]).unwrap().encode_to_vec(), current);
    assert_eq!(orders::Command::decode(&current[..]).unwrap().encode_to_vec(), retired);
}
