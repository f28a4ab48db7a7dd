//! CPU affinity, which keeps a local load generator off the cluster's CPUs.

use std::io;

/// A set of CPUs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cores(Vec<usize>);

impl Cores {
    /// The numbers of the CPUs that this thread may use, if the system says.
    pub fn allowed() -> Option<Vec<usize>> {
        system::get().ok()
    }

    /// Splits this thread's CPUs into two disjoint halves; the first gets the odd one. `None` with a single
    /// CPU, or without affinity support.
    pub fn halves() -> Option<[Cores; 2]> {
        let mut all = system::get().ok()?;
        let rest = all.split_off(all.len().div_ceil(2));
        (!rest.is_empty()).then_some([Cores(all), Cores(rest)])
    }

    /// The number of CPUs.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Pins this thread, and all that it later spawns, to these CPUs.
    ///
    /// # Errors
    /// The system refuses.
    pub fn stay(&self) -> io::Result<()> {
        system::set(&self.0)
    }

    /// Pins this thread to these CPUs while `work` runs. Processes that it spawns stay pinned.
    ///
    /// # Errors
    /// The system refuses, and `work` is not run; or `work` fails.
    pub fn meanwhile<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let before = AffinityGuard(system::get()?);
        self.stay()?;
        let done = work();
        drop(before);
        done
    }
}

/// Restores a thread's affinity, also after a panic.
struct AffinityGuard(Vec<usize>);

impl Drop for AffinityGuard {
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
    fn halves_partition_the_cpus() {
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
    fn a_child_stays_pinned_and_the_threads_affinity_is_restored() {
        let before = system::get().unwrap();
        let one = Cores(vec![before[0]]);
        let output = one.meanwhile(|| Command::new("nproc").env_remove("OMP_NUM_THREADS").output()).unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "1", "{output:?}");
        assert_eq!(system::get().unwrap(), before);
        one.meanwhile(|| -> io::Result<()> { Err(io::ErrorKind::Other.into()) }).unwrap_err();
        assert_eq!(system::get().unwrap(), before);
    }

    #[test]
    fn work_is_skipped_if_pinning_fails() {
        let nowhere = Cores(vec![]);
        nowhere.meanwhile(|| -> io::Result<()> { panic!("it was started") }).unwrap_err();
    }
}
