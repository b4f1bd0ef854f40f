//! Resource usage and limits of this process.

use std::fs;

use metrics::gauge;
use rustix::process::{Resource, getrlimit};

/// Clock ticks per second in /proc/PID/stat, fixed by the Linux ABI.
const TICKS_PER_S: f64 = 100.0;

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
    if let Some(seconds) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(cpu_seconds) {
        gauge!("process_cpu_seconds_total").set(seconds);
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

/// Parses user plus system time. The process name in parentheses may contain any character.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, after) = stat.rsplit_once(')')?;
    let mut fields = after.split_ascii_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_S)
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
        let stat = "42 (a) b (c)) S 1 42 42 0 -1 4194560 100 0 0 0 250 150 0 0 20 0 1 0 100 1000 200";
        assert_eq!(cpu_seconds(stat), Some(4.0));
        assert_eq!(parse_kib_field("Name:\thay\nVmHWM:\t  3 kB\nVmRSS:\t 12 kB\n", "VmHWM:"), Some(3072.0));
        assert!(cpu_seconds(&fs::read_to_string("/proc/self/stat").unwrap()).is_some());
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
