//! `cert`: issues, renews and revokes certificates.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use agora_admin::certificates::{self, Authority, CA_DAYS, DEFAULT_DAYS};
use agora_admin::out;
use agora_net::{AddressError, CertRole, HostPort};
use agora_proto::TimeUnit::Days;
use agora_runtime::Tls;
use anyhow::{Context, ensure};
use clap::Args;

#[derive(Debug, Args)]
pub struct CertArgs {
    /// The subject: a process, or `admin`. The files are DIR/NAME.pem and DIR/NAME.key.
    #[arg(required_unless_present = "renew_all")]
    name: Option<String>,
    /// customer, product, frontend, financial or admin.
    #[arg(long, required_unless_present_any = ["renew_all", "revoke"])]
    role: Option<CertRole>,
    /// A name or IP address at which the process is reached; may repeat, and may start with `*.`.
    #[arg(long, value_parser = host)]
    host: Vec<String>,
    /// The CA's directory. Issuing a certificate creates a CA if there is none.
    #[arg(long, value_name = "DIR")]
    tls: PathBuf,
    /// Validity; a bare number is days.
    #[arg(long, value_name = "TIME", default_value_t = DEFAULT_DAYS, value_parser = days)]
    days: u16,
    /// Renew every certificate in DIR that is not revoked, with its key, role and hosts.
    #[arg(long, conflicts_with_all = ["name", "role", "host", "revoke"])]
    renew_all: bool,
    /// Revoke all of NAME's certificates, by a revocation list in DIR/ca.pem. Its next one gets a new key.
    #[arg(long, conflicts_with_all = ["role", "host", "days"])]
    revoke: bool,
}

fn days(text: &str) -> anyhow::Result<u16> {
    Ok(Days.count(text, 0..=CA_DAYS.into())?.try_into()?)
}

fn host(text: &str) -> Result<String, AddressError> {
    HostPort::new(text.strip_prefix("*.").unwrap_or(text), 1).map(|_| text.to_owned())
}

pub fn cert(args: CertArgs) -> anyhow::Result<ExitCode> {
    let CertArgs { name, role, host, tls, days, .. } = args;
    if args.renew_all {
        return renew_all(&tls, days);
    }
    let name = name.unwrap_or_default();
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    ensure!(is_plain && (1..=64).contains(&name.len()), "a name is 1 to 64 letters, digits, - or _");
    if args.revoke {
        return revoke(&tls, &name);
    }
    let role = role.context("a certificate needs --role")?;
    ensure!(role == CertRole::Admin || !host.is_empty(), "a server's certificate needs --host");
    let files = Tls::in_directory(&tls).files(&name);
    Authority::open_or_create(&files.ca)?.issue(&files, &name, role, host, days)?;
    out::line(&format!("{}: valid for {days} days", files.cert.display()));
    Ok(ExitCode::SUCCESS)
}

fn renew_all(directory: &Path, days: u16) -> anyhow::Result<ExitCode> {
    let outcomes = certificates::renew_all(directory, days)?;
    ensure!(!outcomes.is_empty(), "{} has no certificate to renew", directory.display());
    for (name, outcome) in &outcomes {
        let path = Tls::in_directory(directory).files(name).cert;
        match outcome {
            Ok(()) => out::line(&format!("{}: valid for {days} days", path.display())),
            Err(why) => out::error(&format!("{name} was not renewed: {why:#}")),
        }
    }
    Ok(if outcomes.iter().all(|(_, outcome)| outcome.is_ok()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn revoke(directory: &Path, name: &str) -> anyhow::Result<ExitCode> {
    let files = Tls::in_directory(directory).files(name);
    let count = Authority::open(&files.ca)?.revoke(&files, name)?;
    out::line(&format!("Revoked the certificates of {name}: {count} on record."));
    out::line(&format!(
        "It takes effect where {} is installed: copy it to every machine.",
        files.ca.display()
    ));
    Ok(ExitCode::SUCCESS)
}
