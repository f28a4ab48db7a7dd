//! Hashes a client's idempotency key and request for the deduplication table.

use sha2::{Digest, Sha256};

use crate::common::{Idempotency, Role};

/// Length of an idempotency key's hash and of a fingerprint, in bytes.
pub(crate) const IDEMPOTENCY_HASH_BYTES: usize = 32;

/// SHA-256 of the parts, each preceded by its length, so that no two lists of parts collide.
pub fn key_hash(parts: &[&[u8]]) -> [u8; IDEMPOTENCY_HASH_BYTES] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

impl Role {
    /// A user as the [owner](crate::system::Header::owner) of deduplication records.
    pub fn owner(self, user_id: u64) -> u64 {
        user_id << 2 | self as u64
    }
}

impl Idempotency {
    /// Hashes `key` within the caller's `scope`, and fingerprints the parts of `request`.
    pub fn new(scope: &str, key: &[u8], request: &[&[u8]]) -> Self {
        Idempotency {
            key: key_hash(&[scope.as_bytes(), key]).to_vec().into(),
            fingerprint: key_hash(request).to_vec().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_boundaries_affect_the_hash() {
        assert_ne!(key_hash(&[b"ab", b"c"]), key_hash(&[b"a", b"bc"]));
    }
}
