//! An operator who knows nothing but what `health` and the commands print, and the last words of a node that has exited.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Deserialize;

use super::disks;
use super::shop::Shop;
use super::story::ALL;

/// For news, after the last step.
const PATIENCE: Duration = Duration::from_secs(45);
/// Advice counts once it has stood this long.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);
const STEPS_MAX: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Healthy,
    /// A command has said that two copies have diverged, which only a person can settle.
    Diverged,
    /// No advice is left. This is the last that was said.
    Stuck(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Start,
    Replace(String),
    Run(String),
    MoveAside(Vec<String>),
}

#[derive(Deserialize)]
struct Health {
    health: String,
    problems: Vec<String>,
}

/// Adds its steps to `diary`.
pub(super) fn follow_health(shop: &mut Shop<'_>, diary: &mut Vec<String>) -> anyhow::Result<Outcome> {
    let (mut tried, mut advised, mut since) = (Vec::new(), None, Instant::now());
    let mut refusal = String::new();
    loop {
        shop.wait(300)?;
        let Health { health, problems } = serde_json::from_slice(&shop.agora(&["health", "--json"])?.stdout)?;
        if health == "healthy" {
            return Ok(Outcome::Healthy);
        }
        let mut steps = Vec::from_iter(
            problems.iter().chain([&refusal]).flat_map(|problem| steps_in(problem, &shop.members)),
        );
        for name in shop.members.clone().iter().filter(|name| !shop.runs(name)).collect::<Vec<_>>() {
            let log = fs::read_to_string(shop.log(name))?;
            let last = log
                .lines()
                .last()
                .unwrap_or_default()
                .replace("replace-node`", &format!("replace-node {name}`"));
            steps.extend(steps_in(&last.replace("STORE", &shop.store.to_string()), &shop.members));
        }
        // Every advice to replace a node is for a group that serves.
        steps.sort_by_key(|step| (*step != Step::Start, matches!(step, Step::MoveAside(_))));
        steps.retain(|step| {
            !tried.contains(step) && (health == "degraded" || !matches!(step, Step::Replace(_)))
        });
        let next = steps.into_iter().next();
        if std::mem::replace(&mut advised, next.clone()) != next {
            since = Instant::now();
        }
        match next {
            _ if since.elapsed() > PATIENCE || diary.len() > STEPS_MAX => {
                return Ok(Outcome::Stuck(problems.join("\n")));
            }
            Some(step) if since.elapsed() > CONFIRM_AFTER => {
                let (is_done, said) = take(shop, &step)?;
                diary.push(format!("{step:?} {said}"));
                match step {
                    _ if !is_done && said.contains("diverged") => return Ok(Outcome::Diverged),
                    _ if !is_done && said.contains("no copy here") => return Ok(Outcome::Stuck(said)),
                    Step::Run(_) if is_done => tried.clear(),
                    step => tried.push(step),
                }
                (advised, refusal) = (None, if is_done { String::new() } else { said });
            }
            _ => {}
        }
    }
}

/// In the order of the text. `NODE` stands for each member in turn.
fn steps_in(problem: &str, members: &[String]) -> Vec<Step> {
    let strays =
        problem.split_once(": it is not the shop's").filter(|(_, rest)| rest.contains("directory aside"));
    let strays = members.iter().filter(|name| strays.is_some_and(|(names, _)| names.contains(*name)));
    let strays = Some(Vec::from_iter(strays.cloned())).filter(|names| !names.is_empty());
    let mut steps = Vec::from_iter(strays.map(Step::MoveAside));
    for part in problem.split('`') {
        match part.split(' ').collect::<Vec<_>>()[..] {
            ["agora", "replace-node", name] => steps.push(Step::Replace(name.into())),
            ["agora", "recover", "NODE", ..] => {
                steps.extend(members.iter().map(|name| Step::Run(part.replace("NODE", name))));
            }
            ["agora", "recover", _, ..] => steps.push(Step::Run(part.into())),
            _ if ["; restart ", "; start ", "; check "].iter().any(|words| part.contains(words)) => {
                steps.push(Step::Start)
            }
            _ => {}
        }
    }
    steps
}

/// Returns whether it has worked, and what was said.
fn take(shop: &mut Shop<'_>, step: &Step) -> anyhow::Result<(bool, String)> {
    let members = shop.members.clone();
    let mut outcome = (true, String::new());
    match step {
        Step::Start => {}
        Step::Replace(name) => move_aside(shop, std::slice::from_ref(name))?,
        Step::MoveAside(names) => move_aside(shop, names)?,
        Step::Run(line) => {
            let is_offline = line.contains("--into");
            shop.kill(|name| is_offline && members.contains(name));
            disks::delete(&shop.home.join("DIR"))?;
            let output = shop.agora(&Vec::from_iter(line.split(' ').skip(1)))?;
            let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            for swap in said.lines().filter(|line| line.starts_with("  [ -d ")) {
                ensure!(Command::new("sh").args(["-c", swap]).status()?.success(), "{swap} has failed");
            }
            outcome = (output.status.success(), said);
        }
    }
    shop.start(ALL, true).map(|()| outcome)
}

fn move_aside(shop: &mut Shop<'_>, names: &[String]) -> std::io::Result<()> {
    shop.kill(|name| names.contains(name));
    names.iter().map(|name| shop.home.join("data").join(name)).try_for_each(|directory| {
        fs::rename(&directory, directory.with_extension(format!("replaced-{}", rand::random::<u32>())))
    })
}
