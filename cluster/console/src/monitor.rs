//! The polling loop. Faults are published at the next tick, and counters once a second.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agora_net::faults::Faults;
use agora_runtime::{ClusterConfig, Role};
use futures::FutureExt;
use tokio_util::task::AbortOnDropHandle;

use crate::backend::{Launcher, Observer, Target};
use crate::board::Board;
use crate::events::Announcer;
use crate::probes::{Probe, State, retarget};
use crate::slots::Slots;
use crate::topology::Topology;
use crate::{logs, scenario};

const TICK: Duration = Duration::from_millis(50);
/// Ticks between probes. With the detector's 150 ms, silence shows within 0.4 s.
const PROBE_TICKS: u64 = 4;
/// Ticks between frames. Also between probes of local processes in a calm cluster: the launcher reports their faults.
const FRAME_TICKS: u64 = 20;
const CALM_AFTER: Duration = Duration::from_secs(3);

pub async fn run(observer: Arc<dyn Observer>, launcher: Option<Arc<dyn Launcher>>, board: Arc<Board>) {
    let mut announcer = Announcer::default();
    loop {
        board.watched().await;
        poll(&observer, launcher.as_deref(), &board, &mut announcer).await;
        announcer.pause();
        board.update(|view| view.topology = None);
    }
}

/// Returns when the last page has closed.
async fn poll(
    observer: &Arc<dyn Observer>,
    launcher: Option<&dyn Launcher>,
    board: &Board,
    announcer: &mut Announcer,
) {
    let (mut probes, mut slots) = (Vec::<Probe>::new(), Slots::default());
    let (mut shown, mut changed) = (Topology::default(), Instant::now());
    let mut eras = board.read(|view| view.eras.clone());
    let (mut shown_faults, mut reading_logs) = (Faults::default(), None);
    for tick in (0_u64..).take_while(|_| board.is_watched()) {
        let (config, is_frame) = (observer.config(), tick.is_multiple_of(FRAME_TICKS));
        if is_frame {
            retarget(&mut probes, &config);
            collect(&mut probes, launcher, &config);
        }
        // Between two frames, when the probes have answered.
        if tick % FRAME_TICKS == FRAME_TICKS / 2 && reading_logs.is_none() {
            reading_logs =
                Some(AbortOnDropHandle::new(tokio::spawn(logs::read(Arc::clone(observer), &probes))));
        }
        if tick.is_multiple_of(PROBE_TICKS) {
            let all = is_frame
                || changed.elapsed() < CALM_AFTER
                || probes.iter().any(|it| it.state() == State::Starting);
            // All at once, so that their log positions can be compared.
            probes
                .iter_mut()
                .filter(|probe| all || probe.life.is_none())
                .for_each(|probe| probe.send(observer));
        }
        tokio::time::sleep(TICK).await;
        let faults = collect(&mut probes, launcher, &config);
        let now = Topology::of(&probes, &config);
        if !now.has_same_state(&shown) || faults != shown_faults {
            changed = Instant::now();
        } else if !is_frame {
            continue;
        }
        shown = now.clone();
        eras.observe(&probes);
        now.ring.iter().for_each(|ring| slots.observe(ring, &eras.epochs));
        let logs = reading_logs.take_if(|task| task.is_finished()).and_then(|task| task.now_or_never()?.ok());
        board.update(|view| {
            view.show_faults(&faults);
            view.logs = logs.unwrap_or(std::mem::take(&mut view.logs));
            announcer.events(&now, &eras).into_iter().for_each(|(tone, text)| view.log(tone, text));
            (view.eras, view.awaited) = (eras.clone(), scenario::awaited(&now));
            (view.topology, view.slots) = (Some(now), slots.recent.clone());
        });
        shown_faults = faults;
    }
}

/// Returns the network's faults.
fn collect(probes: &mut [Probe], launcher: Option<&dyn Launcher>, config: &ClusterConfig) -> Faults {
    let faults = launcher.map(Launcher::faults).unwrap_or_default();
    for probe in probes {
        probe.collect(launcher.and_then(|launcher| launcher.life(&probe.target.name)));
        probe.is_isolated = !faults.sides.is_empty() && is_isolated(&probe.target, &faults, config);
    }
    faults
}

/// Whether a process is alone on its side, or cut off from the majority of a group without which it can't serve.
fn is_isolated(Target { name, role, .. }: &Target, faults: &Faults, config: &ClusterConfig) -> bool {
    let lacks = |group: Role| {
        let nodes = config.endpoints(group);
        2 * nodes.iter().filter(|node| faults.connects(name, &node.name)).count() <= nodes.len()
    };
    config.processes().all(|(_, other, _)| other == name || !faults.connects(name, other))
        || if role.is_group() { lacks(*role) } else { lacks(Role::Customer) || lacks(Role::Product) }
}

#[test]
fn the_side_without_a_majority_is_isolated_whichever_side_was_named() {
    let config = ClusterConfig::standard("data".into(), || ([127, 0, 0, 1], 1).into());
    let isolated = |named: &str| {
        let mut faults = Faults::default();
        faults.partition(named.split(' ').map(Into::into).collect());
        let all = Target::all(&config).into_iter().filter(|it| it.role != Role::Seller);
        Vec::from_iter(all.filter(|it| is_isolated(it, &faults, &config)).map(|it| it.name)).join(" ")
    };
    assert_eq!(isolated("financial"), "financial");
    assert_eq!(isolated("product-1 product-2 buyer-1"), "product-1 product-2 buyer-1");
    assert_eq!(
        isolated("product-1 product-2 product-3"),
        "product-4 product-5 buyer-1 buyer-2 buyer-3 buyer-4"
    );
}
