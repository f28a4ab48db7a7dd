//! The secret by which the processes of a cluster without TLS know each other: a file that only their user can read.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderValue;
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use subtle::ConstantTimeEq;

use crate::listeners;

const CHARS: RangeInclusive<usize> = 16..=256;
/// The file decides, so that all processes agree again after it was replaced.
const REREAD_AFTER: Duration = Duration::from_secs(1);

/// A cluster's secret. `Debug` shows only its path.
#[derive(Clone)]
pub struct Secret {
    path: Arc<Path>,
    known: Arc<Mutex<Known>>,
}

/// The payload of the [`io::Error`] that refuses a server.
#[derive(Debug, thiserror::Error)]
#[error("another user (uid {user}) listens at {address}, and must not get the cluster's secret")]
pub struct OtherUser {
    user: u32,
    address: SocketAddr,
}

struct Known {
    /// `None` until the file has been seen.
    text: Option<String>,
    /// This process's user, and the file's owner.
    readers: [u32; 2],
    read_at: Instant,
    changes: u64,
}

impl Secret {
    /// Its file in the data directory.
    pub const FILE: &str = "secret";

    /// The secret in this data directory, which a server may create later.
    ///
    /// # Errors
    /// The file is there, but can't be used.
    pub fn open(data: &Path) -> io::Result<Secret> {
        let path: PathBuf = std::path::absolute(data.join(Secret::FILE))?;
        let readers = [nix::unistd::geteuid().as_raw(); 2];
        let mut known = Known { text: None, readers, read_at: Instant::now(), changes: 0 };
        match known.reread(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            read => read.map_err(|error| failed("use", &path, &error))?,
        }
        Ok(Secret { path: path.into(), known: Arc::new(known.into()) })
    }

    /// Writes the file, unless it exists. Of several processes that try at once, one succeeds and all read its file.
    ///
    /// # Errors
    /// The data directory can't be written.
    pub fn create(&self) -> io::Result<()> {
        if !self.path.exists() {
            // The thread's generator is a CSPRNG, seeded by the operating system.
            let random = || format!("{:032x}", rand::random::<u128>());
            let text = self.known.lock().text.clone().unwrap_or_else(random);
            write_new(&self.path, &text).map_err(|error| failed("create", &self.path, &error))?;
        }
        self.known.lock().reread(&self.path).map_err(|error| failed("use", &self.path, &error))
    }

    /// The header `Authorization`, and how often it has changed.
    pub(crate) fn authorization(&self) -> (Option<HeaderValue>, u64) {
        let mut known = self.known.lock();
        if known.text.is_none() || known.read_at.elapsed() >= REREAD_AFTER {
            // The last secret stays in use while the file is missing or flawed.
            drop(known.reread(&self.path));
        }
        let mut value =
            known.text.as_ref().and_then(|text| HeaderValue::try_from(format!("Bearer {text}")).ok());
        value.iter_mut().for_each(|value| value.set_sensitive(true));
        (value, known.changes)
    }

    /// Whether this `Authorization` holds the secret. The caller may lack it because the file was deleted, and a backup
    /// must still be possible then, so a refusal puts the file back.
    pub(crate) fn admits(&self, authorization: Option<&HeaderValue>) -> bool {
        let presented = authorization.and_then(presented).unwrap_or_default();
        let matches =
            || self.known.lock().text.as_ref().is_some_and(|own| own.as_bytes().ct_eq(&presented).into());
        matches() || self.create().is_ok() && matches()
    }

    /// Any user may listen on the port of a stopped process. Only one who can read the secret anyway may be called.
    pub(crate) fn check_server(&self, address: SocketAddr) -> io::Result<()> {
        // The file may have appeared since.
        self.authorization();
        let user = listeners::user_at(address)?;
        if user == 0 || self.known.lock().readers.contains(&user) {
            return Ok(());
        }
        Err(io::Error::new(ErrorKind::PermissionDenied, OtherUser { user, address }))
    }
}

impl Known {
    fn reread(&mut self, path: &Path) -> io::Result<()> {
        self.read_at = Instant::now();
        let (text, owner) = read(path)?;
        self.changes += u64::from(Some(&text) != self.text.as_ref());
        (self.text, self.readers[1]) = (Some(text), owner);
        Ok(())
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Secret").field(&self.path).finish()
    }
}

/// A bearer token, or the password of HTTP Basic, which is all that some SOAP libraries can send.
fn presented(authorization: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, text) = authorization.to_str().ok()?.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(text.trim().into()),
        "basic" => {
            BASE64_STANDARD.decode(text.trim()).ok()?.splitn(2, |byte| *byte == b':').nth(1).map(Vec::from)
        }
        _ => None,
    }
}

/// The text and its owner.
fn read(path: &Path) -> io::Result<(String, u32)> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.mode() & 0o077 != 0 {
        return Err(io::Error::other(
            "other users may read it; stop the cluster and delete it, to get a new one",
        ));
    }
    let text = io::read_to_string(file.take(2 * *CHARS.end() as u64))?.trim().to_owned();
    if !CHARS.contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        let (min, max) = CHARS.into_inner();
        let why =
            format!("it must hold {min} to {max} ASCII characters and no space; delete it, to get a new one");
        return Err(io::Error::other(why));
    }
    Ok((text, metadata.uid()))
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    // It has mode 0600, and gets its name only once it is complete.
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Err(lost) if lost.error.kind() != ErrorKind::AlreadyExists => Err(lost.error),
        _ => Ok(()),
    }
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("can't {verb} the cluster's secret {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use rand::prelude::*;

    use super::*;
    use crate::{CertRole, Dialer, Proof};

    fn server(data: &Path) -> Secret {
        let secret = Secret::open(data).unwrap();
        secret.create().unwrap();
        secret
    }

    #[test]
    fn servers_that_start_together_share_one_private_file_with_an_operator_who_came_first() {
        let home = tempfile::tempdir().unwrap();
        let data = &home.path().join("data");
        let operator = Secret::open(data).unwrap();
        assert!(operator.authorization().0.is_none() && !data.exists());
        let servers: Vec<_> = std::thread::scope(|scope| {
            [(); 8].map(|()| scope.spawn(|| server(data))).map(|thread| thread.join().unwrap()).into()
        });
        assert!(servers.iter().all(|server| server.admits(operator.authorization().0.as_ref())));
        assert_eq!(fs::read_dir(data).unwrap().count(), 1);
        assert_eq!(fs::metadata(&operator.path).unwrap().mode() & 0o777, 0o600);
        assert!(!format!("{operator:?}").contains(&read(&operator.path).unwrap().0));
    }

    #[test]
    fn a_server_puts_a_deleted_file_back_and_adopts_a_replaced_one() {
        let data = tempfile::tempdir().unwrap();
        let first = server(data.path());
        let former = first.authorization().0;
        fs::remove_dir_all(data.path()).unwrap();
        assert!(!first.admits(None));
        assert_eq!(Secret::open(data.path()).unwrap().authorization().0, former);
        fs::remove_file(&first.path).unwrap();
        assert!(first.admits(server(data.path()).authorization().0.as_ref()));
        assert!(!first.admits(former.as_ref()));
    }

    #[test]
    fn an_exposed_or_short_file_is_refused_and_a_typed_one_is_taken() {
        let data = tempfile::tempdir().unwrap();
        let path = server(data.path()).path;
        let open = |text: &str, mode| {
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            Secret::open(data.path())
                .map(|secret| secret.authorization().0.unwrap())
                .map_err(|it| it.to_string())
        };
        assert_eq!(open("0123456789abcdef\r\n", 0o600).unwrap(), "Bearer 0123456789abcdef");
        assert!(open("0123456789abcdef", 0o644).unwrap_err().contains("other users"));
        for flawed in ["", "short", "0123456789 abcdef", &"x".repeat(9999)] {
            assert!(open(flawed, 0o600).unwrap_err().contains("16 to 256"));
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_to_a_listener_of_another_user() {
        let data = tempfile::tempdir().unwrap();
        let secret = server(data.path());
        // Otherwise the next read would set the owner back.
        fs::remove_file(&secret.path).unwrap();
        let dialer = Dialer::new(&Proof::Secret(secret.clone()), CertRole::Product);
        for (is_grpc, is_owner) in [(false, false), (false, true), (true, false), (true, true)] {
            let (listener, user) = listeners::tests::listen("127.0.0.1", 0).unwrap();
            secret.known.lock().readers = [user + 1, user + u32::from(!is_owner)];
            let url = format!("http://{}", listener.local_addr().unwrap());
            let first_bytes = tokio::task::spawn_blocking(move || listener.accept()?.0.read(&mut [0; 64]));
            let outcome = if is_grpc {
                format!("{:?}", dialer.connect(url.try_into().unwrap()).await.map(std::mem::forget))
            } else {
                format!("{:?}", dialer.http().build().unwrap().get(url).send().await)
            };
            assert_eq!(outcome.contains("OtherUser"), !is_owner, "{outcome}");
            assert_eq!(first_bytes.await.unwrap().unwrap() > 0, is_owner, "{outcome}");
        }
    }

    #[test]
    fn only_the_whole_secret_is_admitted() {
        let (data, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(1));
        let secret = server(data.path());
        let text = read(&secret.path).unwrap().0;
        let admits = |header: String| secret.admits(HeaderValue::try_from(header).ok().as_ref());
        for _ in 0..500 {
            let user: String = (0..rng.random_range(0..9)).map(|_| rng.random_range('a'..='z')).collect();
            let basic =
                |password: &str| format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
            assert!(admits(basic(&text)) && admits(format!("bearer  {text}")));
            let (cut, longer) =
                (&text[..rng.random_range(0..text.len())], format!("{text}{}", rng.random::<u8>()));
            for wrong in [cut, &longer] {
                assert!(
                    !admits(basic(wrong))
                        && !admits(format!("Bearer {wrong}"))
                        && !admits(format!("Basic {wrong}"))
                );
            }
            assert!(!admits(format!("{user} {text}")) && !admits(text.clone()));
        }
    }
}
