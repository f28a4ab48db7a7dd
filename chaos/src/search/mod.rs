//! Searches for a sequence of disk faults after which Agora loses, or passes over, the last copy of a write.
//!
//! Each seed gives a `story`, which runs on real processes (`shop`, `disks`) and ends with a scripted `operator`. After
//! every round, the readable copies must still hold each acknowledged write that they held before it. After the
//! operator's, the shop must serve all of them, unless no single copy had them all and a command has said so.

mod disks;
mod operator;
mod shop;
mod story;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use agora_checker::check::{Check, Violation};
use anyhow::{Context, ensure};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::operator::Outcome;
use self::shop::{Shop, Writes};
use self::story::{ALL, MEMBERS};
pub use self::story::{Fault, Round, Run, Story};

/// Under this name, the `chaos` program runs the operator's commands.
pub const OPERATOR_PROGRAM: &str = "agora-operator";
/// Stories mostly wait, so several share a core.
const STORIES_PER_CORE: usize = 2;
/// Long enough for an election and a commit.
const RESTART_AFTER_MS: u64 = 900;
const REPAIR_WITHIN: Duration = Duration::from_secs(4);

/// Tells stories on one build.
pub struct Search {
    program: PathBuf,
    tls: bool,
    has_strace: bool,
    runtime: Handle,
    stop: CancellationToken,
}

impl Search {
    /// `program` is a build of `agora`, or else this one is searched.
    pub fn new(
        program: Option<&Path>,
        tls: bool,
        runtime: Handle,
        stop: CancellationToken,
    ) -> anyhow::Result<Search> {
        let program = program
            .map_or_else(std::env::current_exe, Path::canonicalize)
            .context("can't find the program")?;
        let traced = Command::new("strace").args(["-qq", "-o", "/dev/null", "true"]).output();
        Ok(Search { program, tls, has_strace: traced.is_ok_and(|it| it.status.success()), runtime, stop })
    }

    /// Begins stories from `seed` on, until the time is up or one fails. Blocks.
    pub fn run(&self, seed: u64, length: Duration) -> Check {
        let mut check =
            Check::new("last copy", "no sequence of disk faults makes Agora lose a write that a copy holds");
        check.note = (!self.has_strace).then(|| "no read failed only once: that needs strace".into());
        let (check, next, began) = (Mutex::new(check), AtomicU64::new(seed), Instant::now());
        let work = |worker: usize| {
            // So that a search of a second tells one story.
            std::thread::sleep(length.min(Duration::from_secs(worker as u64)));
            while began.elapsed() < length && check.lock().held() {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                let found = self.examine(seed);
                let mut check = check.lock();
                match found {
                    Ok(found) => {
                        check.examined += 1;
                        check.violations.extend(found.map(|what| Violation {
                            what,
                            evidence: Vec::new(),
                            omitted: 0,
                        }));
                    }
                    Err(error) => check.undecided.push(format!("story {seed}: {error:#}")),
                }
            }
        };
        let workers = STORIES_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| (0..workers).for_each(|worker| _ = scope.spawn(move || work(worker))));
        check.into_inner()
    }

    /// Returns the shortest failing form of this story, if it fails.
    fn examine(&self, seed: u64) -> anyhow::Result<Option<String>> {
        let mut story = Story::draw(seed);
        let Some(mut failure) = self.tell(&story)? else {
            say!("story {seed} held");
            return Ok(None);
        };
        say!("story {seed} failed, and is being shrunk: {failure}\n{story}");
        while let Some(shorter) = story.shorter().into_iter().find_map(|it| Some((self.tell(&it).ok()??, it)))
        {
            (failure, story) = shorter;
        }
        Ok(Some(format!("{failure}\n{story}\nAgain: agora chaos search --seed {seed} --seconds 1")))
    }

    /// Returns what went wrong. The files of a story that fails are kept.
    pub fn tell(&self, story: &Story) -> anyhow::Result<Option<String>> {
        let home = tempfile::Builder::new().prefix("agora-story-").tempdir()?;
        let (mut shop, mut diary) = (Shop::new(self, home.path(), story.store)?, Vec::new());
        shop.start(ALL, true)?;
        ensure!(
            operator::follow_health(&mut shop, &mut diary)? == Outcome::Healthy,
            "the shop did not start"
        );
        let first = Round { number: 0, faults: Vec::new(), run: Run::Writes(ALL, 400) };
        for round in [&first].into_iter().chain(&story.rounds) {
            if let Some(failure) = play(&mut shop, round, &mut diary)? {
                drop(shop);
                fs::write(home.path().join("operator.log"), diary.join("\n"))?;
                return Ok(Some(format!(
                    "in round {}, {failure} (see {})",
                    round.number,
                    home.keep().display()
                )));
            }
        }
        Ok(None)
    }
}

/// Returns what went wrong.
fn play(shop: &mut Shop<'_>, round: &Round, diary: &mut Vec<String>) -> anyhow::Result<Option<String>> {
    round.faults.iter().try_for_each(|(member, fault)| inject(shop, *member, *fault))?;
    let before = if round.number == 0 { BTreeMap::new() } else { shop.copies()? };
    let outcome = run(shop, round.run, diary)?;
    shop.kill(|_| true);
    shop.unlucky.clear();
    shop.purging.clear();
    for (member, name) in shop.members.iter().enumerate() {
        shop.set_machine(name, "")?;
        disks::copy(&shop.directory(member), &shop.home.join(format!("kept/{name}/{}", round.number)))?;
    }
    let after = shop.copies()?;
    let all_of = |copies: &BTreeMap<PathBuf, Writes>| Writes::from_iter(copies.values().flatten().cloned());
    let held = all_of(&before);
    ensure!(round.number > 0 || all_of(&after).len() == 2, "the first writes are not found");
    if !held.is_subset(&all_of(&after)) {
        return Ok(Some("Agora removed the last readable copy of a write".into()));
    }
    let served = (0..MEMBERS).filter_map(|member| after.get(&shop.directory(member)).cloned());
    let served = served.reduce(|all, own| &all & &own).unwrap_or_default();
    Ok(match outcome {
        Some(Outcome::Healthy) => {
            // The operator has given up the others.
            shop.acknowledged.clone_from(&served);
            (!held.is_subset(&served)).then(|| "the shop is healthy without a write that a copy held".into())
        }
        Some(Outcome::Diverged) => before
            .values()
            .any(|copy| *copy == held)
            .then(|| "copies were called diverged, but one has all".into()),
        // Without a copy, only a backup helps.
        Some(Outcome::Stuck(said)) => (!before.is_empty()).then(|| format!("the advice ran out:\n{said}")),
        None => None,
    })
}

fn inject(shop: &mut Shop<'_>, member: usize, fault: Fault) -> anyhow::Result<()> {
    let (directory, name) = (shop.directory(member), &shop.members[member]);
    let (kept, former) = (shop.home.join("kept").join(name), shop.home.join(format!("kept/{name}.former")));
    fs::create_dir_all(&directory)?;
    if fault.replaces() {
        disks::delete(&former)?;
        fs::rename(&directory, &former)?;
    }
    match fault {
        Fault::Emptied => {}
        Fault::RolledBack(to) => {
            let copy = (0..=to).rev().map(|round| kept.join(round.to_string())).find(|it| it.exists());
            disks::copy(&copy.context("round 0 has left no copy")?, &directory)?;
        }
        Fault::PutBack if former.exists() => {
            disks::delete(&directory)?;
            fs::rename(&former, &directory)?;
        }
        Fault::PutBack => {}
        Fault::Swapped => {
            let (other, between) = (shop.directory((member + 1) % MEMBERS), shop.home.join("between"));
            fs::create_dir_all(&other)?;
            [(&directory, &between), (&other, &directory), (&between, &other)]
                .into_iter()
                .try_for_each(|(from, to)| fs::rename(from, to))?;
        }
        Fault::PassingEio => drop(shop.unlucky.insert(name.clone())),
        Fault::Full => shop.set_machine(name, "full=yes")?,
        Fault::ClockBack => {
            shop.late.insert(name.clone());
            shop.set_machine(name, "")?;
        }
        Fault::Purges => drop(shop.purging.insert(name.clone())),
        Fault::LostPosition | Fault::StalePosition => {
            let (file, stale) = (directory.join("position"), kept.join("0/position"));
            // An emptied directory stays empty.
            if file.symlink_metadata().is_ok() {
                fs::remove_file(&file)?;
                if fault == Fault::StalePosition {
                    fs::copy(stale, file)?;
                }
            }
        }
        fault => disks::hurt(&directory, fault)?,
    }
    Ok(())
}

fn run(shop: &mut Shop<'_>, run: Run, diary: &mut Vec<String>) -> anyhow::Result<Option<Outcome>> {
    let repairs = |shop: &Shop<'_>| {
        (0..MEMBERS).flat_map(|it| disks::entries(&shop.directory(it).join("repairs"))).count()
    };
    let (repairs_before, began) = (repairs(shop), Instant::now());
    match run {
        Run::Writes(up, ms) => {
            shop.start(up, true)?;
            let _ = shop.write()? && shop.write()?;
            shop.wait(ms)?;
        }
        Run::Alone(up, ms) => shop.start(up, false).and_then(|()| shop.wait(ms))?,
        Run::Restarts(up, count) => {
            for _ in 0..count {
                shop.start(up, false)?;
                shop.wait(RESTART_AFTER_MS)?;
                shop.kill(|_| true);
            }
        }
        Run::UntilRepair(ms) => {
            shop.start(ALL, true)?;
            while repairs(shop) == repairs_before && began.elapsed() < REPAIR_WITHIN {
                shop.wait(1)?;
            }
            shop.wait(ms)?;
        }
        Run::Operator => {
            shop.start(ALL, true)?;
            // A full disk is seen to first.
            shop.wait(500)?;
            shop.members.iter().try_for_each(|name| shop.set_machine(name, ""))?;
            diary.clear();
            return operator::follow_health(shop, diary).map(Some);
        }
    }
    Ok(None)
}
