//! Facts and counters of this machine, read from `/proc`. Each is `None` where the system lacks it.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::num::NonZero;
use std::path::Path;
use std::time::Duration;

/// The unit of CPU times in `/proc`, fixed by the kernel's ABI (`USER_HZ`).
const TICK_MS: u64 = 10;
const SECTOR_BYTES: u64 = 512;
/// In `/proc/stat`. The columns after it are already included in earlier ones.
const STEAL_COLUMN: usize = 7;
/// User, nice and system time come first there.
const BUSY_COLUMNS: usize = 3;
/// In `/proc/PID/stat`, after the command name. Each is the user time, and the system time follows.
const OWN_TIME_COLUMN: usize = 11;
const ENDED_CHILDREN_TIME_COLUMN: usize = 13;

/// The number of CPUs that this thread may use.
pub fn cpus() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

/// CPUs, memory and operating system in one line.
pub fn description() -> String {
    let [cpus, memory, os] = ["/proc/cpuinfo", "/proc/meminfo", "/etc/os-release"]
        .map(|path| read_to_string(path).unwrap_or_default());
    let count = cpus.lines().filter(|line| line.starts_with("processor")).count();
    let model = field(&cpus, "model name").unwrap_or(std::env::consts::ARCH);
    let gib = bytes_field(&memory, "MemTotal").unwrap_or(0) as f64 / f64::from(1 << 30);
    let release: Vec<_> = ["NAME", "VERSION_ID"].iter().filter_map(|key| field(&os, key)).collect();
    format!("{count} logical CPUs ({model}), {gib:.0} GiB, Linux ({})", release.join(" "))
}

/// User and system time of all threads of a process.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    parse_cpu_time(&read_to_string(format!("/proc/{pid}/stat")).ok()?, OWN_TIME_COLUMN)
}

/// The CPU time of this process and its children: these, which still run, and those that have ended.
pub fn family_cpu_time(children: impl Iterator<Item = u32>) -> Option<Duration> {
    let stat = read_to_string("/proc/self/stat").ok()?;
    let own = parse_cpu_time(&stat, OWN_TIME_COLUMN)? + parse_cpu_time(&stat, ENDED_CHILDREN_TIME_COLUMN)?;
    Some(own + children.filter_map(cpu_time).sum::<Duration>())
}

fn parse_cpu_time(stat: &str, column: usize) -> Option<Duration> {
    // The command name may contain spaces and parentheses.
    let mut columns = stat.rsplit_once(')')?.1.split_whitespace().skip(column);
    let mut ticks = || columns.next()?.parse::<u64>().ok();
    ticks()?.checked_add(ticks()?)?.checked_mul(TICK_MS).map(Duration::from_millis)
}

/// The context switches of each thread of a process, by thread id. Those of a thread that has ended are lost.
pub fn context_switches(pid: u32) -> BTreeMap<u32, u64> {
    let threads = read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let read = |thread: std::fs::DirEntry| {
        let status = read_to_string(thread.path().join("status")).ok()?;
        let count = |kind| field(&status, kind)?.parse::<u64>().ok();
        let id = thread.file_name().to_str()?.parse().ok()?;
        Some((id, count("voluntary_ctxt_switches")? + count("nonvoluntary_ctxt_switches")?))
    };
    threads.filter_map(read).collect()
}

pub fn resident_bytes(pid: u32) -> Option<u64> {
    bytes_field(&read_to_string(format!("/proc/{pid}/status")).ok()?, "VmRSS")
}

/// The value of a `key: value` or `key="value"` line.
fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let value =
        text.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix([':', '=']))?;
    Some(value.trim().trim_matches('"'))
}

fn bytes_field(text: &str, key: &str) -> Option<u64> {
    field(text, key)?.strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Bytes written by all disks. The per-process counters are useless here: they count dirtied memory, which
/// is many times more with large pages.
pub fn disk_bytes_written() -> Option<u64> {
    Some(read_to_string("/proc/diskstats").ok()?.lines().filter_map(parse_disk).sum())
}

/// Skips partitions and stacked devices, whose writes would count twice.
fn parse_disk(line: &str) -> Option<u64> {
    let mut columns = line.split_whitespace();
    let (name, sectors) = (columns.nth(2)?, columns.nth(6)?.parse::<u64>().ok()?);
    let is_partition = Path::new("/sys/class/block").join(name).join("partition").exists();
    let is_virtual = ["loop", "ram", "zram", "dm-", "md"].iter().any(|kind| name.starts_with(kind));
    (!is_partition && !is_virtual).then_some(sectors * SECTOR_BYTES)
}

/// The time since boot of the CPUs that this thread may use, and the part that the hypervisor gave to other guests.
///
/// Steal time is the measurable part of the noise: 20 % of it doubles the latency of a call that needs
/// several wake-ups in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticks {
    all: u64,
    busy: u64,
    stolen: u64,
}

impl Ticks {
    pub fn now() -> Option<Ticks> {
        Ticks::read(&read_to_string("/proc/stat").ok()?, &agora_launcher::Cores::allowed()?)
    }

    fn read(stat: &str, cpus: &[usize]) -> Option<Ticks> {
        cpus.iter().try_fold(Ticks { all: 0, busy: 0, stolen: 0 }, |sum, cpu| {
            let line = stat.lines().find_map(|line| line.strip_prefix(&format!("cpu{cpu} ")))?;
            let columns = line.split_whitespace().take(STEAL_COLUMN + 1);
            let ticks: Vec<u64> = columns.map(|column| column.parse().ok()).collect::<Option<_>>()?;
            Some(Ticks {
                all: sum.all + ticks.iter().sum::<u64>(),
                busy: sum.busy + ticks.iter().take(BUSY_COLUMNS).sum::<u64>(),
                stolen: sum.stolen + ticks.get(STEAL_COLUMN)?,
            })
        })
    }
}

/// Steal time between two readings.
pub fn steal_percent(before: Option<Ticks>, after: Option<Ticks>) -> Option<f64> {
    let (before, after) = (before?, after?);
    percent(after.stolen.checked_sub(before.stolen)?, before, after)
}

/// The share of those CPUs that other processes took between two readings, in which ours took `own`.
pub fn others_percent(before: Option<Ticks>, after: Option<Ticks>, own: Duration) -> Option<f64> {
    let (before, after) = (before?, after?);
    let busy = after.busy.checked_sub(before.busy)?;
    percent(busy.saturating_sub(own.as_millis() as u64 / TICK_MS), before, after)
}

fn percent(ticks: u64, before: Ticks, after: Ticks) -> Option<f64> {
    let all = after.all.checked_sub(before.all).filter(|all| *all > 0)?;
    Some((ticks as f64 / all as f64 * 1000.0).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn steal_is_a_share_of_the_allowed_cpus_ticks_without_guest_time() {
        let before = Ticks::read(
            "cpu  9\ncpu0 10 0 10 20 0 0 0 10 5 0\ncpu1 1 1 1 1 1 1 1 1\ncpu10 0 0 0 50 0 0 0 0\n",
            &[0, 10],
        );
        let after = Ticks::read(
            "cpu  9\ncpu0 60 0 10 45 0 0 0 35 50 0\ncpu1 9 9 9 9 9 9 9 9\ncpu10 0 0 50 100 0 0 0 0\n",
            &[0, 10],
        );
        assert_eq!(steal_percent(before, after), Some(12.5));
        let others = |own_ms| others_percent(before, after, Duration::from_millis(own_ms));
        assert_eq!([0, 400, 2_000].map(others), [Some(50.0), Some(30.0), Some(0.0)]);
        assert_eq!(
            (steal_percent(after, before), steal_percent(before, before), steal_percent(None, after)),
            (None, None, None)
        );
        assert_eq!((Ticks::read("cpu0 1 2 3 4\n", &[0]), Ticks::read("", &[0])), (None, None));
    }

    #[test]
    fn only_physical_disks_count() {
        let lines =
            [" 254 0 disk-of-a-test 9 0 8 1 7 0 3 5 0 0 0", " 7 0 loop0 1 1 1 1 1 1 99 1 0 0 0", "nonsense"];
        assert_eq!(lines.map(parse_disk), [Some(3 * 512), None, None]);
    }

    #[test]
    fn process_counters_parse_whatever_the_command_name() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..200 {
            let name: String =
                (0..15).map(|_| [' ', ')', '(', '7', ':'][random.random_range(0..5)]).collect();
            let [user, system, kib] = random.random::<[u32; 3]>().map(u64::from);
            let stat = format!("9 ({name}) S 1 2 3 4 5 6 7 8 9 10 {user} {system} 11 12");
            assert_eq!(
                parse_cpu_time(&stat, OWN_TIME_COLUMN),
                Some(Duration::from_millis(10 * (user + system)))
            );
            assert_eq!(parse_cpu_time(&stat, ENDED_CHILDREN_TIME_COLUMN), Some(Duration::from_millis(230)));
            assert_eq!(
                bytes_field(&format!("Name:\t{name}\nVmRSS:\t  {kib} kB\n"), "VmRSS"),
                Some(kib << 10)
            );
            assert_eq!((parse_cpu_time(&name, OWN_TIME_COLUMN), bytes_field(&name, "VmRSS")), (None, None));
        }
    }

    #[test]
    fn this_process_uses_memory_and_cpu() {
        let pid = std::process::id();
        assert!(resident_bytes(pid) > Some(100_000));
        let before = cpu_time(pid).unwrap();
        while cpu_time(pid).unwrap() <= before {}
    }

    #[test]
    fn each_sleep_is_a_context_switch() {
        let before = context_switches(std::process::id());
        (0..20).for_each(|_| std::thread::sleep(Duration::from_millis(1)));
        let after = context_switches(std::process::id());
        assert!(after.iter().any(|(thread, count)| before.get(thread).is_some_and(|was| *count >= was + 10)));
    }
}
