//! The memory limit of this process's control group, and the scaling of buffers and caches to it.
//!
//! CPU limits need nothing here: `std::thread::available_parallelism` takes them into account.

use std::path::{Path, PathBuf};

use crate::limits::FULL_SIZE_MEMORY_BYTES;

/// cgroup v1 reports "no limit" as `i64::MAX` rounded down to a page.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// The memory that a process may use. The default is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: Option<u64>,
}

impl MemoryLimit {
    /// The lowest limit of this process's control group and its visible ancestors, in cgroup v1 or v2. `read`
    /// returns the text of a file. A missing or malformed file sets no limit.
    pub fn discover(read: impl Fn(&Path) -> Option<String>) -> Self {
        let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
        let mounts = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
        let files = mounts.lines().filter_map(|mount| limit_files(mount, &groups)).flatten();
        // cgroup v2 reports "no limit" as `max`, which is not a number.
        let limits = files.filter_map(|file| read(&file)?.trim().parse().ok());
        Self { bytes: limits.filter(|bytes| *bytes < UNLIMITED_BYTES_MIN).min() }
    }

    /// The lower of this limit and the machine's memory, or `None` if the latter is unknown and there is no
    /// limit. `meminfo` is the text of /proc/meminfo.
    pub fn usable_bytes(self, meminfo: &str) -> Option<u64> {
        let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix(" kB"));
        let machine_bytes = total.and_then(|kib| kib.trim().parse::<u64>().ok()?.checked_mul(1 << 10));
        self.bytes.into_iter().chain(machine_bytes).min()
    }

    /// Reduces the default size of a buffer or cache in proportion to a limit below
    /// [`FULL_SIZE_MEMORY_BYTES`]. The result is at least half, because a budget must hold several chunks.
    pub fn scale(self, size: usize) -> usize {
        let full = FULL_SIZE_MEMORY_BYTES;
        let limit = self.bytes.unwrap_or(full).clamp(full / 2, full);
        usize::try_from(size as u128 * u128::from(limit) / u128::from(full)).unwrap_or(size)
    }
}

/// The files that can limit this process's memory below `mount`, a line of /proc/self/mountinfo. `groups` is
/// the text of /proc/self/cgroup.
fn limit_files(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    // ID PARENT DEVICE ROOT MOUNT_POINT … - TYPE SOURCE OPTIONS
    let (place, file_system) = mount.split_once(" - ")?;
    let (mut place, mut file_system) = (place.split(' '), file_system.split(' '));
    let (root, mount_point) = (place.nth(3)?, Path::new(place.next()?));
    let lists = |list: &str, name: &str| list.split(',').any(|item| item == name);
    let (controller, files): (&str, &[&str]) = match (file_system.next()?, file_system.nth(1)?) {
        // Above `memory.high`, the kernel throttles the process until it is all but stopped.
        ("cgroup2", _) => ("", &["memory.max", "memory.high"]),
        ("cgroup", options) if lists(options, "memory") => ("memory", &["memory.limit_in_bytes"]),
        _ => return None,
    };
    // ID:CONTROLLERS:PATH
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| lists(controllers, controller))?;
    // A container's mount starts at its own group. Its name can differ here, because mountinfo escapes it.
    let group = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
    let directories = group.ancestors().map(|ancestor| mount_point.join(ancestor));
    Some(directories.flat_map(|directory| files.iter().map(move |file| directory.join(file))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{GIB, MIB};

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const V1_UNLIMITED: &str = "9223372036854771712\n";

    /// `files` are relative to /sys/fs/cgroup.
    fn discover(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let read = |path: &Path| match path.to_str().unwrap() {
            "/proc/self/cgroup" => Some(groups),
            "/proc/self/mountinfo" => Some(mounts),
            _ => {
                files.iter().find(|file| Path::new("/sys/fs/cgroup").join(file.0) == path).map(|file| file.1)
            }
        };
        MemoryLimit::discover(|path| read(path).map(str::to_owned)).bytes
    }

    fn v1_mounts(root: &str) -> String {
        format!(
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
             37 36 0:33 {root} /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
             40 36 0:36 {root} /sys/fs/cgroup/memory rw master:9 - cgroup cgroup rw,memory\n\
             46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
        )
    }

    #[test]
    fn v2_limit_is_the_lowest_of_the_group_and_its_ancestors() {
        assert_eq!(discover("0::/\n", V2, &[("memory.max", "536870912\n")]), Some(512 << 20));
        assert_eq!(discover("0::/\n", V2, &[("memory.max", "max\n")]), None);
        let nested = [
            ("pods/memory.max", "3000\n"),
            ("pods/a:b/memory.max", "2000\n"),
            ("pods/a:b/hay/memory.max", "max\n"),
            ("pods/other/memory.max", "1000\n"),
        ];
        assert_eq!(discover("0::/pods/a:b/hay\n", V2, &nested), Some(2000));
    }

    #[test]
    fn v2_limit_is_the_lower_of_max_and_high() {
        let limit = |max, high| discover("0::/hay\n", V2, &[("hay/memory.max", max), ("memory.high", high)]);
        assert_eq!(limit("max\n", "1000\n"), Some(1000));
        assert_eq!(limit("2000\n", "1000\n"), Some(1000));
        assert_eq!(limit("2000\n", "3000\n"), Some(2000));
        assert_eq!(limit("max\n", "max\n"), None);
    }

    #[test]
    fn v1_limit_comes_from_the_memory_controller() {
        let groups = "4:memory:/pods/hay\n2:cpu,cpuacct:/other\n0::/\n";
        let nested = [
            ("memory/memory.limit_in_bytes", V1_UNLIMITED),
            ("memory/pods/memory.limit_in_bytes", "2000\n"),
            ("memory/pods/hay/memory.limit_in_bytes", "3000\n"),
            ("memory/other/memory.limit_in_bytes", "1000\n"),
        ];
        assert_eq!(discover(groups, &v1_mounts("/"), &nested), Some(2000));
        assert_eq!(discover(groups, &v1_mounts("/"), &nested[..1]), None);
    }

    #[test]
    fn mount_may_start_at_the_group_of_the_container() {
        let files =
            [("memory/memory.limit_in_bytes", "2000\n"), ("memory/hay/memory.limit_in_bytes", "1000\n")];
        let mounts = v1_mounts("/docker/1f");
        assert_eq!(discover("4:memory:/docker/1f\n", &mounts, &files), Some(2000));
        assert_eq!(discover("4:memory:/docker/1f/hay\n", &mounts, &files), Some(1000));
        assert_eq!(discover("4:memory:/a\\x2db\n", &v1_mounts("/a\\134x2db"), &files), Some(2000));
    }

    #[test]
    fn missing_or_malformed_files_set_no_limit() {
        assert_eq!(MemoryLimit::discover(|_| None), MemoryLimit::default());
        let files = [("memory.max", "1000\n")];
        assert_eq!(discover("0\n", V2, &files), None);
        assert_eq!(discover("0::/\n", "30 23 - cgroup2", &files), None);
        assert_eq!(discover("0::/\n", V2, &[("memory.max", "-1\n")]), None);
    }

    #[test]
    fn usable_memory_is_the_lower_of_the_limit_and_the_machine() {
        let meminfo = "MemTotal:        4194304 kB\nMemFree:            1024 kB\n";
        let usable = |bytes, meminfo| MemoryLimit { bytes }.usable_bytes(meminfo);
        assert_eq!(usable(None, meminfo), Some(4 * GIB));
        assert_eq!(usable(Some(GIB), meminfo), Some(GIB));
        assert_eq!(usable(Some(8 * GIB), meminfo), Some(4 * GIB));
        assert_eq!(usable(Some(GIB), ""), Some(GIB));
        assert_eq!(usable(None, "MemTotal: many kB\n"), None);
    }

    #[test]
    fn sizes_shrink_below_one_gib_to_at_most_half() {
        let scale = |bytes| MemoryLimit { bytes }.scale(128 * MIB) / MIB;
        assert_eq!([None, Some(64 * GIB), Some(GIB)].map(scale), [128; 3]);
        assert_eq!([768 << 20, 512 << 20, 0].map(Some).map(scale), [96, 64, 64]);
    }
}
