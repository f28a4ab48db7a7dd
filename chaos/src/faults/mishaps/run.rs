//! Carries out the plan, one mishap after another.

use agora_checker::check::Check;
use agora_checker::history::Recorder;
use agora_proto::alarm::Kind;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::operator::{Operator, WORK_FOR};
use super::verdict::expect_healthy;
use crate::faults::{InjectError, Injector, Plan};
use crate::subject::Subject;

impl Injector {
    /// Like [`Injector::carry_out`], but ends at the first violation. `stop` leaves the current mishap unrepaired.
    pub(crate) async fn carry_out_mishaps(
        &self,
        plan: &Plan,
        recorder: &Recorder,
        stop: &CancellationToken,
    ) -> (Result<(), InjectError>, Option<Check>) {
        let Subject::Own(cluster) = &self.cluster else { return (Ok(()), None) };
        let (began, mut done, mut wrong, mut undecided) = (Instant::now(), 0, Vec::new(), Vec::new());
        let all = async {
            let verdict = expect_healthy(cluster, &[], self.ready_within).await;
            wrong.extend(verdict.err().map(|what| format!("before any mishap, {what}")));
            for (step, mishap) in plan.steps.iter().filter_map(|step| Some((step, step.mishap?))) {
                let is_over = !step.patient && began.elapsed() > plan.length;
                let Some(role) = step.target.role().filter(|_| wrong.is_empty() && !is_over) else { break };
                sleep_until(began + step.at).await;
                if recorder.full().is_cancelled() {
                    undecided
                        .extend(step.patient.then(|| "the mishaps after the operation limit".to_owned()));
                    break;
                }
                let label = format!("the {role} group, {}", mishap.name());
                Operator { injector: self, cluster, recorder, step, mishap, role, label }
                    .run(&mut wrong)
                    .await?;
                done += 1;
                sleep(WORK_FOR).await;
            }
            Ok(())
        };
        let outcome = stop.run_until_cancelled(Box::pin(all)).await.unwrap_or(Ok(()));
        let guarantee = "each mishap repairs itself, raises its alarm or stops nobody, and `health` says so";
        (outcome, Some(Check { undecided, ..Check::told("mishaps", guarantee, done, &wrong) }))
    }
}

impl Operator<'_> {
    /// Adds the violations to `wrong`.
    async fn run(&self, wrong: &mut Vec<String>) -> Result<(), InjectError> {
        let Operator { cluster, label, .. } = self;
        let within = self.injector.ready_within;
        match self.mishap.alarm() {
            Some(Kind::Damaged) => Box::pin(self.run_with_repairs(wrong)).await?,
            Some(alarm) => self.run_with_alarm(alarm, wrong).await?,
            None => {
                let verdict = Box::pin(self.run_with_leftovers()).await?;
                wrong.extend(verdict.err().map(|what| format!("{label}: while it lasts, {what}")));
            }
        }
        let verdict = expect_healthy(cluster, &[], within).await;
        wrong.extend(verdict.err().map(|what| format!("{label}: after its repair, {what}")));
        Ok(())
    }
}
