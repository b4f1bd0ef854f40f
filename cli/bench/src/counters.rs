//! Reads CPU time, CPU steal and I/O counters from procfs.

use procfs::process::{Io, Process, Stat};
use procfs::{CpuTime, CurrentSI, KernelStats};

/// The CPU time of the whole machine, in ticks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MachineTime {
    total: u64,
    steal: u64,
}

impl MachineTime {
    /// Takes a reading. Returns `None` if `/proc/stat` is unavailable.
    pub fn now() -> Option<Self> {
        Self::from_cpu_time(&KernelStats::current().ok()?.total)
    }

    fn from_cpu_time(cpu: &CpuTime) -> Option<Self> {
        let steal = cpu.steal?;
        // Guest time is already included in user time.
        let total =
            cpu.user + cpu.nice + cpu.system + cpu.idle + cpu.iowait? + cpu.irq? + cpu.softirq? + steal;
        Some(Self { total, steal })
    }

    /// Percentage of CPU time stolen by the hypervisor since `before`.
    pub fn steal_percent_since(self, before: Self) -> f64 {
        let total = self.total.saturating_sub(before.total);
        if total == 0 {
            return 0.0;
        }
        100.0 * self.steal.saturating_sub(before.steal) as f64 / total as f64
    }
}

/// User and system CPU time of a process, over all threads, in seconds.
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    let stat = Process::new(pid.try_into().ok()?).ok()?.stat().ok()?;
    Some(cpu_ticks(&stat) as f64 / procfs::ticks_per_second() as f64)
}

fn cpu_ticks(stat: &Stat) -> u64 {
    stat.utime + stat.stime
}

/// Number of read system calls by this process, including page cache hits.
pub fn read_calls() -> Option<u64> {
    own_io().map(|io| io.syscr)
}

/// Bytes that this process caused to be read from disk.
pub fn disk_bytes() -> Option<u64> {
    own_io().map(|io| io.read_bytes)
}

fn own_io() -> Option<Io> {
    Process::myself().ok()?.io().ok()
}

#[cfg(test)]
mod tests {
    use procfs::{FromRead, FromReadSI};

    use super::*;

    fn parse(cpu_lines: &str) -> Option<MachineTime> {
        let text = format!("{cpu_lines}ctxt 1\nbtime 1\nprocesses 1\n");
        let stats = KernelStats::from_read(text.as_bytes(), procfs::current_system_info()).ok()?;
        MachineTime::from_cpu_time(&stats.total)
    }

    #[test]
    fn steal_is_share_of_total_time() {
        let before = parse("cpu  100 0 100 700 50 0 0 50 0 0\ncpu0 1 2 3 4\n").unwrap();
        let after = parse("cpu  150 0 130 750 50 0 0 120 0 0\n").unwrap();
        assert_eq!(before, MachineTime { total: 1000, steal: 50 });
        assert!((after.steal_percent_since(before) - 35.0).abs() < 1e-9);
        assert!(after.steal_percent_since(after).abs() < 1e-9);
        assert_eq!(parse("cpu  1 2 3\n"), None);
    }

    #[test]
    fn cpu_time_parses_with_any_process_name() {
        let stat = "42 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20 0 1 0";
        let stat = Stat::from_read(format!("{stat}{}", " 0".repeat(31)).as_bytes()).unwrap();
        assert_eq!(cpu_ticks(&stat), 300);
        assert!(cpu_seconds(std::process::id()).is_some());
        assert_eq!(cpu_seconds(u32::MAX), None);
        assert!(MachineTime::now().is_some());
    }
}
