//! `trace`: records the messages of a running cluster.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::process::ExitCode;
use std::time::Duration;

use agora_admin::trace::{Routine, STEPS_MAX, Styling, Tracer};
use agora_admin::{listen, out};
use agora_proto::TimeUnit::Seconds;
use anyhow::Context;
use clap::{Args, ValueEnum};

use crate::cli::target::{DataArgs, SourceArgs};

#[derive(Debug, Args)]
pub struct TraceArgs {
    /// How long to record, up to 10 minutes. Ctrl-C ends it early.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = |text: &str| Seconds.parse(text, 0.001..=600.0))]
    seconds: Duration,
    /// The output format.
    #[arg(long, default_value = "text")]
    format: Format,
    /// Include heartbeats, and the frontends' polls.
    #[arg(long)]
    heartbeats: bool,
    #[command(flatten)]
    cluster: DataArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// A line for each step.
    Text,
    /// A JSON object on each line.
    Json,
    /// A space-time diagram in one file.
    Svg,
}

pub async fn trace(
    TraceArgs { seconds, format, heartbeats, cluster }: TraceArgs,
) -> anyhow::Result<ExitCode> {
    let shutdown = listen()?;
    let config = SourceArgs::new(cluster.data, cluster.config).cluster_file().await?;
    let routine = if heartbeats { Routine::Shown } else { Routine::Hidden };
    let recording = Tracer::new(&config, &Tracer::ALL)?.record(routine).await?;
    out::note(&format!("Recording for {}.", humantime::format_duration(seconds)));
    let _ = tokio::time::timeout(seconds, shutdown.stop.run_until_cancelled(recording.until_full())).await;
    let trace = recording.finish().await;

    let mut output = BufWriter::new(io::stdout().lock());
    let written = match format {
        Format::Text => trace.write_text(&mut output),
        Format::Json => trace.write_json(&mut output),
        Format::Svg => {
            let diagram = trace.diagram(&format!("Messages of the cluster {}", config.cluster));
            output.write_all(diagram.to_svg(Styling::Included).as_bytes())
        }
    };
    match written.and_then(|()| output.flush()) {
        // The reader closed the pipe, as with `| head`.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
        written => written.context("can't write the trace")?,
    }
    trace.warnings.iter().for_each(|warning| out::warning(Some(warning.clone())));
    match (trace.steps.len(), format) {
        (0, _) => out::note("The cluster was idle. Use it while it is traced, or add --heartbeats."),
        (steps, Format::Svg) if steps > STEPS_MAX => {
            out::warning(Some(format!("the picture has only the first {STEPS_MAX} of {steps} steps")));
        }
        _ => {}
    }
    Ok(ExitCode::SUCCESS)
}
