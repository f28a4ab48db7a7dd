//! The real processes of a story, and the writes that they have acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use agora_admin::{Access, Ports};
use agora_db_client::{Customer, Ledger, Product, Schema};
use agora_launcher::StartOptions;
use agora_proto::common::{self, Idempotency};
use agora_proto::ledger;
use agora_proto::v1::{customer, product};
use agora_runtime::{ClusterConfig, LIFELINE_VARIABLE, Role};
use anyhow::{Context, ensure};

use super::story::MEMBERS;
use super::{OPERATOR_PROGRAM, Search, disks};

pub(super) const FILE: &str = "cluster.toml";
/// The same, with a scrub each second.
const PURGING_FILE: &str = "purging.toml";
const WRITE_WITHIN: Duration = Duration::from_secs(6);

/// Each write stores a random word, by which it is found in a copy's files.
pub(super) type Writes = BTreeSet<String>;

/// A shop whose other stores have one member each. Dropping it kills its processes.
pub(super) struct Shop<'a> {
    pub search: &'a Search,
    pub home: &'a Path,
    pub store: Role,
    pub members: Vec<String>,
    pub acknowledged: Writes,
    /// The members whose next start meets EIO.
    pub unlucky: BTreeSet<String>,
    /// The members that purge their logs in this round.
    pub purging: BTreeSet<String>,
    /// The members whose clocks are behind.
    pub late: BTreeSet<String>,
    options: StartOptions,
    running: BTreeMap<String, Child>,
    /// What the copies held, by a hash of their files. Most stay as they are from one look to the next.
    seen: BTreeMap<u64, Option<Writes>>,
}

impl<'a> Shop<'a> {
    pub fn new(search: &'a Search, home: &'a Path, store: Role) -> anyhow::Result<Shop<'a>> {
        let mut options = StartOptions::standard(home.join("data"), Ports::Free)?;
        options.replicate_ledger();
        for role in Role::GROUPS.into_iter().chain([Role::Buyer, Role::Seller]) {
            options.config.endpoints_mut(role).truncate(if role == store { MEMBERS } else { 1 });
        }
        if search.tls {
            options.enable_tls(&home.join("tls"))?;
        }
        fs::create_dir_all(home.join("sabotage"))?;
        fs::write(home.join(FILE), options.config.to_toml()?)?;
        let mut purging = options.config.clone();
        purging.history.scrub_interval_s = 1;
        fs::write(home.join(PURGING_FILE), purging.to_toml()?)?;
        std::os::unix::fs::symlink(&search.program, home.join(OPERATOR_PROGRAM))?;
        let members = options.config.endpoints(store).iter().map(|it| it.name.clone()).collect();
        let (acknowledged, unlucky, purging, late, running, seen) = Default::default();
        Ok(Shop {
            search,
            home,
            store,
            members,
            acknowledged,
            unlucky,
            purging,
            late,
            options,
            running,
            seen,
        })
    }

    fn config(&self) -> &ClusterConfig {
        &self.options.config
    }

    pub fn directory(&self, member: usize) -> PathBuf {
        self.config().data_of(&self.members[member])
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.home.join(format!("{name}.log"))
    }

    /// Sets the faults of a member's machine, apart from its clock. Only a build with the feature `sabotage` heeds them.
    pub fn set_machine(&self, name: &str, faults: &str) -> std::io::Result<()> {
        let clock = if self.late.contains(name) { "clock_ms=-15000" } else { "" };
        fs::write(self.home.join("sabotage").join(name), format!("{clock}\n{faults}"))
    }

    pub fn agora(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new(self.home.join(OPERATOR_PROGRAM));
        Ok(command.current_dir(self.home).args(arguments).args(["--config", FILE]).output()?)
    }

    /// Starts these members and, if asked to, all other processes.
    pub fn start(&mut self, up: [bool; MEMBERS], with_others: bool) -> anyhow::Result<()> {
        let is_wanted =
            |name: &String| self.members.iter().position(|it| it == name).map_or(with_others, |it| up[it]);
        let names = self.config().processes().map(|(_, name, _)| name.to_owned()).filter(is_wanted);
        Vec::from_iter(names).iter().try_for_each(|name| self.start_one(name))
    }

    pub fn start_one(&mut self, name: &str) -> anyhow::Result<()> {
        if self.runs(name) {
            return Ok(());
        }
        let (program, wal) = (self.home.join(OPERATOR_PROGRAM), disks::wal(&self.config().data_of(name)));
        let mut command = Command::new(&program);
        if self.unlucky.remove(name) && self.search.has_strace && !wal.is_empty() {
            command = Command::new("strace");
            // Only the pass over the whole file reaches the disk. The `pread`s that follow are served from the page cache.
            command.args("-Dfqq -o /dev/null --seccomp-bpf -e trace=read".split(' '));
            command.args(["-e", "inject=read:error=EIO:when=1"]);
            wal.iter().fold(&mut command, |command, file| command.arg("-P").arg(file)).arg(program);
        }
        let log = File::options().create(true).append(true).open(self.log(name))?;
        let file = self.home.join(if self.purging.contains(name) { PURGING_FILE } else { FILE });
        command.args(["serve", name, "--config"]).arg(file).env(LIFELINE_VARIABLE, "1");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log).spawn()?;
        self.running.insert(name.into(), child);
        Ok(())
    }

    pub fn runs(&mut self, name: &str) -> bool {
        self.running.get_mut(name).is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    pub fn kill(&mut self, is_hit: impl Fn(&String) -> bool) {
        let mut hit: BTreeMap<String, Child>;
        (hit, self.running) =
            std::mem::take(&mut self.running).into_iter().partition(|(name, _)| is_hit(name));
        // They fail only for a process that has ended.
        hit.values_mut().for_each(|child| _ = child.kill());
        hit.values_mut().for_each(|child| _ = child.wait());
    }

    pub fn wait(&self, ms: u64) -> anyhow::Result<()> {
        std::thread::sleep(Duration::from_millis(ms));
        ensure!(!self.search.stop.is_cancelled(), "the search was interrupted");
        Ok(())
    }

    /// Returns whether the shop has acknowledged it.
    pub fn write(&mut self) -> anyhow::Result<bool> {
        let word = format!("w{:016x}", rand::random::<u64>());
        let idempotency = Some(Idempotency::new("story", &rand::random::<[u8; 16]>(), &[]));
        let is_done = match self.store {
            Role::Customer => {
                let account = customer::CreateAccount {
                    role: common::Role::Buyer.into(),
                    username: word.clone(),
                    display_name: word.clone(),
                    password_hash: "$argon2id$v=19$m=8,t=1,p=1$c2FsdHNhbHQ$aGFzaA".into(),
                };
                let body = Some(customer::command::Body::CreateAccount(account));
                self.execute::<Customer>(&customer::Command { idempotency, body, ..Default::default() })?
            }
            Role::Product => {
                let (name, condition) = (word.clone(), product::Condition::New.into());
                let [seller_id, price_cents, quantity] = [1; 3];
                let item = product::RegisterItem {
                    seller_id,
                    name,
                    condition,
                    price_cents,
                    quantity,
                    ..Default::default()
                };
                let body = Some(product::command::Body::RegisterItem(item));
                self.execute::<Product>(&product::Command { idempotency, body })?
            }
            _ => {
                let [transaction_id, authorization_id] = [word.clone(), word.clone()];
                let charge = Some(ledger::Charge { transaction_id, amount_cents: 1, authorization_id });
                let body =
                    Some(ledger::command::Body::Authorize(ledger::Authorize { charge, card_fingerprint: 1 }));
                self.execute::<Ledger>(&ledger::Command { body })?
            }
        };
        self.acknowledged.extend(is_done.then_some(word));
        Ok(is_done)
    }

    fn execute<S: Schema>(&self, command: &S::Command) -> anyhow::Result<bool> {
        let access = Access::for_cluster(self.config())?;
        let response = self.search.runtime.block_on(async {
            let database = access.database::<S>(self.config(), self.store).patient();
            database.execute(command, Instant::now() + WRITE_WITHIN).await
        });
        Ok(response.is_ok_and(|response| S::refusal(&response).is_none()))
    }

    /// The acknowledged writes in each readable copy, wherever it lies. No member may run.
    pub fn copies(&mut self) -> anyhow::Result<BTreeMap<PathBuf, Writes>> {
        let is_of_store = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            self.members.iter().any(|member| name.split('.').next() == Some(member))
        };
        let mut copies = BTreeMap::new();
        for directory in Vec::from_iter(disks::entries(&self.config().data).into_iter().filter(is_of_store)) {
            let set_aside = disks::entries(&directory.join("repairs"));
            for path in set_aside.into_iter().filter(|it| !it.ends_with("moving")).chain([directory]) {
                let mut hash = DefaultHasher::new();
                disks::files(&path).iter().for_each(|file| fs::read(file).ok().hash(&mut hash));
                if !self.seen.contains_key(&hash.finish()) {
                    self.seen.insert(hash.finish(), self.read(&path)?);
                }
                copies.extend(
                    self.seen[&hash.finish()].as_ref().map(|writes| (path, writes & &self.acknowledged)),
                );
            }
        }
        Ok(copies)
    }

    /// A copy is readable if a recovery can use it when there is no other.
    fn read(&self, path: &Path) -> anyhow::Result<Option<Writes>> {
        let scratch = tempfile::tempdir_in(self.home)?;
        let (alone, recovered) = (scratch.path().join("copy"), scratch.path().join("recovered"));
        disks::copy(path, &alone)?;
        disks::copy(&path.join("repairs/moving"), &alone)?;
        disks::delete(&alone.join("repairs"))?;
        let Ok(identity) = fs::read_to_string(alone.join("identity")) else { return Ok(None) };
        let owner = self.members.iter().find(|name| identity.contains(&format!("node = {name:?}")));
        let owner = owner.unwrap_or(&self.members[0]);
        fs::rename(&alone, scratch.path().join(owner))?;
        let [data, into] =
            [scratch.path(), &recovered].map(|path| path.to_str().context("a path is no UTF-8"));
        if !self.agora(&["recover", owner, "--data", data?, "--into", into?])?.status.success() {
            return Ok(None);
        }
        let files = disks::files(&recovered.join(owner))
            .into_iter()
            .filter(|it| !it.starts_with(recovered.join(owner).join("log")));
        let bytes = files.map(fs::read).collect::<Result<Vec<_>, _>>()?.concat();
        let text = String::from_utf8_lossy(&bytes);
        Ok(Some(self.acknowledged.iter().filter(|word| text.contains(*word)).cloned().collect()))
    }
}

impl Drop for Shop<'_> {
    fn drop(&mut self) {
        self.kill(|_| true);
    }
}
