//! Passwords: hashed with argon2id, away from the async workers, a few at a time and with a bounded queue.
//!
//! A run costs 7 MiB and some 15 ms on purpose, and there is one for each new account and each login.
//! Whoever finds the queue full is told to come back at once: that is better than to make
//! everybody wait. An unknown user costs a run too, so that the time an answer takes tells nobody whether there is such a user.
//! Addresses take turns, so that whoever sends many passwords does not make others wait for all of them.
//!
//! What a run gives is kept on no disk: SHA-256 makes of it, under one name, the verifier
//! that is kept, and under another, with the key of a login, the secret behind that login's token. Neither tells anything of the
//! other, as long as SHA-256 can't be inverted: whoever reads the verifier on a disk and knows the key still has to guess the
//! password, at a run for each guess.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use agora_proto::credential::prepare_password;
use agora_proto::key_hash;
use argon2::password_hash::{
    Error as HashError, Ident, Output, ParamsString, PasswordHash, Salt, SaltString,
};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use parking_lot::Mutex;
use rayon::{ThreadPool, ThreadPoolBuilder};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;
use uuid::Uuid;

use crate::problem::Problem;
use crate::server::places::{Place, Places};
use crate::server::rates::Client;

/// 7 MiB, five passes, one lane. The OWASP cheat sheet has it among five settings that protect equally well, and it takes half as long as
/// the one with 19 MiB and two passes: more of it is in a processor's cache.
const MEMORY_KIB: u32 = 7 * 1024;
const PASSES: u32 = 5;
const LANES: u32 = 1;
/// The function's name in a PHC string: what is kept is not argon2id's own output, and must not be taken for it.
const FUNCTION: Ident<'static> = Ident::new_unwrap("argon2id-sha256");
/// How many may wait for each that is being hashed.
const WAITING_PER_HASH: usize = 64;
/// Whoever has waited for so long is told to come back. Callers who get no answer within some five seconds go elsewhere, and what is
/// done for them then is in vain: a busy machine would hash for ever, and nobody would log in.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// A password as its owner typed it. Never shown.
#[derive(Clone)]
pub struct Password(String);

impl Password {
    /// This text.
    pub fn new(text: String) -> Self {
        Password(text)
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

/// Hashes passwords, so many at a time.
pub struct Passwords {
    argon2: Argon2<'static>,
    /// At normal priority: a lower one starves logins on a busy host. Their number bounds their CPU share.
    threads: ThreadPool,
    rooms: Rooms,
    at_a_time: usize,
    running: Arc<Semaphore>,
    /// Of each address no more wait for a core than could run; the others wait here.
    turns: Mutex<HashMap<Client, Weak<Semaphore>>>,
    admitted: Arc<Places>,
    /// What an unknown user's password is compared with.
    nobody: String,
}

/// What somebody gets whose password is the right one.
#[derive(Clone, PartialEq, Eq)]
pub struct Proven {
    /// What the new session's token is made of, the same for every repeat of the login.
    pub secret: [u8; 16],
}

impl fmt::Debug for Proven {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proven(…)")
    }
}

impl Passwords {
    /// So many at a time, and a bounded number waiting.
    ///
    /// # Errors
    /// The parameters are none that argon2 takes, or the system gives no threads.
    pub fn new(at_a_time: usize) -> anyhow::Result<Self> {
        let params = Params::new(MEMORY_KIB, PASSES, LANES, None).map_err(anyhow::Error::msg)?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let at_a_time = at_a_time.clamp(1, 1024);
        let rooms = Rooms::default();
        let (password, salt) = (Uuid::new_v4(), Uuid::new_v4().into_bytes());
        let nobody = Stretched::new(&argon2, &rooms, password.as_bytes(), &salt)
            .and_then(|stretched| stretched.phc(&argon2, &salt))
            .map_err(anyhow::Error::msg)?;
        let threads = ThreadPoolBuilder::new()
            .num_threads(at_a_time)
            .thread_name(|_| "password-hash".to_owned())
            // Who waits is told; the thread lives on.
            .panic_handler(drop)
            .build()?;
        Ok(Passwords {
            argon2,
            threads,
            rooms,
            at_a_time,
            running: Arc::new(Semaphore::new(at_a_time)),
            turns: Mutex::default(),
            admitted: Places::new(at_a_time * (1 + WAITING_PER_HASH)),
            nobody,
        })
    }

    /// The PHC string of a password, for whoever is at this address.
    ///
    /// # Errors
    /// `unavailable`: too many wait already.
    pub async fn hash(&self, address: Client, password: Password, salt: [u8; 16]) -> Result<String, Problem> {
        let (argon2, rooms) = (self.argon2.clone(), self.rooms.clone());
        let hash = move || {
            Stretched::new(&argon2, &rooms, prepare_password(&password.0).as_bytes(), &salt)?
                .phc(&argon2, &salt)
        };
        self.run(address, hash).await
    }

    /// What is behind the PHC string, for the login with this idempotency key, if this is its password. Without a PHC string, it never is.
    ///
    /// # Errors
    /// `unavailable`: too many wait already.
    pub async fn prove(
        &self,
        address: Client,
        password: Password,
        expected: Option<String>,
        key: &[u8],
    ) -> Result<Option<Proven>, Problem> {
        let known = expected.is_some();
        let expected = expected.unwrap_or_else(|| self.nobody.clone());
        let (rooms, key) = (self.rooms.clone(), key.to_vec());
        let verify = move || {
            let prepared = prepare_password(&password.0);
            // Older accounts have the hash of the password as it was typed.
            let typed = (password.0 != prepared).then_some(password.0);
            for form in [prepared].into_iter().chain(typed) {
                let stretched = Stretched::as_in(&expected, &rooms, form.as_bytes())?;
                if stretched.is_behind(&expected)? && known {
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
        let admitted = self.admitted.take(address).ok_or_else(full)?;
        let permits = async {
            let turn = self.turns_of(address).acquire_owned().await?;
            Ok::<_, AcquireError>([turn, Arc::clone(&self.running).acquire_owned().await?])
        };
        let permits = timeout(WAIT_MAX, permits).await.map_err(|_| full())?.map_err(|_| full())?;
        // The permits go with the work: a caller who leaves does not free a core.
        let (done, result) = oneshot::channel();
        self.threads.spawn(move || {
            let _permits: (Place, [OwnedSemaphorePermit; 2]) = (admitted, permits);
            done.send(work()).ok();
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

    fn turns_of(&self, address: Client) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        if let Some(its) = turns.get(&address).and_then(Weak::upgrade) {
            return its;
        }
        turns.retain(|_, its| its.strong_count() > 0);
        let its = Arc::new(Semaphore::new(self.at_a_time));
        turns.insert(address, Arc::downgrade(&its));
        its
    }
}

/// The memory of runs, kept from one to the next: what is got from the system page by page, and given back, takes time, and breaks
/// up the memory of all others. There are no more than there are runs at a time.
#[derive(Clone, Default)]
struct Rooms(Arc<Mutex<Vec<Vec<Block>>>>);

impl Rooms {
    /// Does something in a room of at least so many blocks, whatever they hold.
    fn with<T>(&self, blocks: usize, work: impl FnOnce(&mut [Block]) -> T) -> T {
        let mut room = self.0.lock().pop().unwrap_or_default();
        if room.len() < blocks {
            room.resize(blocks, Block::default());
        }
        let done = work(&mut room[..blocks]);
        self.0.lock().push(room);
        done
    }
}

/// What argon2id makes of a password. It has as many bytes as the hash that goes over it, so no part of it is more secret than
/// another.
struct Stretched([u8; 32]);

impl Stretched {
    fn new(argon2: &Argon2<'_>, rooms: &Rooms, password: &[u8], salt: &[u8]) -> Result<Self, HashError> {
        let mut stretched = [0; 32];
        rooms.with(argon2.params().block_count(), |room| {
            argon2.hash_password_into_with_memory(password, salt, &mut stretched, room)
        })?;
        Ok(Stretched(stretched))
    }

    /// With the parameters and the salt of this PHC string.
    fn as_in(phc: &str, rooms: &Rooms, password: &[u8]) -> Result<Self, HashError> {
        let phc = PasswordHash::new(phc)?;
        if phc.algorithm != FUNCTION {
            return Err(HashError::Algorithm);
        }
        let mut salt = [0; Salt::MAX_LENGTH];
        let salt = phc.salt.ok_or(HashError::PhcStringField)?.decode_b64(&mut salt)?;
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::try_from(&phc)?);
        Self::new(&argon2, rooms, password, salt)
    }

    /// The string that is kept, with what it was made with.
    fn phc(&self, argon2: &Argon2<'_>, salt: &[u8]) -> Result<String, HashError> {
        let salt = SaltString::encode_b64(salt)?;
        let kept = PasswordHash {
            algorithm: FUNCTION,
            version: Some(Version::V0x13.into()),
            params: ParamsString::try_from(argon2.params())?,
            salt: Some(salt.as_salt()),
            hash: Some(self.verifier()?),
        };
        Ok(kept.to_string())
    }

    /// What is kept of it.
    fn verifier(&self) -> Result<Output, HashError> {
        Output::new(&key_hash(&[b"verifier", &self.0]))
    }

    /// How long this takes tells nothing of how much of it is right.
    fn is_behind(&self, phc: &str) -> Result<bool, HashError> {
        // Outputs are compared in constant time.
        Ok(PasswordHash::new(phc)?.hash == Some(self.verifier()?))
    }

    /// What is never kept, nor anything that it could be computed from.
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
    async fn a_password_is_known_again_and_another_is_not() {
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
    async fn a_secret_is_that_of_password_and_key_at_any_frontend() {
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
    fn neither_what_argon2_gives_nor_a_secret_is_in_what_is_kept_or_follows_from_it() {
        let params = Params::new(8, 1, 1, None).unwrap();
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let rooms = Rooms::default();
        let stretched = Stretched::new(&argon2, &rooms, b"open sesame", &[7; 16]).unwrap();
        // Whatever the run before has left there.
        let again = Stretched::new(&argon2, &rooms, b"open sesame", &[7; 16]).unwrap();
        let kept = again.phc(&argon2, &[7; 16]).unwrap();
        let verifier = *stretched.verifier().unwrap().as_bytes().first_chunk::<32>().unwrap();
        assert!(kept.ends_with(&Output::new(&verifier).unwrap().to_string()), "{kept}");
        assert_ne!(verifier, stretched.0);
        // All that whoever reads a disk and guesses the key can put in the place of what argon2 gave.
        let guessed = Stretched(verifier);
        assert_ne!(guessed.secret(b"key"), stretched.secret(b"key"));
        assert_ne!(verifier[..16], stretched.secret(b"key"));
    }

    #[tokio::test]
    async fn passwords_are_normalized_and_older_hashes_still_match() {
        let (passwords, typed) = (Passwords::new(1).unwrap(), "cafe\u{301}\u{a0}noir");
        let new = passwords.hash(here(), password(typed), [7; 16]).await.unwrap();
        let old = Stretched::new(&passwords.argon2, &passwords.rooms, typed.as_bytes(), &[7; 16]).unwrap();
        let old = old.phc(&passwords.argon2, &[7; 16]).unwrap();
        for (text, hash) in [("café noir", &new), (typed, &new), (typed, &old)] {
            assert!(
                passwords.prove(here(), password(text), Some(hash.clone()), b"").await.unwrap().is_some()
            );
        }
    }

    #[tokio::test]
    async fn a_plain_argon2_string_is_none_of_ours() {
        let plain =
            "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$c2FsdHNhbHRzYWx0c2FsdHNhbHRzYWx0c2FsdHNhbHQ".to_owned();
        let passwords = Passwords::new(1).unwrap();
        let refused = passwords.prove(here(), password("p"), Some(plain), b"key").await.unwrap_err();
        assert_eq!(refused.code(), "internal_error");
    }

    #[tokio::test]
    async fn who_finds_the_queue_full_is_sent_away_at_once() {
        let passwords = Passwords::new(1).unwrap();
        let hold = Arc::clone(&passwords.running).acquire_owned().await.unwrap();
        let filled: Vec<_> = std::iter::from_fn(|| passwords.admitted.take(here())).collect();
        let refused = passwords.hash(here(), password("p"), [0; 16]).await.unwrap_err();
        assert_eq!(refused.code(), "unavailable");
        let mut elsewhere = Box::pin(passwords.hash(Client::of("elsewhere"), password("p"), [0; 16]));
        assert!(poll_immediate(&mut elsewhere).await.is_none(), "others have places left, and wait");
        drop((hold, filled));
        elsewhere.await.unwrap();
        passwords.hash(here(), password("p"), [0; 16]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_long() {
        let passwords = Passwords::new(1).unwrap();
        let hold = Arc::clone(&passwords.running).acquire_owned().await.unwrap();
        let begun = tokio::time::Instant::now();
        let refused = passwords.hash(here(), password("p"), [0; 16]).await.unwrap_err();
        assert_eq!((refused.code(), begun.elapsed().as_secs()), ("unavailable", WAIT_MAX.as_secs()));
        drop(hold);
        assert_eq!(passwords.running.available_permits(), 1, "nothing is done for whoever was sent away");
    }

    #[tokio::test]
    async fn whoever_sends_many_does_not_make_others_wait_for_all_of_them() {
        let passwords = Passwords::new(1).unwrap();
        let hold = Arc::clone(&passwords.running).acquire_owned().await.unwrap();
        let order = Mutex::new(Vec::new());
        let hash = async |who| {
            // On a busy machine the last ones may be told to come back.
            if passwords.hash(Client::of(who), password("p"), [0; 16]).await.is_ok() {
                order.lock().push(who);
            }
        };
        let all = join_all(["greedy", "greedy", "greedy", "greedy", "other"].map(&hash));
        tokio::join!(all, async { drop(hold) });
        // The first two may be noted in any order.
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
    fn a_password_does_not_show_itself() {
        assert_eq!(format!("{:?}", password("secret")), "Password(…)");
    }
}
