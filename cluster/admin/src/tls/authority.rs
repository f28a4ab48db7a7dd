//! A private CA. Its key is `ca.key`, next to its certificate.

use std::fs::File;
use std::path::Path;

use agora_net::{CertRole, PemFiles};
use anyhow::{Context, bail, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};
use x509_cert::TbsCertificate;

use super::files::{issued_to, leaf, marker, public_key, read_pem, record, write};
use super::revocation;

/// The validity of a new CA.
pub const CA_DAYS: u16 = 3650;
const CLOCK_SKEW_MAX: Duration = Duration::hours(1);
/// Marks the keys of our own CAs, whose subject is known without parsing their certificate.
const KEY_HEADER: &str = "Agora cluster CA\n";

/// A CA with its key.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Opens the CA with this certificate, or creates it.
    pub fn open_or_create(ca: &Path) -> anyhow::Result<Self> {
        let key_path = ca.with_extension("key");
        if !ca.exists() {
            ensure!(!key_path.exists(), "{} exists, but {} is missing", key_path.display(), ca.display());
            let key = new_key()?;
            write(&key_path, &format!("{KEY_HEADER}{}", key.serialize_pem()), 0o600)?;
            write(ca, &ca_params(&key).self_signed(&key)?.pem(), 0o644)?;
        }
        Self::open(ca)
    }

    /// Opens an existing CA.
    pub fn open(ca: &Path) -> anyhow::Result<Self> {
        let path = ca.with_extension("key");
        let failed = || format!("can't sign with {}", path.display());
        let text = read_pem(&path).with_context(failed)?;
        let pem = text.strip_prefix(KEY_HEADER).context("Agora did not make this CA; use your own tools");
        let key = KeyPair::from_pem(pem.with_context(failed)?).with_context(failed)?;
        Ok(Authority(Issuer::new(ca_params(&key), key)))
    }

    /// Writes a certificate. An existing key is kept, so that a renewal is one atomic rename, unless it was revoked.
    pub fn issue(
        &self,
        files: &PemFiles,
        name: &str,
        role: CertRole,
        hosts: Vec<String>,
        days: u16,
    ) -> anyhow::Result<()> {
        ensure!(files.cert != files.ca, "the name {name:?} is reserved for the CA");
        let mut params = params(name, days);
        let hosts: Vec<_> = hosts.iter().map(|host| host.trim_end_matches('.').to_owned()).collect();
        params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        params.distinguished_name.push(DnType::OrganizationalUnitName, role.as_str());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        // By default it derives from the key, and a renewal would repeat it.
        params.serial_number = Some(rand::random::<u64>().into());
        let _lock = lock(&files.ca);
        // An early release recorded none.
        record(&files.ca, name, &read_pem(&files.cert).unwrap_or_default())?;
        let pem = params.signed_by(&key_of(files, name)?, &self.0)?.pem();
        record(&files.ca, name, &pem)?;
        write(&files.cert, &pem, 0o644)
    }

    /// Revokes all certificates on record for this name, since renewals share their key. Returns how many.
    pub fn revoke(&self, files: &PemFiles, name: &str) -> anyhow::Result<usize> {
        ensure!(files.cert != files.ca, "a CA can't revoke itself: rotate it");
        let (_lock, path) = (lock(&files.ca), files.cert.display());
        ensure!(leaf(&files.cert).is_none_or(|leaf| self.has_issued(&leaf)), "another CA issued {path}");
        record(&files.ca, name, &read_pem(&files.cert).unwrap_or_default())?;
        let (own, foreign): (Vec<_>, Vec<_>) =
            issued_to(&files.ca, name)?.into_iter().partition(|it| self.has_issued(it));
        ensure!(!own.is_empty(), "there is no certificate {path}, and none is on record");
        own.iter().try_for_each(|it| write(&marker(&files.ca, public_key(it)), name, 0o644))?;
        revocation::add(&files.ca, &self.0, &own)?;
        if let Some(other) = revocation::accepting_issuer(&files.ca, &foreign)? {
            bail!(
                "{name} is revoked, but also has a certificate from {other}: drop that CA from {}",
                files.ca.display()
            );
        }
        Ok(own.len())
    }

    pub(super) fn has_issued(&self, leaf: &TbsCertificate) -> bool {
        leaf.issuer != leaf.subject && leaf.issuer.to_string() == format!("CN={}", ca_name(self.0.key()))
    }
}

fn key_of(files: &PemFiles, name: &str) -> anyhow::Result<KeyPair> {
    if files.key.exists() {
        let failed = || format!("can't use the key {}", files.key.display());
        let key = KeyPair::from_pem(&read_pem(&files.key).with_context(failed)?).with_context(failed)?;
        if !revocation::lists_key(&files.ca, name, &key)? {
            return Ok(key);
        }
    }
    let key = new_key()?;
    write(&files.key, &key.serialize_pem(), 0o600).map(|()| key)
}

/// With rcgen's default curve, P-384, a handshake takes several times as much CPU.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn params(name: &str, days: u16) -> CertificateParams {
    let (mut params, now) = (CertificateParams::default(), OffsetDateTime::now_utc());
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (now - CLOCK_SKEW_MAX, now + Duration::days(days.into()));
    params
}

/// The subject differs between CAs, so that a foreign one is reported as unknown, not as a bad signature.
fn ca_name(key: &KeyPair) -> String {
    let id: String = key.public_key_raw().iter().rev().take(6).map(|byte| format!("{byte:02x}")).collect();
    format!("Agora CA {id}")
}

fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = params(&ca_name(key), CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Serializes the commands on a CA, where its file system has locks.
fn lock(ca: &Path) -> Option<File> {
    File::open(ca.with_extension("key")).ok().filter(|key| key.lock().is_ok())
}
