//! `init`: prints a cluster file to start from.

use std::path::PathBuf;
use std::process::ExitCode;

use agora_admin::addresses::{HIGHEST_BASE, STANDARD_BASE, set_ledger_members, standard, wildcard};
use agora_admin::certificates::issue_all;
use agora_admin::{ClusterError, out};
use agora_net::{AddressError, HostPort};
use agora_runtime::{ClusterConfig, Endpoint, Role};
use clap::Args;

/// With TLS, plain HTTP ports for metrics start this far above the base.
const METRICS_OFFSET: u16 = 301;
/// Five voters survive the loss of two machines, and each further one slows the writes.
const PROCESSES_OF_A_KIND_MAX: u16 = 5;

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name or IP address of a machine; repeat for each. Several machines get one process of each kind for each,
    /// up to five, so with three or more the shop survives the loss of one [default: 127.0.0.1]
    #[arg(long, value_parser = host)]
    host: Vec<HostPort>,
    /// Members of the financial service [default: one for each host, up to five]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    financial: Option<u16>,
    /// Base for all port numbers.
    #[arg(long, value_name = "PORT", default_value_t = STANDARD_BASE, value_parser = clap::value_parser!(u16).range(1..=HIGHEST_BASE.into()))]
    base_port: u16,
    /// Where the processes keep their data.
    #[arg(long, value_name = "DIR", default_value = "data")]
    data: PathBuf,
    /// Turn TLS on: write a CA, a certificate for each process and one for operators into this directory.
    /// An existing CA is kept. Passwords then need 8 characters [default: tls, if a host is not loopback]
    #[arg(long, value_name = "DIR")]
    tls: Option<PathBuf>,
    /// Use neither TLS nor the secret: anyone who can reach a store can read and change its data.
    #[arg(long, conflicts_with = "tls")]
    no_tls: bool,
    /// Turn both shop settings on: anyone can browse, and only those who bought an item can rate it.
    #[arg(long)]
    shop: bool,
}

/// The port is assigned later.
fn host(text: &str) -> Result<HostPort, AddressError> {
    HostPort::new(text, 0)
}

pub fn init(args: &InitArgs) -> anyhow::Result<ExitCode> {
    let hosts = distinct(&args.host);
    let mut file = standard(args.base_port, args.data.clone())?;
    let count = (hosts.len() as u16).clamp(1, PROCESSES_OF_A_KIND_MAX);
    if hosts.len() > 1 {
        resize(&mut file, count, args.base_port)?;
    }
    set_ledger_members(&mut file, args.financial.unwrap_or(count));
    assign_round_robin(&mut file, &hosts);
    file.validate()?;
    file.insecure = args.no_tls;
    if let Some(directory) =
        args.tls.clone().or_else(|| file.refuse_exposure().is_err().then(|| "tls".into()))
    {
        file.tls = Some(issue_all(&file, &directory)?);
        if args.tls.is_none() {
            out::note(
                "Wrote certificates to tls/. Give each machine ca.pem, admin.*, and the files of its processes.",
            );
        }
        file.accounts.min_password_length = 8;
        assign_metrics(&mut file, args.base_port + METRICS_OFFSET);
    }
    if args.shop {
        open_shop(&mut file);
    }
    file.listen =
        file.processes().filter_map(|(_, name, at)| Some((name.to_owned(), wildcard(at)?))).collect();
    out::warning(file.plaintext_warning());
    out::warning((hosts.len() == 2).then(|| "the shop stops if either machine does: add a third".into()));
    out::line("# Use the same file on every machine. `agora up --config FILE` starts the processes whose");
    out::line("# addresses belong to that machine.");
    let text = file.to_toml()?;
    out::line(&if hosts.len() > 1 { without_defaults(&text, &file) } else { text });
    Ok(ExitCode::SUCCESS)
}

fn distinct(hosts: &[HostPort]) -> Vec<HostPort> {
    let first_mentions = hosts.iter().enumerate().filter(|&(index, host)| !hosts[..index].contains(host));
    first_mentions.map(|(_, host)| host.clone()).collect()
}

/// Gives each database and each kind of frontend `count` processes, on consecutive ports.
fn resize(file: &mut ClusterConfig, count: u16, base_port: u16) -> Result<(), ClusterError> {
    for role in [Role::Customer, Role::Product, Role::Seller, Role::Buyer] {
        let first = file.endpoints(role)[0].address.clone();
        let highest = u32::from(first.port()) + u32::from(count) - 1;
        if highest > u32::from(u16::MAX) {
            return Err(ClusterError::BasePort(base_port, highest));
        }
        let nth = |n: u16| Endpoint::new(format!("{role}-{}", n + 1), first.with_port(first.port() + n));
        *file.endpoints_mut(role) = (0..count).map(nth).collect();
    }
    Ok(())
}

/// Drops each line that `text` can lose and still parse as `file`, so only the parser knows the defaults.
/// It goes backwards, because a table's header can go only after its keys.
fn without_defaults(text: &str, file: &ClusterConfig) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    for index in (0..lines.len()).rev() {
        let line = lines.remove(index);
        let separates_tables = line.is_empty() && lines.get(index).is_some_and(|next| !next.is_empty());
        if separates_tables || !ClusterConfig::parse_toml(&lines.join("\n")).is_ok_and(|rest| rest == *file) {
            lines.insert(index, line);
        }
    }
    lines.join("\n")
}

/// Turns both `[shop]` switches on.
pub(super) fn open_shop(file: &mut ClusterConfig) {
    (file.shop.public_catalog, file.shop.feedback_needs_purchase) = (true, true);
}

/// Metrics need no certificate, so they stay on loopback until the operator moves them.
fn assign_metrics(file: &mut ClusterConfig, first_port: u16) {
    let entries = file.processes().zip(first_port..);
    file.metrics =
        entries.map(|((_, name, _), port)| (name.to_owned(), ([127, 0, 0, 1], port).into())).collect();
}

/// Each kind goes on where the previous one ended, so that hosts beyond the fifth are used too.
fn assign_round_robin(file: &mut ClusterConfig, hosts: &[HostPort]) {
    let mut hosts = hosts.iter().cycle();
    for role in [Role::Customer, Role::Product, Role::Seller, Role::Buyer, Role::Financial] {
        for (endpoint, host) in file.endpoints_mut(role).iter_mut().zip(&mut hosts) {
            endpoint.address = host.with_port(endpoint.address.port());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_and_moved_nodes_have_metrics_on_their_own_address() {
        let mut file = standard(STANDARD_BASE, "data".into()).unwrap();
        assign_round_robin(&mut file, &[host("192.0.2.1").unwrap()]);
        assign_metrics(&mut file, 7301);
        file.metrics.values_mut().for_each(|at| *at = host("192.0.2.1").unwrap().with_port(at.port()));
        let added: HostPort = "192.0.2.2:7206".parse().unwrap();
        let file = agora_admin::new_node(&file, Role::Product, &[], None, &added).config;
        let file = file.with_moved_node("customer-1", &([192, 0, 2, 3], 7101).into(), 1);
        let bound = ["product-6", "customer-1"].map(|name| file.metrics[name].to_string());
        assert_eq!(bound, ["192.0.2.2:7320", "192.0.2.3:7301"]);
    }

    #[test]
    fn a_setting_that_differs_from_its_default_keeps_its_table() {
        let mut file = standard(STANDARD_BASE, "two\n\n\nlines".into()).unwrap();
        (file.links.seed, file.financial.seed) = (7, 8);
        let text = without_defaults(&file.to_toml().unwrap(), &file);
        assert_eq!(ClusterConfig::parse_toml(&text).unwrap(), file);
        assert!(text.ends_with(":8000\"\nseed = 8\n\n[links]\nseed = 7"), "{text}");
    }

    #[test]
    fn no_machine_has_a_majority_of_a_database_when_there_are_three() {
        let mut file = standard(STANDARD_BASE, "data".into()).unwrap();
        let hosts: Vec<HostPort> = (1..=3).map(|n| host(&format!("db{n}")).unwrap()).collect();
        resize(&mut file, 3, STANDARD_BASE).unwrap();
        set_ledger_members(&mut file, 3);
        assign_round_robin(&mut file, &hosts);
        file.validate().unwrap();
        for host in hosts {
            for group in Role::GROUPS.map(|role| file.endpoints(role)) {
                let nodes = group.iter().filter(|node| node.address.host() == host.host()).count();
                assert!((1..=group.len() / 2).contains(&nodes));
            }
        }
    }
}
