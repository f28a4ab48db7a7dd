//! The certificate revocation lists (CRLs) in a CA file, where they follow the certificates.

use std::collections::BTreeMap;
use std::path::Path;

use agora_net::PemFiles;
use anyhow::{Context, ensure};
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams};
use time::{Duration, OffsetDateTime};
use x509_cert::crl::{CertificateList, TbsCertList};
use x509_cert::der::Decode;
use x509_cert::{Certificate, TbsCertificate};

use super::files::{issued_to, leaf, marker, public_key, write};

const CRL_TAG: &str = "X509 CRL";
/// Keeps the file well below the 1 MiB that processes read.
const REVOKED_MAX: usize = 10_000;
/// No job refreshes a CRL, so it outlasts its CA.
const VALIDITY: Duration = Duration::days(3650);

/// The sections of a CA file, each with its CRL if it is one.
struct CaFile(Vec<(Pem, Option<TbsCertList>)>);

impl CaFile {
    fn read(ca: &Path) -> anyhow::Result<CaFile> {
        let parse = |section: Pem| {
            let crl = (section.tag() == CRL_TAG).then(|| CertificateList::from_der(section.contents()).ok());
            let crl = crl.map(|crl| crl.context("a CRL is malformed")).transpose()?;
            anyhow::Ok((section, crl.map(|crl| crl.tbs_cert_list)))
        };
        let read = || {
            let text = super::files::read_pem(ca)?;
            let sections = pem::parse_many(&text)?;
            // The parser skips a truncated section, whose revocations would be lost.
            let is_whole = sections.len() == text.matches("-----BEGIN").count().max(1);
            ensure!(is_whole, "it is truncated, or not PEM");
            sections.into_iter().map(parse).collect::<anyhow::Result<_>>()
        };
        read().map(CaFile).with_context(|| format!("can't use {}", ca.display()))
    }

    fn lists(&self, certificate: &TbsCertificate) -> bool {
        let crls = self.0.iter().flat_map(|(_, crl)| crl).filter(|crl| crl.issuer == certificate.issuer);
        let mut revoked = crls.flat_map(|crl| &crl.revoked_certificates).flatten();
        revoked.any(|entry| entry.serial_number == certificate.serial_number)
    }
}

/// Whether the certificate is revoked, even if it has expired since.
pub(super) fn lists_certificate(files: &PemFiles) -> anyhow::Result<bool> {
    let file = CaFile::read(&files.ca)?;
    Ok(leaf(&files.cert)
        .is_some_and(|leaf| file.lists(&leaf) || marker(&files.ca, public_key(&leaf)).exists()))
}

/// Whether this key was revoked here, or by a CRL from another copy of the CA.
pub(super) fn lists_key(ca: &Path, name: &str, key: &KeyPair) -> anyhow::Result<bool> {
    let (file, key) = (CaFile::read(ca)?, key.public_key_raw());
    Ok(marker(ca, key).exists()
        || issued_to(ca, name)?.iter().any(|it| public_key(it) == key && file.lists(it)))
}

/// The issuer of one of these certificates that the CA file still accepts.
pub(super) fn accepting_issuer(ca: &Path, certificates: &[TbsCertificate]) -> anyhow::Result<Option<String>> {
    let file = CaFile::read(ca)?;
    let trusted = file.0.iter().filter_map(|(section, _)| Certificate::from_der(section.contents()).ok());
    let mut issuers = trusted.map(|authority| authority.tbs_certificate.subject);
    let accepting =
        issuers.find(|issuer| certificates.iter().any(|it| it.issuer == *issuer && !file.lists(it)));
    Ok(accepting.map(|issuer| issuer.to_string()))
}

/// Replaces the issuer's CRL by one that also lists these certificates of its own.
pub(super) fn add(
    ca: &Path,
    issuer: &Issuer<'_, KeyPair>,
    certificates: &[TbsCertificate],
) -> anyhow::Result<()> {
    let (mut this_update, mut sections) = (OffsetDateTime::now_utc(), Vec::new());
    let mut revoked: BTreeMap<_, _> =
        certificates.iter().map(|it| (it.serial_number.as_bytes().to_vec(), this_update)).collect();
    let date = |time: x509_cert::time::Time| OffsetDateTime::UNIX_EPOCH + time.to_unix_duration();
    for (section, crl) in CaFile::read(ca)?.0 {
        let Some(own) = crl.filter(|crl| certificates.iter().any(|it| it.issuer == crl.issuer)) else {
            sections.push(section);
            continue;
        };
        // The newest CRL wins, also if this clock is behind.
        this_update = this_update.max(date(own.this_update) + Duration::SECOND);
        let entries = own.revoked_certificates.into_iter().flatten();
        revoked.extend(entries.map(|it| (it.serial_number.as_bytes().to_vec(), date(it.revocation_date))));
    }
    ensure!(revoked.len() <= REVOKED_MAX, "a CA revokes at most {REVOKED_MAX} certificates: rotate it");
    let entry = |(serial, revocation_time): (Vec<u8>, _)| RevokedCertParams {
        serial_number: serial.into(),
        revocation_time,
        reason_code: None,
        invalidity_date: None,
    };
    let crl = CertificateRevocationListParams {
        this_update,
        next_update: this_update + VALIDITY,
        crl_number: this_update.unix_timestamp().unsigned_abs().into(),
        issuing_distribution_point: None,
        revoked_certs: revoked.into_iter().map(entry).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    sections.push(Pem::new(CRL_TAG, crl.signed_by(issuer)?.der().to_vec()));
    write(ca, &pem::encode_many_config(&sections, EncodeConfig::new().set_line_ending(LineEnding::LF)), 0o644)
}
