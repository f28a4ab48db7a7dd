//! Compares a table of list limits with the `.proto` files, so that no list is forgotten or given a wrong path.

use agora_group_replica::lists::{List, check_lists};
use prost::Message;
use prost::encoding::bytes::encode;
use prost_types::FileDescriptorSet;
use prost_types::field_descriptor_proto::{Label, Type};

/// Exceeds every limit.
const ELEMENTS: usize = (1 << 19) + 1;

/// Asserts that `lists` refuse a long list anywhere in the message `name`, which the fields in `path` lead to.
pub fn assert_limited(name: &str, path: &[u32], lists: &[List]) {
    let schema = FileDescriptorSet::decode(agora_proto::FILE_DESCRIPTOR_SET).unwrap();
    visit(&schema, &format!(".agora.v1.{name}"), path, lists);
}

fn visit(schema: &FileDescriptorSet, name: &str, path: &[u32], lists: &[List]) {
    let mut parts = name.split('.').skip(3);
    let package = format!("agora.v1.{}", parts.next().unwrap());
    let mut scope = &schema.file.iter().find(|file| file.package() == package).unwrap().message_type;
    let mut fields = &Vec::new();
    for part in parts {
        let message = scope.iter().find(|message| message.name() == part).unwrap();
        (scope, fields) = (&message.nested_type, &message.field);
    }
    for field in fields {
        let number = field.number().cast_unsigned();
        if field.label() == Label::Repeated {
            let list = match field.r#type() {
                Type::Message | Type::Bytes | Type::String => wrap(Vec::new(), &number).repeat(ELEMENTS),
                _ => wrap(vec![0; ELEMENTS], &number),
            };
            let refusal = check_lists(&path.iter().rfold(list, wrap), lists);
            assert!(
                refusal.is_err_and(|why| why.contains("more than")),
                "{name}.{} at {path:?}",
                field.name()
            );
        }
        if field.r#type() == Type::Message {
            visit(schema, field.type_name(), &[path, &[number]].concat(), lists);
        }
    }
}

fn wrap(value: Vec<u8>, number: &u32) -> Vec<u8> {
    let mut field = Vec::new();
    encode(*number, &value, &mut field);
    field
}
