//! `init`: prints a cluster file to start from.

use std::path::PathBuf;
use std::process::ExitCode;

use agora_admin::addresses::{HIGHEST_BASE, STANDARD_BASE, standard, wildcard};
use agora_admin::certificates::issue_all;
use agora_admin::out;
use agora_net::{Address, AddressError, HostPort};
use agora_process::ClusterFile;
use clap::Args;

/// With TLS, plain HTTP ports for metrics start this far above the base.
const METRICS_OFFSET: u16 = 301;

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name or IP address of a machine; repeat for each. Processes are assigned round-robin, so with three or more
    /// machines each database survives the loss of one [default: 127.0.0.1]
    #[arg(long, value_parser = host)]
    host: Vec<HostPort>,
    /// Base for all port numbers.
    #[arg(long, value_name = "PORT", default_value_t = STANDARD_BASE, value_parser = clap::value_parser!(u16).range(1..=HIGHEST_BASE.into()))]
    base_port: u16,
    /// Where the processes keep their data.
    #[arg(long, value_name = "DIR", default_value = "data")]
    data: PathBuf,
    /// Turn TLS on: write a CA, a certificate for each process and one for operators into this directory.
    /// Repeating the command renews the certificates and keeps the CA. Passwords then need 8 characters.
    #[arg(long, value_name = "DIR")]
    tls: Option<PathBuf>,
}

/// The port is assigned later.
fn host(text: &str) -> Result<HostPort, AddressError> {
    HostPort::new(text, 0)
}

pub fn init(args: &InitArgs) -> anyhow::Result<ExitCode> {
    let mut file = standard(args.base_port, args.data.clone())?;
    assign_round_robin(&mut file, &args.host)?;
    file.validate()?;
    if let Some(directory) = &args.tls {
        file.tls = Some(issue_all(&file, directory)?);
        file.accounts.min_password_length = 8;
        let ports = (args.base_port + METRICS_OFFSET..).map(|port| Address(([127, 0, 0, 1], port).into()));
        file.metrics = file.processes().map(|(_, name, _)| name.to_owned()).zip(ports).collect();
    }
    file.listen = file
        .host_ports()
        .filter_map(|(_, name, at)| Some((name.to_owned(), Address(wildcard(&at)?))))
        .collect();
    out::warning(file.plaintext_warning());
    out::line("# Use the same file on every machine. `agora up --config FILE` starts the processes whose");
    out::line("# addresses belong to that machine.");
    out::line(&file.to_toml()?);
    Ok(ExitCode::SUCCESS)
}

fn assign_round_robin(file: &mut ClusterFile, hosts: &[HostPort]) -> Result<(), AddressError> {
    let Some(first) = hosts.first() else { return Ok(()) };
    for tier in [&mut file.customer, &mut file.product, &mut file.seller, &mut file.buyer] {
        for (endpoint, host) in tier.iter_mut().zip(hosts.iter().cycle()) {
            endpoint.address = host.with_port(endpoint.host_port().port()).intern()?;
        }
    }
    file.financial.address = first.with_port(file.financial.host_port().port()).intern()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_machine_has_a_majority_of_a_database_when_there_are_three() {
        let mut file = standard(STANDARD_BASE, "data".into()).unwrap();
        let hosts: Vec<HostPort> = (1..=3).map(|n| host(&format!("db{n}")).unwrap()).collect();
        assign_round_robin(&mut file, &hosts).unwrap();
        file.validate().unwrap();
        for host in hosts {
            for group in [&file.customer, &file.product] {
                let nodes = group.iter().filter(|node| node.host_port().host() == host.host()).count();
                assert!((1..=2).contains(&nodes));
            }
        }
    }
}
