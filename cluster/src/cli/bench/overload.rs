//! `bench overload`: what is still done when more is asked for than can be done, how soon the rest is told, and whether that is
//! what was promised.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use tokio_util::sync::CancellationToken;

use crate::bench::load::{Op, prepare_rest};
use crate::bench::overload::{Callers, Curve, Placement, Requests, Tally, capacity, step};
use crate::bench::site::Site;
use crate::cli::{interrupted, listen, out};

/// The exit status when the promises could not be judged.
const NOT_JUDGED: u8 = 2;
/// All rates are measured in turn, so many times: machines get faster and slower by themselves, and no rate may have the luck alone.
const ROUNDS: u32 = 3;
/// Sessions that the calls belong to.
const SESSIONS: usize = 64;

#[derive(Debug, Args)]
pub struct OverloadArgs {
    /// The workload sent to the buyer frontends.
    #[arg(long, default_value = "mixed", value_parser = op_that_stands_alone())]
    op: Op,
    /// Measurement time per rate in seconds, split into three rounds.
    #[arg(long, value_name = "S", default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// The rates, as multiples of the capacity.
    #[arg(long, value_name = "X", value_delimiter = ',', default_values_t = [0.5, 0.8, 1.0, 1.5, 2.0, 3.0], value_parser = multiple)]
    multiples: Vec<f64>,
    /// Capacity in calls per second [default: measured first, in a closed loop]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    capacity: Option<u32>,
    /// Measure the cluster running on this data directory [default: a temporary cluster on free ports]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Let the load generator share the cluster's CPUs [default: half each, given at least two; shared with
    /// --data]
    #[arg(long)]
    shared_cores: bool,
    /// Directory for the report: Markdown, a chart, JSON [default: none]
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Also write the result as JSON to this file (- for standard output).
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// What is sent does not wait for answers.
fn op_that_stands_alone() -> impl TypedValueParser<Value = Op> {
    let ops = Op::value_variants().iter().filter(|op| op.stands_alone());
    PossibleValuesParser::new(ops.filter_map(ValueEnum::to_possible_value))
        .try_map(|name| Op::from_str(&name, false))
}

fn multiple(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (0.01..=100.0).contains(number));
    number.ok_or_else(|| "a multiple is a number from 0.01 to 100".to_owned())
}

/// Fails, after it has told all, when a promise is not kept, or not judged.
pub async fn overload(args: OverloadArgs) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let stop = &shutdown.stop;
    let placement = match (&args.data, args.shared_cores) {
        (None, false) => Placement::apart_if_possible(),
        _ => Placement::Shared,
    };
    let cores = placement.cluster().cloned();
    let site = match &args.data {
        None => Site::start_changed(&shutdown, |options| options.cores = cores).await,
        Some(data) => Site::running_on(data).await,
    };
    let curve = match site {
        Ok(site) => {
            let curve = stop.run_until_cancelled(measure(&args, &site, &placement, stop)).await;
            site.stop().await;
            curve
        }
        Err(error) => Some(Err(error)),
    };
    let Some(curve) = curve.filter(|_| !stop.is_cancelled()) else {
        return Ok(interrupted());
    };
    let curve = curve?;
    super::say(args.json.as_deref(), &curve.text());
    super::write_json(args.json.as_deref(), &curve)?;
    if let Some(folder) = &args.report {
        curve.write(folder)?;
        out::note(&format!("the report is in {}", folder.join("overload.md").display()));
    }
    Ok(match curve.is_kept() {
        Some(true) => ExitCode::SUCCESS,
        Some(false) => ExitCode::FAILURE,
        None => ExitCode::from(NOT_JUDGED),
    })
}

async fn measure(
    args: &OverloadArgs,
    site: &Site,
    placement: &Placement,
    stop: &CancellationToken,
) -> anyhow::Result<Curve> {
    anyhow::ensure!(site.file.tls.is_none(), "`bench overload` needs a cluster without TLS");
    let mut addresses = Vec::new();
    for frontend in &site.file.buyer {
        addresses.extend(agora_net::Address(frontend.address).resolve().await?.into_iter().take(1));
    }
    let clients = prepare_rest(&site.file, SESSIONS).await.context("the clients can't be prepared")?;
    let requests = Requests::new(&clients, args.op)?.into();
    let callers = Callers::start(&addresses, placement.callers())?;
    let length = Duration::from_secs(args.seconds);
    let capacity_per_s = match args.capacity {
        Some(given) => given.into(),
        None => capacity(&callers, &requests, length, stop).await?,
    };
    if capacity_per_s < 1.0 {
        bail!("no call succeeded while measuring capacity");
    }
    let mut tallies = Vec::with_capacity(args.multiples.len());
    for _ in &args.multiples {
        tallies.push(Tally::new()?);
    }
    for round in 1..=ROUNDS {
        for (multiple, tally) in args.multiples.iter().zip(&mut tallies) {
            let part = step(&callers, &requests, multiple * capacity_per_s, length / ROUNDS, stop).await?;
            let done = part.step().goodput_per_s;
            out::note(&format!(
                "{round}/{ROUNDS}: {multiple} × {capacity_per_s:.0} /s: {done:.0} /s goodput"
            ));
            tally.take_in(&part);
        }
    }
    let steps = args.multiples.iter().copied().zip(tallies.iter().map(Tally::step)).collect();
    Ok(Curve::new(args.op, args.seconds, placement.placed(), capacity_per_s, steps))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_checked() {
        assert_eq!(multiple("1.5"), Ok(1.5));
        for wrong in ["0", "-1", "x", "NaN", "inf", "101", ""] {
            assert!(multiple(wrong).is_err(), "{wrong}");
        }
    }
}
