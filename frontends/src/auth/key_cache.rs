//! A frontend's copy of the JWT keys, which a rotation or a restore may outdate at any time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_db_client::signing_keys;
use agora_proto::v1::customer::{SigningKey, command};
use futures::FutureExt;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;

use crate::auth::jwt::{KeySet, unusable};
use crate::databases::{Databases, Failure, expected};
use crate::problem::Problem;

/// How long a key may still verify after the database has dropped it.
const TIME_TO_LIVE: Duration = Duration::from_secs(5);

/// The last keys fetched, and when that fetch began.
#[derive(Default)]
pub struct KeyCache(Mutex<Option<(Instant, Arc<KeySet>)>>);

impl KeyCache {
    /// The cached keys, however old.
    pub fn stale(&self) -> Option<Arc<KeySet>> {
        self.0.lock().clone().map(|(_, keys)| keys)
    }

    pub async fn verifies(
        &self,
        jwt: &str,
        databases: &Databases,
        deadline: Instant,
    ) -> Result<bool, Problem> {
        let cached = self.0.lock().clone().filter(|(fetched, _)| fetched.elapsed() < TIME_TO_LIVE);
        match cached.and_then(|(_, keys)| keys.verify(jwt)) {
            Some(is_valid) => Ok(is_valid),
            None => Ok(self.fetch(databases, deadline).boxed().await?.verify(jwt) == Some(true)),
        }
    }

    /// Reads the keys linearizably, and creates the first one.
    pub async fn fetch(&self, databases: &Databases, deadline: Instant) -> Result<Arc<KeySet>, Problem> {
        let started = Instant::now();
        let mut stored = signing_keys(&databases.customer, deadline).boxed().await??;
        if stored.current.is_none() {
            stored.current = Some(get_or_create(databases, deadline).await?);
        }
        let keys = Arc::new(KeySet::new(&stored)?);
        *self.0.lock() = Some((started, Arc::clone(&keys)));
        Ok(keys)
    }
}

async fn get_or_create(databases: &Databases, deadline: Instant) -> Result<SigningKey, Problem> {
    let offered = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(unusable)?;
    let init = command::Body::InitSigningKey(SigningKey { pkcs8: offered.as_ref().to_vec().into() });
    let stored = databases.change_customer(deadline, None, init).await.map_err(Failure::harmless)?;
    Ok(expected!(customer::SigningKey, stored)?)
}
