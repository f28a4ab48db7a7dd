//! The files in a CA's directory. `issued/NAME/` has a copy of every certificate, since a CRL needs their serials.
//! `revoked/` marks the revoked keys, since the CRL goes when the CA is rotated.

use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use x509_cert::der::Decode;
use x509_cert::{Certificate, TbsCertificate};

/// The servers accept no more.
const PEM_MEBIBYTES: u64 = 1;

pub(super) fn read_pem(path: &Path) -> std::io::Result<String> {
    agora_runtime::read_text_file(path, PEM_MEBIBYTES)
}

/// The first certificate in a PEM file, if it can be read.
pub(super) fn leaf(path: &Path) -> Option<TbsCertificate> {
    parse_leaf(read_pem(path).ok()?.as_bytes())
}

fn parse_leaf(text: &[u8]) -> Option<TbsCertificate> {
    let section = pem::parse_many(text).ok()?.into_iter().find(|section| section.tag() == "CERTIFICATE")?;
    Some(Certificate::from_der(section.contents()).ok()?.tbs_certificate)
}

fn records(ca: &Path, name: &str) -> PathBuf {
    ca.with_file_name("issued").join(name)
}

pub(super) fn public_key(certificate: &TbsCertificate) -> &[u8] {
    certificate.subject_public_key_info.subject_public_key.raw_bytes()
}

/// The file that exists if this key was revoked.
pub(super) fn marker(ca: &Path, public_key: &[u8]) -> PathBuf {
    let hash = agora_proto::key_hash(&[public_key]).map(|byte| format!("{byte:02x}"));
    ca.with_file_name("revoked").join(hash.concat())
}

/// Keeps a copy of a certificate. Ignores any other text.
pub(super) fn record(ca: &Path, name: &str, text: &str) -> anyhow::Result<()> {
    let Some(leaf) = parse_leaf(text.as_bytes()) else { return Ok(()) };
    let path = records(ca, name).join(format!("{}.pem", leaf.serial_number).replace(':', ""));
    // The file that it came from may also hold a key.
    if path.exists() { Ok(()) } else { write(&path, text, 0o600) }
}

/// The certificates on record for a name.
pub(super) fn issued_to(ca: &Path, name: &str) -> anyhow::Result<Vec<TbsCertificate>> {
    let (directory, mut issued) = (records(ca, name), Vec::new());
    let entries = match directory.read_dir() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(issued),
        entries => entries.with_context(|| format!("can't read {}", directory.display()))?,
    };
    for entry in entries {
        let entry = entry?;
        // Hidden files are unfinished writes.
        if !entry.file_name().to_string_lossy().starts_with('.') {
            let path = entry.path();
            issued.push(
                leaf(&path)
                    .with_context(|| format!("can't read a PEM certificate from {}", path.display()))?,
            );
        }
    }
    Ok(issued)
}

/// Replaces a file atomically and durably.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let write = || {
        let directory = std::path::absolute(path)?.with_file_name("");
        fs::create_dir_all(&directory)?;
        let mut file = tempfile::NamedTempFile::new_in(&directory)?;
        // Despite the umask: processes of other users must still read a renewed certificate or a new CRL.
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(directory)?.sync_all()
    };
    write().with_context(|| format!("can't write {}", path.display()))
}
