//! The `Idempotency-Key` header, which makes a retried mutation take effect once.

use agora_proto::common::{Code, Idempotency, Role};
use agora_proto::limits::IDEMPOTENCY_KEY_CHARS;
use agora_proto::system::{Header, Sequence};
use agora_proto::{Purpose, key_hash};
use agora_runtime::http::Client;
use axum::extract::{FromRequestParts, MatchedPath};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use uuid::Uuid;

use crate::auth::token::Token;
use crate::databases::Keyed;
use crate::problem::Problem;

pub const HEADER: &str = "Idempotency-Key";

/// The caller's key or, if there is none, a random one that deduplicates only the frontend's own retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    key: Vec<u8>,
    given: bool,
}

/// A namespace of keys, so that two users can use the same key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    name: String,
    /// The owner whose deduplication budget is charged. If 0, the database resolves the user.
    owner: u64,
}

impl Scope {
    /// A user's own keys.
    pub fn user(role: Role, id: u64) -> Self {
        Scope { name: format!("{}:{id}", role.as_str_name()), owner: role.owner(id) }
    }

    /// Shared by all account creations of a role, because the user does not exist yet.
    pub(crate) fn new_accounts(role: Role, address: Client) -> Self {
        Scope { name: format!("new accounts:{}", role.as_str_name()), owner: address.owner() }
    }

    /// A user's logins.
    pub fn logins(role: Role, user_id: u64) -> Self {
        Scope { name: format!("logins:{}:{user_id}", role.as_str_name()), owner: role.owner(user_id) }
    }

    /// A numbered sub-scope, for keys that the frontend derives.
    pub fn within(&self, part: &str, number: u64) -> Self {
        Scope { name: format!("{}:{part}:{number}", self.name), owner: self.owner }
    }

    /// A session's keys. They outlive it, so that a logout can be retried.
    pub fn session(token: &Token) -> Self {
        let digits: String = token.hash().iter().map(|byte| format!("{byte:02x}")).collect();
        Scope { name: format!("session:{digits}"), owner: 0 }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let key = read(&parts.headers)?;
        match Purpose::of_key(&key.key) {
            Some(meant) if Some(meant) != purpose(parts) => {
                let detail =
                    format!("a key that begins with {} is reserved for that operation", meant.prefix());
                Err(Problem::new(Code::IdempotencyKeyReused, detail))
            }
            _ => Ok(key),
        }
    }
}

/// The route's purpose, if it has a reserved key prefix.
fn purpose(request: &Parts) -> Option<Purpose> {
    match (request.method.as_str(), request.extensions.get::<MatchedPath>()?.as_str()) {
        ("POST", "/v1/sessions") => Some(Purpose::Login),
        ("DELETE", "/v1/session") => Some(Purpose::Logout),
        ("PUT", "/v1/items/{item_id}/feedback") => Some(Purpose::Feedback),
        _ => None,
    }
}

fn read(headers: &HeaderMap) -> Result<IdempotencyKey, Problem> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else {
        return Ok(IdempotencyKey { key: Uuid::new_v4().into_bytes().to_vec(), given: false });
    };
    let unquoted = unquote(value.as_bytes());
    let key = unquoted.as_deref().unwrap_or(value.as_bytes());
    let wrong = |must: &str| Err(Problem::field(HEADER, format!("{HEADER} {must}")));
    if values.next().is_some() {
        return wrong("may be given once");
    }
    // Any text is allowed. Invalid UTF-8 counts as Latin-1.
    let chars = std::str::from_utf8(key).map_or(key.len(), |text| text.chars().count());
    if !(1..=IDEMPOTENCY_KEY_CHARS).contains(&chars) {
        return wrong(&format!("must have 1 to {IDEMPOTENCY_KEY_CHARS} characters"));
    }
    Ok(IdempotencyKey { key: key.to_vec(), given: true })
}

/// The content of a non-empty structured-field string (RFC 8941), which is how the IETF draft writes a key.
fn unquote(value: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?.iter();
    let mut key = Vec::new();
    while let Some(byte) = bytes.next() {
        key.push(match byte {
            b'"' => return None,
            b'\\' => *bytes.next().filter(|escaped| matches!(escaped, b'"' | b'\\'))?,
            plain => *plain,
        });
    }
    (!key.is_empty()).then_some(key)
}

impl IdempotencyKey {
    /// The raw key.
    pub fn bytes(&self) -> &[u8] {
        &self.key
    }

    /// Whether the caller chose it, and may therefore repeat the request.
    pub fn is_given(&self) -> bool {
        self.given
    }

    /// Whether the caller could reuse this key for another operation.
    pub(crate) fn needs_claim(&self) -> bool {
        self.given && Purpose::of_key(&self.key).is_none() && Sequence::of_key(&self.key).is_none()
    }

    /// The command's deduplication key and fingerprint. `request` must hold only the operation and the
    /// caller's input, because anything else may differ on a retry.
    pub fn idempotency(&self, scope: &Scope, request: &[&[u8]]) -> Keyed {
        Keyed {
            hashes: Idempotency::new(&scope.name, &self.key, request),
            header: Header { owner: scope.owner, sequence: Sequence::of_key(&self.key) },
            is_given: self.given,
        }
    }

    /// Derives bytes that are stable across retries and do not reveal the key.
    pub fn derive(&self, scope: &Scope, purpose: &[u8]) -> [u8; 16] {
        let digest = key_hash(&[purpose, scope.name.as_bytes(), &self.key]);
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&digest[..16]);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn of(value: &[u8]) -> Result<IdempotencyKey, Problem> {
        let mut headers = HeaderMap::new();
        headers.insert(HEADER, HeaderValue::from_bytes(value).unwrap());
        read(&headers)
    }

    #[test]
    fn a_key_is_any_text_of_1_to_255_characters() {
        for value in [&[b'k'; 255][..], "ž".repeat(255).as_bytes(), b"a\tb", b"caf\xe9"] {
            assert_eq!(of(value).unwrap().bytes(), value);
        }
        for value in [&[b'k'; 256][..], "ž".repeat(256).as_bytes(), &[0xe9; 256], b""] {
            let problem = of(value).unwrap_err();
            assert_eq!((problem.code(), problem.at_fault()), ("invalid_field", Some(HEADER)));
        }
        let mut twice = HeaderMap::new();
        twice.append(HEADER, HeaderValue::from_static("a"));
        twice.append(HEADER, HeaderValue::from_static("b"));
        assert_eq!(read(&twice).unwrap_err().at_fault(), Some(HEADER));
    }

    #[test]
    fn a_missing_key_is_generated_per_request() {
        let (one, other) = (read(&HeaderMap::new()).unwrap(), read(&HeaderMap::new()).unwrap());
        assert!(!one.is_given() && one != other);
    }

    #[test]
    fn scopes_and_fingerprints_do_not_collide() {
        let key = of(b"k").unwrap();
        let (buyer, seller) = (Scope::user(Role::Buyer, 1), Scope::user(Role::Seller, 1));
        assert_eq!(key.idempotency(&buyer, &[b"a"]), key.idempotency(&buyer, &[b"a"]));
        assert_ne!(key.idempotency(&buyer, &[b"a"]).hashes.key, key.idempotency(&seller, &[b"a"]).hashes.key);
        assert_ne!(
            key.idempotency(&buyer, &[b"a"]).hashes.fingerprint,
            key.idempotency(&buyer, &[b"b"]).hashes.fingerprint
        );
        assert_eq!(key.derive(&buyer, b"purchase"), key.derive(&buyer, b"purchase"));
        assert_ne!(key.derive(&buyer, b"purchase"), key.derive(&seller, b"purchase"));
    }
}
