//! The CAs against which the frontends' certificates are verified.

use std::io::{self, Read};
use std::path::Path;

use reqwest::Certificate;

use crate::error::Error;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Those of this PEM file, or else the system's.
pub(super) fn load(file: Option<&Path>) -> Result<Vec<Certificate>, Error> {
    let Some(path) = file else {
        let system = rustls_native_certs::load_native_certs().certs;
        return Ok(system.iter().filter_map(|der| Certificate::from_der(der).ok()).collect());
    };
    read(path).map_err(|why| {
        Error::Configuration(format!("can't use {} as a CA certificate: {why}", path.display()))
    })
}

fn read(path: &Path) -> io::Result<Vec<Certificate>> {
    let mut pem = Vec::new();
    if std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut pem)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    let found = Certificate::from_pem_bundle(pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem));
    found
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or_else(|| io::Error::other("it holds no valid PEM certificate"))
}
