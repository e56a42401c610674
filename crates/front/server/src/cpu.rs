//! How much CPU time this node has, and how much of it is idle, for the scheduler of background work and for the balancer.
//!
//! Invariant: time is idle only if it is so on the cores that the process may use, and within the quota of each of its control groups. A core that
//! waits for a disk is not idle, because background work needs that disk too. What cannot be read sets no limit.
//! For the balancer, only the quotas count if there are any: clients take their part of a busy machine, whereas background work should not.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use replica::pace::{CpuMeter, CpuUse};
use rustix::time::{ClockId, clock_gettime};

use crate::cgroup;

/// The cores and quotas of a running process can change. They are looked up again after this time.
const BOUNDS_KEPT: Duration = Duration::from_secs(2);

/// The meter of the operating system. It reads nothing before its first sample.
#[derive(Default)]
pub(crate) struct SystemCpu {
    last: Mutex<Option<(Bounds, Reading)>>,
    trusts_quotas: bool,
}

impl SystemCpu {
    pub(crate) fn for_balancer() -> SystemCpu {
        SystemCpu { trusts_quotas: true, ..SystemCpu::default() }
    }
}

impl CpuMeter for SystemCpu {
    fn sample(&self) -> CpuUse {
        let (root, mut last) = (Path::new("/"), self.last.lock());
        let read = |bounds: &Bounds| bounds.read(root, Instant::now(), cpu_time(ClockId::ProcessCPUTime));
        let begin = || {
            let bounds = Bounds::find(root);
            let reading = read(&bounds);
            (bounds, reading)
        };
        let Some((bounds, before)) = last.take() else {
            let cores = last.insert(begin()).0.cores();
            return CpuUse { cores, own: cores, idle: 0.0 };
        };
        let now = read(&bounds);
        let used = bounds.use_between(&before, &now, self.trusts_quotas);
        *last = Some(if bounds.found.elapsed() < BOUNDS_KEPT { (bounds, now) } else { begin() });
        used
    }

    fn thread_time(&self) -> Duration {
        cpu_time(ClockId::ThreadCPUTime)
    }
}

fn cpu_time(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

/// What the process may use.
struct Bounds {
    found: Instant,
    /// The numbers of its cores, and how many of them the machine has.
    allowed: Vec<RangeInclusive<u32>>,
    machine_cores: f64,
    /// The folder of each control group with a quota, and that quota in cores.
    quotas: Vec<(PathBuf, f64)>,
}

/// Sums since fixed points.
struct Reading {
    time: Instant,
    process: Duration,
    idle_ticks: u64,
    ticks: u64,
    /// For each quota, if its group counts that.
    groups: Vec<Option<Duration>>,
}

impl Bounds {
    /// `root` is the root of the file system.
    fn find(root: &Path) -> Bounds {
        let status = text(root, "proc/self/status");
        let list =
            status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap_or_default();
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            Some(first.parse::<u32>().ok()?..=last.parse::<u32>().ok()?)
        };
        let allowed = Vec::from_iter(list.trim().split(',').filter_map(range));
        let machine_cores = match ticks_of_cores(root, &allowed).len() {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            cores => cores,
        };
        let quotas = cgroup::folders(root, "cpu")
            .into_iter()
            .filter_map(|folder| quota(&folder).map(|cores| (folder, cores)));
        Bounds {
            found: Instant::now(),
            allowed,
            machine_cores: machine_cores as f64,
            quotas: quotas.collect(),
        }
    }

    fn cores(&self) -> f64 {
        self.quotas.iter().map(|(_, cores)| *cores).fold(self.machine_cores, f64::min)
    }

    fn read(&self, root: &Path, time: Instant, process: Duration) -> Reading {
        let cores = ticks_of_cores(root, &self.allowed);
        Reading {
            time,
            process,
            idle_ticks: cores.iter().map(|(idle, _)| idle).sum(),
            ticks: cores.iter().map(|(_, all)| all).sum(),
            groups: self.quotas.iter().map(|(folder, _)| group_time(folder)).collect(),
        }
    }

    fn use_between(&self, before: &Reading, now: &Reading, trusts_quotas: bool) -> CpuUse {
        let period = (now.time - before.time).max(Duration::from_micros(1));
        let in_cores =
            |(before, now): (Duration, Duration)| now.saturating_sub(before).div_duration_f64(period);
        let own = in_cores((before.process, now.process));
        let mut idle = match now.ticks.saturating_sub(before.ticks) {
            _ if trusts_quotas && self.cores() < self.machine_cores => self.cores(),
            0 => self.machine_cores - own,
            ticks => {
                self.machine_cores * now.idle_ticks.saturating_sub(before.idle_ticks) as f64 / ticks as f64
            }
        };
        for ((_, quota), (before, now)) in self.quotas.iter().zip(before.groups.iter().zip(&now.groups)) {
            idle = idle.min(quota - before.zip(*now).map_or(own, in_cores));
        }
        CpuUse { cores: self.cores(), own, idle: idle.max(0.0) }
    }
}

fn text(folder: &Path, file: &str) -> String {
    std::fs::read_to_string(folder.join(file)).unwrap_or_default()
}

/// The idle ticks and all ticks of each allowed core. See proc_stat(5); the times of guests, which follow the eighth, are counted twice.
fn ticks_of_cores(root: &Path, allowed: &[RangeInclusive<u32>]) -> Vec<(u64, u64)> {
    let core = |line: &str| {
        let (number, times) = line.strip_prefix("cpu")?.split_once(' ')?;
        let number: u32 = number.parse().ok()?;
        let times: Vec<u64> = times.split(' ').take(8).map_while(|time| time.parse().ok()).collect();
        allowed
            .iter()
            .any(|range| range.contains(&number))
            .then_some((*times.get(3)?, times.iter().sum::<u64>()))
    };
    text(root, "proc/stat").lines().filter_map(core).collect()
}

/// In cores. Without a quota, version 2 says "max" and version 1 "-1".
fn quota(folder: &Path) -> Option<f64> {
    let said = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"].map(|file| text(folder, file)).join(" ");
    let mut numbers =
        said.split_whitespace().map_while(|word| word.parse::<f64>().ok().filter(|number| *number > 0.0));
    Some(numbers.next()? / numbers.next()?)
}

/// The CPU time of a control group. Version 1 has it here if `cpuacct` is mounted together with `cpu`.
fn group_time(folder: &Path) -> Option<Duration> {
    let micros =
        text(folder, "cpu.stat").lines().find_map(|line| line.strip_prefix("usage_usec ")?.parse().ok());
    micros
        .map(Duration::from_micros)
        .or_else(|| text(folder, "cpuacct.usage").trim().parse().ok().map(Duration::from_nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cores and the idle cores after a second in which the process has used a quarter of a core. A file has its content before and after a `|`.
    fn measured(groups: &str, allowed: &str, files: &[(&str, &str)]) -> (f64, f64) {
        measured_by(&SystemCpu::default(), groups, allowed, files)
    }

    fn measured_by(meter: &SystemCpu, groups: &str, allowed: &str, files: &[(&str, &str)]) -> (f64, f64) {
        let root = tempfile::tempdir().expect("a temporary directory");
        let stat = "cpu  0 0 0 0\ncpu0 0 0 0 0\ncpu1 0 0 0 0\ncpu2 0 0 0 0|\
                    cpu  125 0 0 150 25\ncpu0 100 0 0 0\ncpu1 25 0 0 50 25 0 0 0 25\ncpu2 0 0 0 100";
        let status = format!("Cpus_allowed_list:\t{allowed}");
        let write = |is_after: bool| {
            let own = [("stat", stat), ("self/status", &status), ("self/cgroup", groups)];
            for (folder, (name, content)) in
                own.iter().map(|file| ("proc", file)).chain(files.iter().map(|file| ("sys/fs/cgroup", file)))
            {
                let (path, (before, after)) = (
                    root.path().join(folder).join(name),
                    content.split_once('|').unwrap_or((content, content)),
                );
                std::fs::create_dir_all(path.parent().expect("a folder")).expect("creates");
                std::fs::write(path, format!("{}\n", if is_after { after } else { before })).expect("writes");
            }
        };
        write(false);
        let bounds = Bounds::find(root.path());
        let before = bounds.read(root.path(), bounds.found, Duration::ZERO);
        write(true);
        let now = bounds.read(root.path(), bounds.found + Duration::from_secs(1), Duration::from_millis(250));
        let used = bounds.use_between(&before, &now, meter.trusts_quotas);
        (used.cores, used.idle)
    }

    #[test]
    fn only_the_allowed_cores_count() {
        assert_eq!(measured("0::/", "0-63", &[("cpu.max", "max 100000")]), (3.0, 1.5));
        assert_eq!(measured("0::/", "0,2", &[]), (2.0, 1.0));
    }

    #[test]
    fn each_quota_is_shared_with_the_other_processes_of_its_group() {
        let files = [
            ("a/b/cpu.max", "50000 100000"),
            ("a/cpu.max", "100000 100000"),
            ("a/cpu.stat", "usage_usec 5|usage_usec 875005"),
        ];
        assert_eq!(measured("0::/a/b", "0-2", &files[..1]), (0.5, 0.25));
        assert_eq!(measured("0::/a/b", "0-2", &files), (0.5, 0.125));
        assert_eq!(measured("0::/a/b", "0", &files), (0.5, 0.0));
        assert_eq!(measured_by(&SystemCpu::for_balancer(), "0::/a/b", "0", &files), (0.5, 0.125));
        assert_eq!(measured_by(&SystemCpu::for_balancer(), "0::/", "0", &[]), (1.0, 0.0));
        let v1 = |quota| {
            [
                ("cpu/a/cpu.cfs_quota_us", quota),
                ("cpu/a/cpu.cfs_period_us", "1000"),
                ("cpu/a/cpuacct.usage", "0|500000000"),
            ]
        };
        assert_eq!(measured("3:cpu,cpuacct:/a", "0-2", &v1("1500")), (1.5, 1.0));
        assert_eq!(measured("3:cpu,cpuacct:/a", "0-2", &v1("-1")), (3.0, 1.5));
    }
}
