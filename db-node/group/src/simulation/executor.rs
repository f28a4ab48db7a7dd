//! A deterministic single-threaded executor with virtual time.
//!
//! Each step polls a ready task, chosen by the seeded generator from the sorted task ids, so wake order does
//! not matter. When no task is ready, tokio's paused clock jumps to the next timer. A task inherits the
//! simulated process of its parent, and a process can be paused or killed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use agora_group_replica::runtime::{self, JoinHandle, Simulator};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The seed with which disks have no latency spikes, for tests that measure time.
pub(super) const QUIET: u64 = 1;
/// This many steps at one instant count as a livelock.
const STEPS_MAX: u64 = 2_000_000;
/// A simulation that exceeds this virtual time counts as hung.
const TIME_MAX: Duration = Duration::from_secs(1200);
/// The wall clock at the start.
const EPOCH_MS: u64 = 1_700_000_000_000;
/// The maximum simulated duration of a blocking task.
const WORK_MAX: Duration = Duration::from_millis(3);

/// A simulated process, or `None` for the test itself and the network.
pub(crate) type Process = Option<usize>;

struct Task {
    process: Process,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

#[derive(Default)]
struct Ready {
    tasks: BTreeSet<u64>,
    executor: Option<Waker>,
}

struct TaskWaker {
    task: u64,
    ready: Arc<Mutex<Ready>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let executor = {
            let mut ready = self.ready.lock();
            ready.tasks.insert(self.task);
            ready.executor.take()
        };
        if let Some(executor) = executor {
            executor.wake();
        }
    }
}

struct Executor {
    seed: u64,
    tasks: RefCell<BTreeMap<u64, Task>>,
    ready: Arc<Mutex<Ready>>,
    paused: RefCell<BTreeSet<usize>>,
    clocks_ahead_ms: RefCell<BTreeMap<usize, i64>>,
    random: RefCell<StdRng>,
    current: Cell<Process>,
    next_task: Cell<u64>,
    begun: Instant,
    steps: Cell<(u64, Duration)>,
    trace: RefCell<DefaultHasher>,
}

thread_local! {
    static RUNNING: RefCell<Option<Rc<Executor>>> = const { RefCell::new(None) };
}

fn running() -> Option<Rc<Executor>> {
    RUNNING.with_borrow(Clone::clone)
}

/// The seed of the simulation, if one runs.
pub(crate) fn seed() -> Option<u64> {
    running().map(|executor| executor.seed)
}

/// Runs a simulation. Returns its result and a hash of its schedule.
pub(crate) fn run<T: 'static>(seed: u64, main: impl Future<Output = T> + 'static) -> (T, u64) {
    run_boxed(seed, Box::pin(main))
}

/// Boxed, so that the runtime is compiled once for each `T` and not once for each test.
fn run_boxed<T: 'static>(seed: u64, main: Pin<Box<dyn Future<Output = T>>>) -> (T, u64) {
    let tokio = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    tokio.unwrap().block_on(async move {
        let executor = Rc::new(Executor::new(seed));
        RUNNING.set(Some(Rc::clone(&executor)));
        runtime::set_simulator(Some(&Installed));
        let _end = End;
        let done = Rc::new(RefCell::new(None));
        let result = Rc::clone(&done);
        executor.begin(None, Box::pin(async move { *result.borrow_mut() = Some(main.await) }));
        let result = std::future::poll_fn(|context| {
            executor.run_until_idle(context, || done.borrow().is_some());
            done.borrow_mut().take().map_or(Poll::Pending, Poll::Ready)
        });
        let result = tokio::task::unconstrained(result).await;
        let trace = executor.trace.borrow().finish();
        (result, trace)
    })
}

/// Drops all tasks and uninstalls the executor, even on a panic.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        if let Some(executor) = running() {
            let tasks = std::mem::take(&mut *executor.tasks.borrow_mut());
            drop(tasks);
        }
        runtime::set_simulator(None);
        RUNNING.set(None);
    }
}

impl Executor {
    fn new(seed: u64) -> Executor {
        Executor {
            seed,
            tasks: RefCell::default(),
            ready: Arc::default(),
            paused: RefCell::default(),
            clocks_ahead_ms: RefCell::default(),
            random: RefCell::new(StdRng::seed_from_u64(seed)),
            current: Cell::new(None),
            next_task: Cell::new(0),
            begun: Instant::now(),
            steps: Cell::new((0, Duration::ZERO)),
            trace: RefCell::new(DefaultHasher::new()),
        }
    }

    fn begin(&self, process: Process, future: Pin<Box<dyn Future<Output = ()>>>) {
        let number = self.next_task.replace(self.next_task.get() + 1);
        self.tasks.borrow_mut().insert(number, Task { process, future });
        self.ready.lock().tasks.insert(number);
    }

    fn run_until_idle(&self, context: &Context<'_>, done: impl Fn() -> bool) {
        self.ready.lock().executor = Some(context.waker().clone());
        while !done()
            && let Some(number) = self.draw()
        {
            self.step(number);
        }
    }

    /// Draws one of the tasks that are ready and not paused.
    fn draw(&self) -> Option<u64> {
        let (tasks, paused) = (self.tasks.borrow(), self.paused.borrow());
        let mut ready = self.ready.lock();
        // Ignore wakeups of finished tasks.
        ready.tasks.retain(|number| tasks.contains_key(number));
        let may_run = |number: &&u64| {
            tasks.get(number).is_some_and(|task| task.process.is_none_or(|at| !paused.contains(&at)))
        };
        let candidates: Vec<u64> = ready.tasks.iter().filter(may_run).copied().collect();
        let drawn = match candidates.as_slice() {
            [] => return None,
            [only] => *only,
            several => several[self.random.borrow_mut().random_range(0..several.len())],
        };
        ready.tasks.remove(&drawn);
        Some(drawn)
    }

    fn step(&self, number: u64) {
        let now = self.begun.elapsed();
        let (steps, since) = self.steps.get();
        self.steps.set(if since == now { (steps + 1, now) } else { (0, now) });
        assert!(steps < STEPS_MAX && now < TIME_MAX, "the simulation is stuck at {now:?}");
        (number, now).hash(&mut *self.trace.borrow_mut());
        let Some(mut task) = self.tasks.borrow_mut().remove(&number) else { return };
        let waker = Waker::from(Arc::new(TaskWaker { task: number, ready: Arc::clone(&self.ready) }));
        let outside = self.current.replace(task.process);
        let polled = task.future.as_mut().poll(&mut Context::from_waker(&waker));
        match polled {
            Poll::Pending => drop(self.tasks.borrow_mut().insert(number, task)),
            Poll::Ready(()) => drop(task),
        }
        self.current.set(outside);
    }
}

/// Gives the members' code the executor that runs on this thread.
struct Installed;

impl Simulator for Installed {
    /// The task belongs to the caller's process.
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let executor = running().unwrap();
        executor.begin(executor.current.get(), task);
    }

    /// Runs the work inline, after a random delay.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let takes = self.random_below(WORK_MAX);
        self.spawn(Box::pin(async move {
            if takes > WORK_MAX / 2 {
                tokio::time::sleep(takes).await;
            }
            work();
        }));
    }

    fn random_below(&self, limit: Duration) -> Duration {
        random_below(limit).unwrap()
    }

    fn random_id(&self) -> u128 {
        draw(|random| random.random()).unwrap()
    }

    /// The calling process's wall clock.
    fn clock_ms(&self) -> u64 {
        let executor = running().unwrap();
        let passed = u64::try_from(executor.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        let ahead = executor.current.get().and_then(|at| executor.clocks_ahead_ms.borrow().get(&at).copied());
        (EPOCH_MS + passed).saturating_add_signed(ahead.unwrap_or(0))
    }
}

/// Runs a task in a process of the simulation.
pub(crate) fn spawn_on<T: 'static>(
    process: Process,
    task: impl Future<Output = T> + 'static,
) -> JoinHandle<T> {
    let (give, result) = oneshot::channel();
    if let Some(executor) = running() {
        let task = async move {
            // The task may be detached.
            let _ = give.send(task.await);
        };
        executor.begin(process, Box::pin(task));
    }
    JoinHandle::Simulated(result)
}

/// Drops all tasks of a process. Must be called from outside that process.
pub(crate) fn kill(process: usize) {
    let Some(executor) = running() else { return };
    resume(process);
    let tasks = executor.tasks.borrow();
    let its: Vec<u64> =
        tasks.iter().filter(|(_, task)| task.process == Some(process)).map(|(number, _)| *number).collect();
    drop(tasks);
    for number in its {
        let task = executor.tasks.borrow_mut().remove(&number);
        drop(task);
    }
}

pub(crate) fn pause(process: usize) {
    if let Some(executor) = running() {
        executor.paused.borrow_mut().insert(process);
    }
}

pub(crate) fn resume(process: usize) {
    if let Some(executor) = running() {
        executor.paused.borrow_mut().remove(&process);
    }
}

pub(crate) fn is_paused(process: usize) -> bool {
    running().is_some_and(|executor| executor.paused.borrow().contains(&process))
}

/// Sets a process's clock skew.
pub(crate) fn set_clock_ahead(process: usize, ms: i64) {
    if let Some(executor) = running() {
        executor.clocks_ahead_ms.borrow_mut().insert(process, ms);
    }
}

/// Draws from the simulation's randomness, if one runs.
pub(crate) fn draw<T>(draw: impl FnOnce(&mut StdRng) -> T) -> Option<T> {
    running().map(|executor| draw(&mut executor.random.borrow_mut()))
}

/// From here on, the run draws other numbers than one with the same seed that does not call this.
pub(crate) fn reseed() {
    draw(|random| *random = StdRng::seed_from_u64(random.random()));
}

/// A random duration below `limit`, if a simulation runs.
pub(crate) fn random_below(limit: Duration) -> Option<Duration> {
    draw(|random| random.random_range(Duration::ZERO..limit))
}

#[test]
fn only_the_thread_of_a_simulation_is_simulated_and_only_while_it_runs() {
    let look = || (runtime::is_simulated(), runtime::scaled("real", "small"));
    let (seen, _) = run(QUIET, async move { [look(), std::thread::spawn(look).join().unwrap()] });
    assert_eq!((seen, look()), ([(true, "small"), (false, "real")], (false, "real")));
}
