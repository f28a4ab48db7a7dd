//! Active checks for faults that a process does not report itself: a write through each node, its links to
//! its peers, a new TLS handshake, its alarms, and whether its group is the shop's.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use agora_identity::RECORD_VERSION;
use agora_net::{Usage, Validity};
use agora_proto::admin::{Era, Inspection, ProbeWriteReply};
use agora_runtime::{ClusterConfig, Role, Tls};
use futures::future::{join, join_all, join3};

use crate::copies::Copies;
use crate::discovery::{add_unlisted_voters, unprobed_voters};
use crate::ports::is_local;
use crate::prober::{CHECK_CERTIFICATES, Checksums, Prober};
use crate::status::{Alarm, ClusterStatus, Condition, ProcessStatus, group_remarks};
use crate::survey::Survey;
use crate::tls;

/// Followers learn of a commit and publish their position within this time.
const SETTLE: Duration = Duration::from_millis(200);
const UNLISTED: &str = "still a voter, but missing from the cluster file and not answering; \
                        put it back into the file, and then start it or run `agora remove-node`";
const CUT_OFF: &str = "so an old copy or an emptied store may go unnoticed; \
                       check the network, and the addresses in the cluster file on that machine";
const UNCHECKED: &str = "its public certificate was not checked, because no metrics show it";
const UNADOPTED: &str = "no shop identity yet; check that the nodes of each store can reach the other stores";

/// The results of the checks.
#[derive(Debug, Default)]
pub struct Checkup {
    /// By the name of the process, or of the admin.
    processes: BTreeMap<String, Checked>,
    exposure: Option<String>,
    pub(crate) copies: Copies,
}

#[derive(Debug, Default)]
struct Checked {
    /// `None` if no write was tried.
    write: Option<ProbeWriteReply>,
    inspection: Inspection,
    alarms: Vec<Alarm>,
    /// Overrides the process's own claim to be ready.
    fault: Option<String>,
    /// A lesser problem, or the reason why a check was skipped.
    error: Option<String>,
    warnings: Vec<String>,
    /// What to check, if its proof or ours was refused.
    refusal: Option<&'static str>,
}

impl Checkup {
    /// Also corrects `status`: a process that fails a write, presents an invalid certificate or does not serve the shop
    /// is not ready. Voters that it lacks are added.
    pub async fn full(config: &ClusterConfig, status: &mut ClusterStatus) -> Checkup {
        let mut admin = Checked::default();
        match tls::on_disk(config, Tls::ADMIN).pop() {
            Some(Validity::Invalid(why)) => admin.error = Some(why),
            Some(Validity::Expiring(when)) => admin.warnings.push(when),
            _ => {}
        }
        let (mut processes, prober) = (BTreeMap::new(), Prober::for_cluster(config));
        let mut copies = Copies::default();
        admin.error = admin.error.or(prober.as_ref().err().map(ToString::to_string));
        if let Ok(prober) = prober {
            add_unlisted_voters(&prober, &mut config.clone(), status).await;
            let is_node = |process: &ProcessStatus| process.syncs.is_some() && admin.error.is_none();
            let all = join_all(status.processes.iter().map(async |process| {
                let mut checked = Checked::default();
                if may_answer(process) {
                    let ((), refusal) =
                        join(checked.check_certificate(&prober, config, process), prober.refusal(process))
                            .await;
                    checked.refusal = checked.refusal.or(refusal);
                }
                if is_node(process) && checked.fault.is_none() {
                    checked.check_node(&prober, process).await;
                }
                if process.role.is_group()
                    && !process.answers()
                    && config.find(process.role, &process.name).is_err()
                {
                    checked.error = Some(UNLISTED.into());
                } else if process.role.is_group() && !process.answers() && is_local(&process.address) {
                    let state = agora_storage::unwritable_because(&config.data_of(&process.name));
                    checked.error = checked
                        .error
                        .or(state.map(|it| format!("its disk is {it}, which a restart does not cure")));
                }
                checked
            }));
            let surveyed = async {
                let survey = Survey::of_status(&prober, status).await;
                (survey.broken_links(&prober).await, survey)
            };
            // The file may lack a voter, or have its old address.
            let asked =
                status.processes.iter().map(|it| (it.role, &*it.name, is_node(it).then_some(&it.address)));
            let (all, (broken_links, survey), (found, silent)) =
                join3(all, surveyed, Copies::find(config, Some(&prober), asked.collect())).await;
            copies = found;
            if all.iter().filter_map(|checked| checked.write.as_ref()).any(|write| !write.cached) {
                refresh(&prober, status).await;
            }
            for (process, mut checked) in status.processes.iter_mut().zip(all) {
                if !checked.alarms.is_empty() {
                    process.set_alarms(checked.alarms);
                }
                process.set_customer_voters(&checked.inspection.members);
                survey.correct(process);
                checked.alarms = process.alarms.clone();
                if checked.fault.is_some() {
                    (process.ready, process.not_ready_because) = (false, checked.fault.clone());
                }
                processes.insert(process.name.clone(), checked);
            }
            for name in unadopted(status) {
                processes.entry(name).or_default().warnings.push(UNADOPTED.into());
            }
            for (name, stores) in broken_links {
                let checked = processes.entry(name).or_default();
                for store in checked.read("links to the other stores", stores) {
                    checked.warnings.push(format!("can't reach the {store}, {CUT_OFF}"));
                }
            }
            for (name, why) in silent {
                processes.entry(name).or_default().read::<()>("copies", Err(why));
            }
            for name in
                Role::GROUPS.into_iter().flat_map(|role| voters_without_address(status, &survey, role))
            {
                processes.insert(name, Checked { error: Some(UNLISTED.into()), ..Checked::default() });
            }
        }
        // Links to processes that are already reported would only add noise.
        let answers = |name: &str| {
            status.processes.iter().any(|it| {
                it.name == name && it.applied.is_some() && !it.stray && it.lasting_alarm().is_none()
            })
        };
        for (name, checked) in &mut processes {
            checked.inspection.unreachable.retain(|link| answers(name) && answers(&link.member));
        }
        processes.entry(Tls::ADMIN.into()).or_insert(admin);
        Checkup { processes, exposure: config.plaintext_warning(), copies }
    }

    /// Checks only which processes gave no status because of a refused proof.
    pub async fn of_refusals(config: &ClusterConfig, status: &ClusterStatus) -> Checkup {
        let Ok(prober) = Prober::for_cluster(config) else { return Checkup::default() };
        let checks = status.processes.iter().map(|process| async {
            let refusal = if may_answer(process) { prober.refusal(process).await } else { None };
            (process.name.clone(), Checked { refusal, ..Checked::default() })
        });
        Checkup { processes: join_all(checks).await.into_iter().collect(), ..Checkup::default() }
    }

    pub(crate) fn refusal(&self, process: &ProcessStatus) -> Option<&'static str> {
        self.processes.get(&process.name)?.refusal
    }

    /// The result of the test write through this node, if one was tried.
    pub(crate) fn write(&self, name: &str) -> Option<&ProbeWriteReply> {
        self.processes.get(name)?.write.as_ref()
    }

    /// Whether a link from or to this node is down although both ends answer.
    pub fn has_broken_link(&self, name: &str) -> bool {
        self.processes.iter().any(|(from, checked)| {
            checked.inspection.unreachable.iter().any(|link| from == name || link.member == name)
        })
    }

    /// An epoch or a term, as its leader recorded it.
    pub fn era(&self, leader: &str, number: u64) -> Option<&Era> {
        self.processes.get(leader)?.inspection.eras.iter().rfind(|era| era.number == number)
    }

    pub(crate) fn alarms(&self) -> Vec<String> {
        self.grouped(|checked| checked.alarms.iter().map(|alarm| alarm.detail.clone()).collect())
    }

    /// Broken links, and checks that could not be made.
    pub(crate) fn problems(&self) -> Vec<String> {
        // The nodes that miss the same peers are one side of a partition.
        let mut sides = BTreeMap::<Vec<&str>, (Vec<&str>, BTreeSet<&str>)>::new();
        for (name, Checked { inspection: Inspection { unreachable, .. }, .. }) in &self.processes {
            let missed = BTreeSet::from_iter(unreachable.iter().map(|link| link.member.as_str()));
            if !missed.is_empty() {
                let (side, reasons) = sides.entry(missed.into_iter().collect()).or_default();
                side.push(name);
                reasons.extend(unreachable.iter().map(|link| link.reason.as_str()));
            }
        }
        let links = sides.iter().filter_map(|(missed, (side, reasons))| {
            let is_mutual = sides.get(side).is_some_and(|(others, _)| others == missed);
            let [side, missed] = [side, missed].map(|names| names.join(", "));
            let why = Vec::from_iter(reasons.iter().copied()).join("; ");
            match is_mutual {
                true => (side < missed).then(|| format!("{side}: cut off from {missed}, both ways: {why}")),
                false => Some(format!("{side}: can't reach {missed}: {why}")),
            }
        });
        links.chain(self.grouped(|checked| checked.error.iter().cloned().collect())).collect()
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.exposure.iter().cloned().chain(self.grouped(|checked| checked.warnings.clone())).collect()
    }

    fn grouped(&self, remarks: impl Fn(&Checked) -> Vec<String>) -> Vec<String> {
        group_remarks(
            self.processes.iter().flat_map(|(name, checked)| {
                remarks(checked).into_iter().map(|remark| (name.as_str(), remark))
            }),
        )
    }
}

impl Checked {
    async fn check_certificate(&mut self, prober: &Prober, config: &ClusterConfig, process: &ProcessStatus) {
        match prober.certificate(process).await {
            Some(Ok(Validity::Invalid(why))) => {
                self.fault = Some(why);
                self.refusal = Some(CHECK_CERTIFICATES);
                return;
            }
            Some(Ok(Validity::Expiring(when))) => self.warnings.push(when),
            Some(Err(why)) if process.ready => {
                self.error = Some(format!("a new TLS connection failed: {why}"))
            }
            _ => {}
        }
        let public =
            config.certificates(&process.name).into_iter().find(|(_, usage)| *usage == Usage::Public);
        if let Some((files, _)) = public {
            match public_certificate(prober, config, process, &files.cert).await {
                Some(Validity::Invalid(why)) => self.error = Some(why),
                Some(Validity::Expiring(when)) => self.warnings.push(when),
                // Only a warning, since a sound frontend of release 407d57e gives the admin no metrics.
                None if process.ready => self.warnings.push(UNCHECKED.into()),
                _ => {}
            }
        }
        // Only a local process is known to read the files on this machine.
        let files = process.pid.map(|_| tls::on_disk(config, &process.name));
        for validity in files.into_iter().flatten() {
            if let Validity::Invalid(warning) | Validity::Expiring(warning) = validity
                && !self.warnings.contains(&warning)
            {
                self.warnings.push(warning);
            }
        }
    }

    async fn check_node(&mut self, prober: &Prober, node: &ProcessStatus) {
        if node.ready {
            match prober.probe_write(node.role, &node.address).await {
                Ok(write) => self.write = Some(write),
                Err(why) => self.error = Some(format!("can't probe writes: {why}")),
            }
        }
        if let Some(write) = self.write.as_ref().filter(|write| !write.error.is_empty()) {
            // An overloaded group still serves.
            let finding = if write.progressed { &mut self.error } else { &mut self.fault };
            *finding = Some(format!("a test write failed: {}", write.error));
        }
        self.alarms = self.read("alarms", prober.alarms(node.role, &node.address).await);
        let inspection = self.read("diagnostics", prober.inspect(node.role, &node.address).await);
        self.warnings.extend(Some(inspection.disk_warning.clone()).filter(|warning| !warning.is_empty()));
        if inspection.refuses_new_work {
            self.error.get_or_insert("refusing new work until a majority has disk space again".into());
        }
        if inspection.is_indexing {
            self.error.get_or_insert("refusing some searches until its text index is built".into());
        }
        self.inspection = inspection;
    }

    /// A check without an answer has not passed. A fault that is known already explains the silence.
    fn read<T: Default>(&mut self, what: &str, answer: Result<T, String>) -> T {
        if let (Err(why), None) = (&answer, &self.fault) {
            self.error.get_or_insert(format!("can't read its {what}: {why}"));
        }
        answer.unwrap_or_default()
    }
}

/// The customer group knows the names and addresses of its first members only from the cluster file. The shop's record
/// has their names, but also those of removed nodes, so it is used only if it leaves no doubt.
fn voters_without_address(status: &ClusterStatus, survey: &Survey, role: Role) -> Vec<String> {
    let voters = unprobed_voters(status, role);
    let holders = survey.described(role).filter_map(|(_, node)| node.record.as_ref()?.holder(node.store()));
    let mut names: BTreeSet<_> = holders.flat_map(|holder| holder.names.clone()).collect();
    names.retain(|name| !name.is_empty() && status.of_role(role).all(|node| node.name != *name));
    match names.len() == voters.len() {
        true => names.into_iter().collect(),
        false => voters.iter().map(|voter| format!("{voter} of the {role} group")).collect(),
    }
}

/// The nodes that serve without a shop identity, although no cluster version holds it back.
fn unadopted(status: &ClusterStatus) -> Vec<String> {
    let nodes = || status.processes.iter().filter(|node| node.role.is_group() && node.ready);
    let is_upgraded = nodes().all(|node| node.cluster_version >= Some(RECORD_VERSION));
    nodes().filter(|node| is_upgraded && node.shop.is_none()).map(|node| node.name.clone()).collect()
}

fn may_answer(process: &ProcessStatus) -> bool {
    !process.late && !matches!(process.condition, Condition::Dead | Condition::Paused)
}

/// From a frontend's metrics: a handshake would need the public name, which the cluster file lacks.
async fn public_certificate(
    prober: &Prober,
    config: &ClusterConfig,
    process: &ProcessStatus,
    file: &Path,
) -> Option<Validity> {
    // The directory may differ on its machine.
    let label = format!("{}\"}} ", file.file_name()?.to_str()?);
    let metrics = prober.metrics(config, &process.name).await?;
    let expiries =
        metrics.lines().filter(|line| line.starts_with("agora_certificate_expiry_timestamp_seconds"));
    let expiry = expiries.filter_map(|line| line.split_once(&label)?.1.parse().ok()).min()?;
    Some(Validity::until("the public certificate", UNIX_EPOCH.checked_add(Duration::from_secs(expiry))?))
}

/// Test writes move the positions and the sequencer's turn. A checksum keeps its position, and a node that does
/// not answer again keeps its first answer.
async fn refresh(prober: &Prober, status: &mut ClusterStatus) {
    tokio::time::sleep(SETTLE).await;
    let nodes = status.processes.iter_mut().filter(|node| node.applied.is_some() && node.checksum.is_none());
    join_all(nodes.map(|node| prober.fill(node, Checksums::Skip))).await;
}

#[cfg(test)]
mod tests;
