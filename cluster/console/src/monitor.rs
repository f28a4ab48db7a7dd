//! The polling loop. Faults are published at the next tick, and counters once a second.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::backend::{Launcher, Observer};
use crate::board::Board;
use crate::events::Announcer;
use crate::probes::{Probe, State, retarget};
use crate::scenario;
use crate::slots::Slots;
use crate::topology::Topology;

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
    for tick in (0_u64..).take_while(|_| board.is_watched()) {
        let (config, is_frame) = (observer.config(), tick.is_multiple_of(FRAME_TICKS));
        if is_frame {
            retarget(&mut probes, &config);
            collect(&mut probes, launcher, board);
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
        collect(&mut probes, launcher, board);
        let now = Topology::of(&probes, &config);
        if !now.has_same_state(&shown) {
            changed = Instant::now();
        } else if !is_frame {
            continue;
        }
        shown = now.clone();
        eras.observe(&probes);
        now.ring.iter().for_each(|ring| slots.observe(ring, &eras.epochs));
        board.update(|view| {
            announcer.events(&now, &eras).into_iter().for_each(|(tone, text)| view.log(tone, text));
            (view.eras, view.awaited) = (eras.clone(), scenario::awaited(&now));
            (view.topology, view.slots) = (Some(now), slots.recent.clone());
        });
    }
}

fn collect(probes: &mut [Probe], launcher: Option<&dyn Launcher>, board: &Board) {
    for probe in probes {
        probe.collect(launcher.and_then(|launcher| launcher.life(&probe.target.name)));
        probe.is_isolated = board.read(|view| view.isolated.contains(&probe.target.name));
    }
}
