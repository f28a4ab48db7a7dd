//! Which processors threads and processes run on: whoever measures a cluster from its own machine keeps off the processors that
//! the cluster has, as a caller on another machine would.

use std::io;

/// Some of this machine's processors, by the system's numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cores(Vec<usize>);

impl Cores {
    /// The processors that this thread may use, as two parts that have none in common; the first has one more if they are odd.
    /// None: there is one only, or the system can't bind threads to processors.
    pub fn halves() -> Option<[Cores; 2]> {
        let mut all = system::get().ok()?;
        let rest = all.split_off(all.len().div_ceil(2));
        (!rest.is_empty()).then_some([Cores(all), Cores(rest)])
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// From now on this thread, and whatever it starts, runs on these alone.
    ///
    /// # Errors
    /// The system does not allow it.
    pub fn stay(&self) -> io::Result<()> {
        system::set(&self.0)
    }

    /// Does something with this thread on these alone: processes that it starts meanwhile are bound to them for good.
    ///
    /// # Errors
    /// The system does not allow it, and then nothing is done; or what is done fails.
    pub fn meanwhile<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let before = Back(system::get()?);
        self.stay()?;
        let done = work();
        drop(before);
        done
    }
}

/// Where a thread goes back to, also when what it did panics.
struct Back(Vec<usize>);

impl Drop for Back {
    fn drop(&mut self) {
        if let Err(error) = system::set(&self.0) {
            tracing::warn!(%error, "could not move a thread off the cluster's CPUs");
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::io;

    use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
    use nix::unistd::Pid;

    /// The calling thread.
    const SELF: Pid = Pid::from_raw(0);

    pub fn get() -> io::Result<Vec<usize>> {
        let set = sched_getaffinity(SELF)?;
        Ok((0..CpuSet::count()).filter(|core| set.is_set(*core).unwrap_or(false)).collect())
    }

    pub fn set(cores: &[usize]) -> io::Result<()> {
        let mut set = CpuSet::new();
        for core in cores {
            set.set(*core)?;
        }
        Ok(sched_setaffinity(SELF, &set)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;

    pub fn get() -> io::Result<Vec<usize>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn set(_: &[usize]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn halves_have_nothing_in_common_and_are_all_there_is() {
        let all = system::get().unwrap();
        match Cores::halves() {
            None => assert_eq!(all.len(), 1),
            Some([ours, others]) => {
                assert_eq!([ours.0.clone(), others.0.clone()].concat(), all);
                assert!(ours.count() - others.count() <= 1 && others.count() > 0);
            }
        }
    }

    #[test]
    fn a_process_stays_where_it_was_started_and_the_thread_goes_back() {
        let before = system::get().unwrap();
        let one = Cores(vec![before[0]]);
        let told = one.meanwhile(|| Command::new("nproc").env_remove("OMP_NUM_THREADS").output()).unwrap();
        assert_eq!(String::from_utf8_lossy(&told.stdout).trim(), "1", "{told:?}");
        assert_eq!(system::get().unwrap(), before);
        one.meanwhile(|| -> io::Result<()> { Err(io::ErrorKind::Other.into()) }).unwrap_err();
        assert_eq!(system::get().unwrap(), before);
    }

    #[test]
    fn nothing_is_started_where_it_may_not_run() {
        let nowhere = Cores(vec![]);
        nowhere.meanwhile(|| -> io::Result<()> { panic!("it was started") }).unwrap_err();
    }
}
