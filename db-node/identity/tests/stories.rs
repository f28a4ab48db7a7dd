//! Runs the golden scripts in `tests/stories`. Each tells one case of the decision table.
//!
//! To regenerate their output, run this command and review the diff:
//! `UPDATE_GOLDENFILES=1 cargo test -p agora-identity stories::`

use std::error::Error;
use std::fmt::Write as _;

use agora_identity::caller::Verdict;
use agora_identity::{RECORD_VERSION, Store, advice};

use crate::steps::Nodes;
use crate::world::{Finding, MACHINES, Name, World};

/// All but `Call` and `Health` end with the nodes' gossip.
#[derive(goldenscript::Command)]
enum Command {
    /// Opens a shop with so many customer, product and ledger nodes. Its directories are called `own`.
    Shop(usize, usize, usize),
    Stop(Vec<Nodes>),
    Start(Vec<Nodes>),
    Restart(Vec<Nodes>),
    RestartFrontend,
    /// A purchase.
    Sell,
    /// Makes the directories `empty`, `old` (a copy) or `recovered` for a store.
    Make(String, Nodes),
    /// Makes the directories `restored` for all stores.
    Restore,
    /// Makes the directories `trial`, of an earlier shop with groups of three.
    EarlierTrial,
    /// Restarts nodes on the directories of this name.
    Put(String, Vec<Nodes>),
    /// Each store's first machine loses its disk, and starts with a file that lists only the first machines.
    StaleFile(Vec<Nodes>),
    AcceptLoss(Nodes),
    /// Shows which nodes answer the frontend, and from which directories.
    Call,
    Health,
}

#[derive(Default)]
struct Story(World);

impl goldenscript::Runner for Story {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &goldenscript::Context) -> Result<String, Box<dyn Error>> {
        let world = &mut self.0;
        match command {
            Command::Shop(customer, product, ledger) => {
                *world = World::open([*customer, *product, *ledger], RECORD_VERSION)
            }
            Command::Stop(nodes) => world.names(nodes).into_iter().for_each(|name| world.stop(name)),
            Command::Start(nodes) => world.names(nodes).into_iter().for_each(|name| world.start(name)),
            Command::Restart(nodes) => {
                world.names(nodes).into_iter().for_each(|name| world.stop(name));
                world.names(nodes).into_iter().for_each(|name| world.start(name));
            }
            Command::RestartFrontend => world.restart_frontend(),
            Command::Sell => assert!(world.sell()),
            Command::Make(label, Nodes(store, _)) => {
                _ = match label.as_str() {
                    "empty" => world.bootstrap(label, *store, world.file[*store as usize], RECORD_VERSION),
                    "old" => world.copy(label, *store),
                    "recovered" => world.recover_into(label, *store),
                    _ => return Err(format!("can't make {label}").into()),
                }
            }
            Command::Restore => _ = world.restore("restored"),
            Command::EarlierTrial => _ = world.earlier_trial("trial", [MACHINES; 3]),
            Command::Put(label, nodes) => {
                for name in world.names(nodes) {
                    let data =
                        world.data.iter().rposition(|data| data.label == *label && data.store == name.0);
                    let file = if label == "trial" { [MACHINES; 3] } else { world.file };
                    world.put(name, data.ok_or("no such directories")?, file);
                }
            }
            Command::StaleFile(nodes) => {
                nodes.iter().for_each(|nodes| _ = world.start_with_stale_file(nodes.0))
            }
            Command::AcceptLoss(nodes) => world.accept_loss(nodes.0)?,
            Command::Call => return call(world),
            Command::Health => return health(world),
        }
        world.settle();
        world.answering();
        Ok(String::new())
    }
}

fn call(world: &mut World) -> Result<String, Box<dyn Error>> {
    let (answering, mut text) = (world.answering(), String::new());
    for store in Store::ALL {
        let describe =
            |name: &Name| format!("{name} ({})", world.data[world.machines[name].data.unwrap()].label);
        let nodes: Vec<_> = answering.iter().filter(|name| name.0 == store).map(describe).collect();
        writeln!(text, "{store}: {}", if nodes.is_empty() { "503".into() } else { nodes.join(", ") })?;
    }
    Ok(text)
}

fn health(world: &World) -> Result<String, Box<dyn Error>> {
    let mut lines: Vec<(Vec<String>, String)> = Vec::new();
    for (name, finding) in world.health() {
        let words = match finding {
            Finding::Stopped | Finding::Verdict(Verdict::Ours) => "stopped".into(),
            Finding::OldDirectory => "its directory is an old copy".into(),
            Finding::Advised(advice) => advice.to_string(),
            Finding::Claimed => advice::CLAIMED.into(),
            Finding::Verdict(Verdict::Undecided(why) | Verdict::Foreign(why)) => why.to_string(),
        };
        match lines.iter_mut().find(|(_, known)| *known == words) {
            Some((names, _)) => names.push(name.to_string()),
            None => lines.push((vec![name.to_string()], words)),
        }
    }
    let lines: Vec<_> = lines
        .iter()
        .map(|(names, words)| format!("{}: {}", names.join(", "), words.replace(". ", ".\n  ")))
        .collect();
    Ok(if lines.is_empty() { "healthy".into() } else { lines.join("\n") })
}

#[test]
fn each_story_goes_as_told() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stories")).unwrap() {
        goldenscript::run(&mut Story::default(), file.unwrap().path()).unwrap();
    }
}
