//! The key that signs JWTs, and the retired keys that still verify them.

use agora_machine::Timestamp;
use agora_proto::common::Refusal;
use agora_proto::v1::customer::response::Body;
use agora_proto::v1::customer::{RetiredKey, RotateSigningKey, SigningKey, SigningKeys};

use crate::state::CustomerDb;
use crate::tables::security::RetiredKeyRow;

const KEY_BYTES_MAX: usize = 256;
const RETIRED_KEYS_MAX: usize = 8;

impl CustomerDb {
    pub(crate) fn init_signing_key(&mut self, offered: SigningKey) -> Result<Body, Refusal> {
        if let Some(key) = self.current_key() {
            return Ok(Body::SigningKey(key));
        }
        self.security.signing_key.insert((), validate(&offered)?);
        Ok(Body::SigningKey(offered))
    }

    pub(crate) fn rotate_signing_key(
        &mut self,
        now: Timestamp,
        rotation: RotateSigningKey,
    ) -> Result<Body, Refusal> {
        let (new, current) = (validate(&rotation.new.unwrap_or_default())?, self.current_key());
        if current.as_ref().is_some_and(|key| key.pkcs8 == new) {
            return Ok(self.signing_keys(now));
        }
        if current != rotation.old {
            return Err(Refusal::field("old", "the key has changed meanwhile: try again"));
        }
        let (retired_at_ms, expires_ms) =
            (self.system.date_ms(now), now.0.saturating_add(rotation.overlap_ms));
        let mut retired = self.security.retired_keys.get(&()).cloned().unwrap_or_default();
        retired.extend(current.map(|key| RetiredKeyRow {
            pkcs8: key.pkcs8.into(),
            retired_at_ms,
            expires_ms,
        }));
        retired.iter_mut().for_each(|key| key.expires_ms = key.expires_ms.min(expires_ms));
        retired.retain(|key| key.expires_ms > now.0);
        if retired.len() > RETIRED_KEYS_MAX {
            let why =
                format!("{RETIRED_KEYS_MAX} retired keys still verify: wait, or rotate with no overlap");
            return Err(Refusal::field("overlap_ms", why));
        }
        self.security.signing_key.insert((), new);
        self.security.retired_keys.insert((), retired);
        Ok(self.signing_keys(now))
    }

    pub(crate) fn signing_keys(&self, now: Timestamp) -> Body {
        let rows = self.security.retired_keys.get(&()).into_iter().flatten();
        let retired = rows
            .filter(|row| row.expires_ms > now.0)
            .map(|row| RetiredKey { pkcs8: row.pkcs8.clone().into(), retired_at_ms: row.retired_at_ms });
        Body::SigningKeys(SigningKeys { current: self.current_key(), retired: retired.collect() })
    }

    fn current_key(&self) -> Option<SigningKey> {
        self.security.signing_key.get(&()).map(|key| SigningKey { pkcs8: key.clone().into() })
    }
}

fn validate(key: &SigningKey) -> Result<Vec<u8>, Refusal> {
    if !(1..=KEY_BYTES_MAX).contains(&key.pkcs8.len()) {
        return Err(Refusal::field("pkcs8", format!("must have 1 to {KEY_BYTES_MAX} bytes")));
    }
    Ok(key.pkcs8.to_vec())
}
