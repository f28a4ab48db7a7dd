//! Password hashing with Argon2id, on a dedicated thread pool behind a bounded, fair queue.
//!
//! A hash deliberately costs 7 MiB and about 15 ms. A full queue rejects at once instead of slowing everyone
//! down, and addresses take turns, so one cannot starve the others. Unknown users also cost a hash, so timing
//! does not reveal which accounts exist.
//!
//! The Argon2 output is never stored. Domain-separated SHA-256 derives two values from it: the stored
//! verifier and, with a login's idempotency key, the secret behind its token. Neither reveals the other, so
//! an attacker with the verifier and the key must still guess the password, at one hash per guess.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use agora_proto::credential::prepare_password;
use agora_proto::key_hash;
use agora_runtime::http::{Client, ConcurrencyLimit, Permit};
use argon2::password_hash::{
    Error as HashError, Ident, Output, ParamsString, PasswordHash, Salt, SaltString,
};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use parking_lot::Mutex;
use rayon_core::{ThreadPool, ThreadPoolBuilder};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;
use uuid::Uuid;

use crate::auth::courtesy::Courtesy;
use crate::problem::Problem;

/// 7 MiB, five passes and one lane is one of OWASP's five equivalent settings. It takes half as long as 19
/// MiB with two passes, because more of it fits in the CPU cache.
const MEMORY_KIB: u32 = 7 * 1024;
const PASSES: u32 = 5;
const LANES: u32 = 1;
/// The PHC algorithm id. It differs from `argon2id` because the verifier is not Argon2's raw output.
const ALGORITHM: Ident<'static> = Ident::new_unwrap("argon2id-sha256");
/// Queue capacity per thread.
const WAITING_PER_HASH: usize = 64;
/// Bounds the queueing time. Clients fail over after about five seconds, so without it a busy machine would
/// hash only for clients that have left.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// A plaintext password. `Debug` redacts it.
#[derive(Clone)]
pub struct Password(String);

impl Password {
    pub fn new(text: String) -> Self {
        Password(text)
    }

    /// The length after normalization.
    pub(crate) fn char_count(&self) -> usize {
        prepare_password(&self.0).chars().count()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

/// The hashing pool.
pub struct Passwords {
    /// At normal priority: a lower one starves logins on a busy host. Their number and `courtesy` bound their CPU
    /// share.
    threads: ThreadPool,
    courtesy: Arc<Courtesy>,
    buffers: BufferPool,
    concurrency: usize,
    running: Arc<Semaphore>,
    /// Fairness: an address may hold or await at most `concurrency` permits of `running`. The rest queue
    /// here.
    queues: Mutex<HashMap<Client, Weak<Semaphore>>>,
    admitted: Arc<ConcurrencyLimit>,
    /// Verified in place of an unknown user's hash.
    dummy_hash: String,
}

/// The result of verifying a correct password.
#[derive(Clone, PartialEq, Eq)]
pub struct Proven {
    /// The source of the session token. It is the same for every retry of a login.
    pub secret: [u8; 16],
}

impl fmt::Debug for Proven {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proven(…)")
    }
}

impl Passwords {
    /// Starts `concurrency` threads.
    ///
    /// # Errors
    /// Argon2 rejects the parameters, or a thread can't be spawned.
    pub fn new(concurrency: usize) -> anyhow::Result<Self> {
        let concurrency = concurrency.clamp(1, 1024);
        let dummy_hash = hash_password(&Uuid::new_v4().to_string())?;
        let threads = ThreadPoolBuilder::new()
            .num_threads(concurrency)
            .thread_name(|_| "password-hash".to_owned())
            // The caller sees a closed channel, and the thread survives.
            .panic_handler(drop)
            .build()?;
        Ok(Passwords {
            threads,
            courtesy: Arc::default(),
            buffers: BufferPool::default(),
            concurrency,
            running: Arc::new(Semaphore::new(concurrency)),
            queues: Mutex::default(),
            admitted: ConcurrencyLimit::new(concurrency * (1 + WAITING_PER_HASH)),
            dummy_hash,
        })
    }

    /// Hashes a password into a PHC string.
    ///
    /// # Errors
    /// `unavailable`: the queue is full or too slow.
    pub async fn hash(&self, address: Client, password: Password, salt: [u8; 16]) -> Result<String, Problem> {
        let buffers = self.buffers.clone();
        self.run(address, move || stored_form(&prepare_password(&password.0), salt, &buffers)).await
    }

    /// Verifies a password against a PHC string, for the login with this idempotency key. Returns `None` if
    /// it is wrong or `expected` is `None`.
    ///
    /// # Errors
    /// `unavailable`: the queue is full or too slow.
    pub(crate) async fn prove(
        &self,
        address: Client,
        password: Password,
        expected: Option<String>,
        key: &[u8],
    ) -> Result<Option<Proven>, Problem> {
        let known = expected.is_some();
        let expected = expected.unwrap_or_else(|| self.dummy_hash.clone());
        let (buffers, key) = (self.buffers.clone(), key.to_vec());
        let verify = move || {
            let prepared = prepare_password(&password.0);
            // Older accounts have the hash of the password as it was typed.
            let typed = (password.0 != prepared).then_some(password.0);
            for form in [prepared].into_iter().chain(typed) {
                let stretched = Stretched::with_params_of(&expected, &buffers, form.as_bytes())?;
                if stretched.matches(&expected)? && known {
                    return Ok(Some(Proven { secret: stretched.secret(&key) }));
                }
            }
            Ok(None)
        };
        self.run(address, verify).await
    }

    async fn run<T, F>(&self, address: Client, work: F) -> Result<T, Problem>
    where
        T: Send + 'static,
        F: FnOnce() -> Result<T, HashError> + Send + 'static,
    {
        let full = || Problem::unavailable("too many logins in flight; nothing happened");
        let admitted = self.admitted.try_acquire(address).ok_or_else(full)?;
        let permits = async {
            let turn = self.queue_of(address).acquire_owned().await?;
            Ok::<_, AcquireError>([turn, Arc::clone(&self.running).acquire_owned().await?])
        };
        let permits = timeout(WAIT_MAX, permits).await.map_err(|_| full())?.map_err(|_| full())?;
        // The job owns the permits, because cancelling the caller does not free the thread.
        let ((done, result), courtesy) = (oneshot::channel(), Arc::clone(&self.courtesy));
        self.threads.spawn(move || {
            let in_flight = admitted.in_use();
            let _permits: (Permit, [OwnedSemaphorePermit; 2]) = (admitted, permits);
            let began = Instant::now();
            let outcome = work();
            // A stored hash that can't be parsed fails at once, and must not pass for a fast hash.
            let pause = if outcome.is_ok() {
                courtesy.pause_after(began.elapsed(), in_flight)
            } else {
                Duration::ZERO
            };
            done.send(outcome).ok();
            std::thread::sleep(pause);
        });
        match result.await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => {
                tracing::error!(%error, "can't hash a password");
                Err(Problem::internal())
            }
            Err(error) => {
                tracing::error!(%error, "the password hashing task failed");
                Err(Problem::internal())
            }
        }
    }

    fn queue_of(&self, address: Client) -> Arc<Semaphore> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(&address).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Semaphore::new(self.concurrency));
        queues.insert(address, Arc::downgrade(&queue));
        queue
    }
}

/// Hashes a password into a PHC string with a random salt, on this thread.
///
/// # Errors
/// Argon2 rejects the parameters.
pub fn hash_password(password: &str) -> anyhow::Result<String> {
    stored_form(&prepare_password(password), Uuid::new_v4().into_bytes(), &BufferPool::default())
        .map_err(anyhow::Error::msg)
}

fn stored_form(password: &str, salt: [u8; 16], buffers: &BufferPool) -> Result<String, HashError> {
    let argon2 =
        Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::new(MEMORY_KIB, PASSES, LANES, None)?);
    Stretched::new(&argon2, buffers, password.as_bytes(), &salt)?.phc(&argon2, &salt)
}

/// Argon2's working memory, at most one buffer per thread. Reuse avoids page faults and heap fragmentation.
#[derive(Clone, Default)]
struct BufferPool(Arc<Mutex<Vec<Vec<Block>>>>);

impl BufferPool {
    /// Lends a buffer of `blocks` blocks with arbitrary contents.
    fn with<T>(&self, blocks: usize, work: impl FnOnce(&mut [Block]) -> T) -> T {
        let mut buffer = self.0.lock().pop().unwrap_or_default();
        if buffer.len() < blocks {
            buffer.resize(blocks, Block::default());
        }
        let done = work(&mut buffer[..blocks]);
        self.0.lock().push(buffer);
        done
    }
}

/// The Argon2id output. It is as long as the SHA-256 digests derived from it.
struct Stretched([u8; 32]);

impl Stretched {
    fn new(
        argon2: &Argon2<'_>,
        buffers: &BufferPool,
        password: &[u8],
        salt: &[u8],
    ) -> Result<Self, HashError> {
        let mut stretched = [0; 32];
        buffers.with(argon2.params().block_count(), |buffer| {
            argon2.hash_password_into_with_memory(password, salt, &mut stretched, buffer)
        })?;
        Ok(Stretched(stretched))
    }

    /// Uses the parameters and salt of a PHC string.
    fn with_params_of(phc: &str, buffers: &BufferPool, password: &[u8]) -> Result<Self, HashError> {
        let phc = PasswordHash::new(phc)?;
        if phc.algorithm != ALGORITHM {
            return Err(HashError::Algorithm);
        }
        let mut salt = [0; Salt::MAX_LENGTH];
        let salt = phc.salt.ok_or(HashError::PhcStringField)?.decode_b64(&mut salt)?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::try_from(&phc)?);
        Self::new(&argon2, buffers, password, salt)
    }

    /// The stored form: the verifier with its parameters and salt.
    fn phc(&self, argon2: &Argon2<'_>, salt: &[u8]) -> Result<String, HashError> {
        let salt = SaltString::encode_b64(salt)?;
        let stored = PasswordHash {
            algorithm: ALGORITHM,
            version: Some(Version::V0x13.into()),
            params: ParamsString::try_from(argon2.params())?,
            salt: Some(salt.as_salt()),
            hash: Some(self.verifier()?),
        };
        Ok(stored.to_string())
    }

    fn verifier(&self) -> Result<Output, HashError> {
        Output::new(&key_hash(&[b"verifier", &self.0]))
    }

    fn matches(&self, phc: &str) -> Result<bool, HashError> {
        // Outputs are compared in constant time.
        Ok(PasswordHash::new(phc)?.hash == Some(self.verifier()?))
    }

    /// Never stored, and not derivable from anything stored.
    fn secret(&self, key: &[u8]) -> [u8; 16] {
        let digest = key_hash(&[b"token", &self.0, key]);
        let mut secret = [0; 16];
        secret.copy_from_slice(&digest[..16]);
        secret
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join_all, poll_immediate};

    use super::*;

    fn here() -> Client {
        Client::of("here")
    }

    fn password(text: &str) -> Password {
        Password::new(text.to_owned())
    }

    #[tokio::test]
    async fn only_the_correct_password_verifies() {
        let passwords = Passwords::new(1).unwrap();
        let hash = passwords.hash(here(), password("open sesame"), [7; 16]).await.unwrap();
        assert!(hash.starts_with("$argon2id-sha256$v=19$m=7168,t=5,p=1$"), "{hash}");
        assert!(hash.len() <= agora_proto::limits::PASSWORD_HASH_BYTES);
        assert_eq!(
            hash,
            passwords.hash(here(), password("open sesame"), [7; 16]).await.unwrap(),
            "a repeat is the same"
        );
        let prove = async |text: &str, hash: Option<&String>| {
            passwords.prove(here(), password(text), hash.cloned(), b"key").await.unwrap()
        };
        assert!(prove("open sesame", Some(&hash)).await.is_some());
        assert_eq!(prove("open barley", Some(&hash)).await, None);
        assert_eq!(prove("open sesame", None).await, None);
    }

    #[tokio::test]
    async fn the_secret_depends_on_password_salt_and_key_only() {
        let (one, other) = (Passwords::new(1).unwrap(), Passwords::new(1).unwrap());
        let secret = async |at: &Passwords, text: &str, salt, key: &[u8]| {
            let hash = one.hash(here(), password(text), salt).await.unwrap();
            at.prove(here(), password(text), Some(hash), key).await.unwrap().unwrap().secret
        };
        let ours = secret(&one, "open sesame", [7; 16], b"key").await;
        assert_eq!(secret(&other, "open sesame", [7; 16], b"key").await, ours, "a repeat is the same");
        assert_ne!(secret(&one, "open sesame", [7; 16], b"other").await, ours);
        assert_ne!(secret(&one, "open barley", [7; 16], b"key").await, ours);
        assert_ne!(secret(&one, "open sesame", [8; 16], b"key").await, ours, "another user's password");
    }

    #[test]
    fn the_verifier_reveals_neither_the_argon2_output_nor_the_secret() {
        let params = Params::new(8, 1, 1, None).unwrap();
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let buffers = BufferPool::default();
        let stretched = Stretched::new(&argon2, &buffers, b"open sesame", &[7; 16]).unwrap();
        // Reuses the dirty buffer.
        let again = Stretched::new(&argon2, &buffers, b"open sesame", &[7; 16]).unwrap();
        let stored = again.phc(&argon2, &[7; 16]).unwrap();
        let verifier = *stretched.verifier().unwrap().as_bytes().first_chunk::<32>().unwrap();
        assert!(stored.ends_with(&Output::new(&verifier).unwrap().to_string()), "{stored}");
        assert_ne!(verifier, stretched.0);
        // The stored verifier must not work in place of the Argon2 output.
        let guessed = Stretched(verifier);
        assert_ne!(guessed.secret(b"key"), stretched.secret(b"key"));
        assert_ne!(verifier[..16], stretched.secret(b"key"));
    }

    #[tokio::test]
    async fn passwords_are_normalized_and_older_hashes_still_match() {
        let (passwords, typed) = (Passwords::new(1).unwrap(), "cafe\u{301}\u{a0}noir");
        let new = passwords.hash(here(), password(typed), [7; 16]).await.unwrap();
        let old = stored_form(typed, [7; 16], &passwords.buffers).unwrap();
        for (text, hash) in [("café noir", &new), (typed, &new), (typed, &old)] {
            assert!(
                passwords.prove(here(), password(text), Some(hash.clone()), b"").await.unwrap().is_some()
            );
        }
    }

    #[tokio::test]
    async fn a_plain_argon2_hash_is_rejected() {
        let plain =
            "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$c2FsdHNhbHRzYWx0c2FsdHNhbHRzYWx0c2FsdHNhbHQ".to_owned();
        let passwords = Passwords::new(1).unwrap();
        let refused = passwords.prove(here(), password("p"), Some(plain), b"key").await.unwrap_err();
        assert_eq!(refused.code(), "internal_error");
    }

    #[tokio::test]
    async fn a_full_queue_rejects_immediately() {
        let passwords = Passwords::new(1).unwrap();
        let hold = Arc::clone(&passwords.running).acquire_owned().await.unwrap();
        let filled: Vec<_> = std::iter::from_fn(|| passwords.admitted.try_acquire(here())).collect();
        let refused = passwords.hash(here(), password("p"), [0; 16]).await.unwrap_err();
        assert_eq!(refused.code(), "unavailable");
        let mut elsewhere = Box::pin(passwords.hash(Client::of("elsewhere"), password("p"), [0; 16]));
        assert!(poll_immediate(&mut elsewhere).await.is_none(), "other addresses can still queue");
        drop((hold, filled));
        elsewhere.await.unwrap();
        passwords.hash(here(), password("p"), [0; 16]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn queueing_time_is_bounded() {
        let passwords = Passwords::new(1).unwrap();
        let hold = Arc::clone(&passwords.running).acquire_owned().await.unwrap();
        let begun = tokio::time::Instant::now();
        let refused = passwords.hash(here(), password("p"), [0; 16]).await.unwrap_err();
        assert_eq!((refused.code(), begun.elapsed().as_secs()), ("unavailable", WAIT_MAX.as_secs()));
        drop(hold);
        assert_eq!(passwords.running.available_permits(), 1, "a rejected job does not run");
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_fair_between_addresses() {
        // A blocking task keeps the paused clock from advancing, so no wait times out.
        let (_running, ended) = oneshot::channel::<()>();
        tokio::task::spawn_blocking(move || ended.blocking_recv());
        let passwords = Passwords::new(1).unwrap();
        let hold = Arc::clone(&passwords.running).acquire_owned().await.unwrap();
        let order = Mutex::new(Vec::new());
        let hash = async |who| {
            passwords.hash(Client::of(who), password("p"), [0; 16]).await.unwrap();
            order.lock().push(who);
        };
        let all = join_all(["greedy", "greedy", "greedy", "greedy", "other"].map(&hash));
        tokio::join!(all, async { drop(hold) });
        // The first two may finish in either order.
        assert!(order.lock()[..2].contains(&"other"), "{:?}", order.lock());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn hashing_runs_at_the_priority_of_the_process() {
        fn nice() -> i8 {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().parse().unwrap()
        }
        let passwords = Passwords::new(1).unwrap();
        assert_eq!(passwords.run(here(), || Ok(nice())).await.unwrap(), nice());
    }

    #[test]
    fn debug_output_redacts_the_password() {
        assert_eq!(format!("{:?}", password("secret")), "Password(…)");
    }
}
