//! A private CA and the certificates that it issues. The CA's key is `ca.key`, next to its certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use agora_net::{CertRole, Credentials, HostPort, PemFiles, Validity};
use agora_process::{ClusterFile, ClusterFileError, Tls};
use anyhow::{Context, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

/// The default validity of a certificate.
pub const DEFAULT_DAYS: u16 = 365;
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

    fn open(ca: &Path) -> anyhow::Result<Self> {
        let path = ca.with_extension("key");
        let failed = || format!("can't sign with {}", path.display());
        let text = fs::read_to_string(&path).with_context(failed)?;
        let pem = text.strip_prefix(KEY_HEADER).context("Agora did not make this CA; use your own tools");
        let key = KeyPair::from_pem(pem.with_context(failed)?).with_context(failed)?;
        Ok(Authority(Issuer::new(ca_params(&key), key)))
    }

    /// Writes a certificate. An existing key is kept, so that a renewal is one atomic rename.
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
        if !files.key.exists() {
            write(&files.key, &new_key()?.serialize_pem(), 0o600)?;
        }
        let failed = || format!("can't use the key {}", files.key.display());
        let key =
            KeyPair::from_pem(&fs::read_to_string(&files.key).with_context(failed)?).with_context(failed)?;
        write(&files.cert, &params.signed_by(&key, &self.0)?.pem(), 0o644)
    }
}

/// Issues a cluster's certificates. Existing ones are renewed with their hosts, since nodes may have been
/// added or moved.
pub fn issue_all(file: &ClusterFile, directory: &Path) -> anyhow::Result<Tls> {
    let tls = Tls::in_directory(directory);
    let authority = Authority::open_or_create(&tls.ca)?;
    let mut wanted = BTreeMap::from([(Tls::ADMIN.to_owned(), (CertRole::Admin, BTreeSet::new()))]);
    for (role, name, address) in file.host_ports() {
        wanted.insert(name.to_owned(), (role.into(), BTreeSet::from_iter(hosts_of(&address))));
    }
    for entry in directory.read_dir()? {
        if let Some(name) = entry?.file_name().to_string_lossy().strip_suffix(".pem")
            && let Ok(existing) = Credentials::load(tls.files(name))
            && let Some(role) = existing.role()
        {
            let (_, hosts) = wanted.entry(name.to_owned()).or_insert((role, BTreeSet::new()));
            hosts.extend(existing.hosts());
        }
    }
    for (name, (role, hosts)) in wanted {
        authority.issue(&tls.files(&name), &name, role, Vec::from_iter(hosts), DEFAULT_DAYS)?;
    }
    Ok(tls)
}

/// The names under which clients reach this address.
pub(crate) fn hosts_of(address: &HostPort) -> Vec<String> {
    let aliases = ["localhost", "127.0.0.1"].into_iter().filter(|_| address.is_loopback());
    aliases.map(String::from).filter(|alias| *alias != address.host()).chain([address.host()]).collect()
}

/// Makes sure that a new or moved node has a certificate for its address, if TLS is on. A move may
/// still fail, so the previous address stays valid.
pub fn provide(file: &ClusterFile, name: &str, previous: Option<&HostPort>) -> Result<(), ClusterFileError> {
    let process = file.host_ports().find(|(_, other, _)| *other == name);
    let (Some(tls), Some((role, _, address))) = (&file.tls, process) else { return Ok(()) };
    let (files, host) = (tls.files(name), address.host());
    if Credentials::load(files.clone()).is_ok_and(|own| own.is_valid_for(&host)) {
        return Ok(());
    }
    let issued = Authority::open(&files.ca).and_then(|authority| {
        ensure!(files.cert != tls.cert, "other processes use the same path");
        let hosts = [&address].into_iter().chain(previous).flat_map(hosts_of);
        authority.issue(&files, name, role.into(), hosts.collect(), DEFAULT_DAYS)
    });
    let path = files.cert.display();
    issued.map_err(|why| {
        ClusterFileError::Invalid(format!("{name} needs a certificate for {host} in {path}: {why:#}"))
    })
}

/// Validates the certificate files of a process, or of the admin, as startup would.
pub fn on_disk(file: &ClusterFile, name: &str) -> Vec<Validity> {
    let validate = |(files, usage): (PemFiles, _)| {
        let path = files.cert.display().to_string();
        match Credentials::load_for(files, usage).map(|credentials| credentials.validity()) {
            Ok(Validity::Invalid(why)) => Validity::Invalid(format!("can't use {path} for TLS: {why}")),
            Ok(validity) => validity,
            Err(error) => Validity::Invalid(error.to_string()),
        }
    };
    file.certificates(name).into_iter().map(validate).collect()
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
fn ca_params(key: &KeyPair) -> CertificateParams {
    let id: String = key.public_key_raw().iter().rev().take(6).map(|byte| format!("{byte:02x}")).collect();
    let mut params = params(&format!("Agora CA {id}"), CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn write(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let write = || {
        let directory = std::path::absolute(path)?.with_file_name("");
        fs::create_dir_all(&directory)?;
        let mut file =
            tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path).map(drop).map_err(std::io::Error::from)
    };
    write().with_context(|| format!("can't write {}", path.display()))
}
