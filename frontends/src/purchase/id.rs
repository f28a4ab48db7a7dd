//! Purchase ids, which the databases store as the bytes of a UUID.

use uuid::Uuid;

/// A purchase's id as clients and the financial service see it.
pub fn id_text(id: &[u8]) -> String {
    uuid(id).to_string()
}

pub fn uuid(id: &[u8]) -> Uuid {
    Uuid::from_slice(id).unwrap_or_default()
}
