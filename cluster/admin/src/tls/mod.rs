//! A cluster's certificates: which ones it needs, and their renewal and revocation by a private CA.

mod authority;
mod files;
mod revocation;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use agora_net::{CertRole, Credentials, HostPort, PemFiles, Validity};
use agora_runtime::{ClusterConfig, ClusterFileError, Tls};
use anyhow::{Context, ensure};

pub use authority::{Authority, CA_DAYS};

/// The default validity of a certificate.
pub const DEFAULT_DAYS: u16 = 365;

/// Issues a cluster's certificates. Existing ones are renewed with their hosts, since nodes may have been
/// added or moved.
pub fn issue_all(config: &ClusterConfig, directory: &Path) -> anyhow::Result<Tls> {
    let tls = Tls::in_directory(directory);
    let authority = Authority::open_or_create(&tls.ca)?;
    let mut wanted = BTreeMap::from([(Tls::ADMIN.to_owned(), (CertRole::Admin, BTreeSet::new()))]);
    for (role, name, address) in config.processes() {
        wanted.insert(name.to_owned(), (role.into(), BTreeSet::from_iter(hosts_of(address))));
    }
    for name in names_in(directory)? {
        if let Ok(Some((role, known))) = renewable(&authority, &tls.files(&name)) {
            wanted.entry(name).or_insert((role, BTreeSet::new())).1.extend(known);
        }
    }
    for (name, (role, hosts)) in wanted {
        authority.issue(&tls.files(&name), &name, role, Vec::from_iter(hosts), DEFAULT_DAYS)?;
    }
    Ok(tls)
}

/// Renews the certificates in a CA's directory with their keys, roles and hosts, except revoked ones. Returns the
/// outcome for each name.
pub fn renew_all(directory: &Path, days: u16) -> anyhow::Result<Vec<(String, anyhow::Result<()>)>> {
    let tls = Tls::in_directory(directory);
    let authority = Authority::open(&tls.ca)?;
    let renew = |name: String| {
        let files = tls.files(&name);
        let found = renewable(&authority, &files).transpose()?;
        let renewed = found.and_then(|(role, hosts)| authority.issue(&files, &name, role, hosts, days));
        Some((name, renewed))
    };
    Ok(names_in(directory)?.into_iter().filter_map(renew).collect())
}

fn names_in(directory: &Path) -> anyhow::Result<BTreeSet<String>> {
    let entries = directory.read_dir().with_context(|| format!("can't read {}", directory.display()))?;
    Ok(entries
        .filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(".pem")?.to_owned()))
        .collect())
}

/// The role and hosts of a certificate. `None` if it is revoked, or some other PEM file.
fn renewable(authority: &Authority, files: &PemFiles) -> anyhow::Result<Option<(CertRole, Vec<String>)>> {
    if files.cert == files.ca || revocation::lists_certificate(files)? {
        return Ok(None);
    }
    match Credentials::load(files.clone()) {
        Ok(existing) => Ok(existing.role().map(|role| (role, existing.hosts()))),
        Err(error) => {
            let is_ours =
                files::leaf(&files.cert).map_or(files.key.exists(), |leaf| authority.has_issued(&leaf));
            if is_ours { Err(error.into()) } else { Ok(None) }
        }
    }
}

/// The names under which clients reach this address.
pub(crate) fn hosts_of(address: &HostPort) -> Vec<String> {
    let aliases = ["localhost", "127.0.0.1"].into_iter().filter(|_| address.is_loopback());
    aliases.map(String::from).filter(|alias| *alias != address.host()).chain([address.host()]).collect()
}

/// Makes sure that a new or moved node has a certificate for its address, if TLS is on. A move may
/// still fail, so the previous address stays valid.
pub fn provide(
    config: &ClusterConfig,
    name: &str,
    previous: Option<&HostPort>,
) -> Result<(), ClusterFileError> {
    let process = config.processes().find(|(_, other, _)| *other == name);
    let (Some(tls), Some((role, _, address))) = (&config.tls, process) else { return Ok(()) };
    let (files, host) = (tls.files(name), address.host());
    if Credentials::load(files.clone()).is_ok_and(|own| own.is_valid_for(&host) && !own.is_revoked()) {
        return Ok(());
    }
    let issued = Authority::open(&files.ca).and_then(|authority| {
        ensure!(files.cert != tls.cert, "other processes use the same path");
        let hosts = [address].into_iter().chain(previous).flat_map(hosts_of);
        authority.issue(&files, name, role.into(), hosts.collect(), DEFAULT_DAYS)
    });
    let path = files.cert.display();
    issued.map_err(|why| {
        ClusterFileError::Invalid(format!("{name} needs a certificate for {host} in {path}: {why:#}"))
    })
}

/// Validates the certificate files of a process, or of the admin, as startup would.
pub fn on_disk(config: &ClusterConfig, name: &str) -> Vec<Validity> {
    let validate = |(files, usage): (PemFiles, _)| {
        let path = files.cert.display().to_string();
        match Credentials::load_for(files, usage).map(|credentials| credentials.validity()) {
            Ok(Validity::Invalid(why)) => Validity::Invalid(format!("can't use {path} for TLS: {why}")),
            Ok(validity) => validity,
            Err(error) => Validity::Invalid(error.to_string()),
        }
    };
    config.certificates(name).into_iter().map(validate).collect()
}
