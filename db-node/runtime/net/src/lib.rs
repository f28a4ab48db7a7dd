//! How the processes of a cluster reach each other: host names, dialing, listening, TLS, who may call, and faults on purpose.
//!
//! It knows neither the cluster file nor the application protocols. It is separate from `agora-runtime` so
//! that a library can dial without imposing that crate's allocator.

mod accept;
mod caller;
mod certificate;
mod credentials;
mod dial;
pub mod faults;
pub mod grpc;
mod guard;
mod hedge;
mod host_port;
mod inspect;
mod listeners;
mod pacing;
mod requirements;
mod resolve;
mod revocable;
mod secret;
mod trust;
mod verifier;

use tokio::io::{AsyncRead, AsyncWrite};

pub use accept::{Accepted, Acceptor};
pub use caller::Caller;
pub use certificate::CertRole;
pub use credentials::{Credentials, PemFiles, TlsError};
pub use dial::{Channel, Dialer, is_tls_refusal};
pub use guard::{Guard, Proof};
pub use hedge::{HANDSHAKE_TIMEOUT, hedged};
pub use host_port::{AddressError, HostPort};
pub use requirements::{Usage, Validity};
pub use secret::{OtherUser, Secret};

/// A connection, with or without TLS.
pub type Stream = Box<dyn Io>;

/// The traits of a [`Stream`].
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// rustls reads 4 KiB at a time, which would take several system calls for one batch.
const READ_BUFFER_BYTES: usize = 64 << 10;
