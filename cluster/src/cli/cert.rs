//! `cert`: issues or renews one certificate.

use std::path::PathBuf;
use std::process::ExitCode;

use agora_admin::certificates::{Authority, CA_DAYS, DEFAULT_DAYS};
use agora_admin::out;
use agora_net::{AddressError, CertRole, HostPort};
use agora_process::Tls;
use anyhow::ensure;
use clap::Args;

#[derive(Debug, Args)]
pub struct CertArgs {
    /// The subject: a process, or `admin`. The files are DIR/NAME.pem and DIR/NAME.key.
    name: String,
    /// customer, product, frontend, financial or admin.
    #[arg(long)]
    role: CertRole,
    /// A name or IP address at which the process is reached; may repeat, and may start with `*.`.
    #[arg(long, value_parser = host)]
    host: Vec<String>,
    /// The CA's directory. A CA is created if there is none.
    #[arg(long, value_name = "DIR")]
    tls: PathBuf,
    /// Validity.
    #[arg(long, default_value_t = DEFAULT_DAYS, value_parser = clap::value_parser!(u16).range(0..=CA_DAYS.into()))]
    days: u16,
}

fn host(text: &str) -> Result<String, AddressError> {
    HostPort::new(text.strip_prefix("*.").unwrap_or(text), 1).map(|_| text.to_owned())
}

pub fn cert(CertArgs { name, role, host, tls, days }: CertArgs) -> anyhow::Result<ExitCode> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    ensure!(is_plain && (1..=64).contains(&name.len()), "a name is 1 to 64 letters, digits, - or _");
    ensure!(role == CertRole::Admin || !host.is_empty(), "a server's certificate needs --host");
    let files = Tls::in_directory(&tls).files(&name);
    Authority::open_or_create(&files.ca)?.issue(&files, &name, role, host, days)?;
    out::line(&format!("{}: valid for {days} days", files.cert.display()));
    Ok(ExitCode::SUCCESS)
}
