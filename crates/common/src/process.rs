//! Resource usage and limits of this process.

use std::fs;
use std::time::Duration;

use metrics::gauge;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The number of files that a database may keep open: `requested`, capped at a quarter of the process's
/// limit.
pub fn database_open_files_limit(requested: u16) -> u16 {
    cap_at_quarter(getrlimit(Resource::Nofile).current, requested)
}

fn cap_at_quarter(allowed: Option<u64>, requested: u16) -> u16 {
    requested.min(u16::try_from(allowed.unwrap_or(u64::MAX) / 4).unwrap_or(u16::MAX))
}

/// Updates the process gauges. Reads files, so it must not run on an async thread.
pub fn observe() {
    if let Ok(cpu_time) = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)) {
        gauge!("process_cpu_seconds_total").set(cpu_time.as_secs_f64());
    }
    if let Ok(status) = fs::read_to_string("/proc/self/status") {
        for (field, name) in [
            ("VmRSS:", "process_resident_memory_bytes"),
            ("VmHWM:", "process_resident_memory_peak_bytes"),
            ("RssAnon:", "process_anonymous_memory_bytes"),
        ] {
            if let Some(bytes) = parse_kib_field(&status, field) {
                gauge!(name).set(bytes);
            }
        }
    }
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        gauge!("process_open_fds").set(open.count() as f64);
    }
}

/// The process's anonymous memory (heap and stacks), in bytes. Cheap, but on some kernels off by a few pages
/// per thread.
pub fn anonymous_bytes() -> Option<u64> {
    parse_kib_field(&fs::read_to_string("/proc/self/status").ok()?, "RssAnon:").map(|bytes| bytes as u64)
}

/// Like `anonymous_bytes`, but exact. It walks the page tables, which takes a few milliseconds per GiB.
pub fn anonymous_bytes_exact() -> Option<u64> {
    parse_kib_field(&fs::read_to_string("/proc/self/smaps_rollup").ok()?, "Anonymous:")
        .map(|bytes| bytes as u64)
}

/// Parses a field given in KiB, and returns bytes.
fn parse_kib_field(text: &str, field: &str) -> Option<f64> {
    let line = text.lines().find_map(|l| l.strip_prefix(field))?;
    let kib: f64 = line.split_ascii_whitespace().next()?.parse().ok()?;
    Some(kib * 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(parse_kib_field("Name:\thay\nVmHWM:\t  3 kB\nVmRSS:\t 12 kB\n", "VmHWM:"), Some(3072.0));
        assert!(parse_kib_field(&fs::read_to_string("/proc/self/status").unwrap(), "VmRSS:").unwrap() > 0.0);
    }

    #[test]
    fn database_gets_a_quarter_of_the_open_file_limit() {
        let caps = [None, Some(1_000_000), Some(1_024)].map(|allowed| cap_at_quarter(allowed, 4_096));
        assert_eq!(caps, [4_096, 4_096, 256]);
    }

    #[test]
    fn allocated_memory_is_counted() {
        let before = anonymous_bytes_exact().unwrap();
        let used = std::hint::black_box(vec![1_u8; 64 << 20]);
        let grown = anonymous_bytes_exact().unwrap().saturating_sub(before);
        // Other tests in this process allocate and free memory concurrently.
        assert!(
            grown > 32 << 20 && anonymous_bytes().unwrap() > 32 << 20,
            "memory grew by {grown} bytes for an allocation of {}",
            used.len()
        );
    }
}
