//! A small file system that tests can fill: ext4 on a loop device. Without permission to mount, it is
//! emulated by a reserve close to the free space of the ordinary file system.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// Unmounted and deleted on drop. Drop the server first.
pub struct SmallDisk {
    temp_dir: tempfile::TempDir,
    mounted: Option<PathBuf>,
    reserve: u64,
}

impl SmallDisk {
    /// Creates a disk of `bytes` bytes, on which the server should keep `reserve` free.
    pub fn new(bytes: u64, reserve: u64) -> Self {
        let temp_dir = tempfile::Builder::new().prefix("hay-test-disk-").tempdir().unwrap();
        let mounted = mount(temp_dir.path(), bytes);
        let mut disk = Self { temp_dir, mounted, reserve };
        if disk.mounted.is_none() {
            println!("cannot mount; using the ordinary file system with a large reserve");
            disk.reserve = disk.free().saturating_sub(bytes).max(reserve);
        }
        disk
    }

    pub fn path(&self) -> &Path {
        self.mounted.as_deref().unwrap_or(self.temp_dir.path())
    }

    pub fn free(&self) -> u64 {
        let space = statvfs(self.path()).unwrap();
        space.f_bavail * space.f_frsize
    }

    /// The free-space reserve to configure on the server.
    pub fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Allocates a filler file that leaves `headroom` bytes free above the reserve.
    pub fn leave_free(&self, headroom: u64) {
        self.allocate_file("ballast", self.reserve + headroom);
    }

    /// Simulates another program using space until only `percent` percent of the reserve is free.
    pub fn consume_reserve(&self, percent: u64) {
        self.allocate_file("pressure", self.reserve / 100 * percent);
    }

    /// Uses up every free byte. Returns false if the disk is only emulated.
    pub fn fill(&self) -> bool {
        let Some(mounted) = &self.mounted else { return false };
        let file = File::options().create(true).append(true).open(mounted.join("pressure")).unwrap();
        for shift in (12..30).rev() {
            while fallocate(&file, FallocateFlags::empty(), file.metadata().unwrap().len(), 1 << shift)
                .is_ok()
            {}
        }
        assert_eq!(self.free(), 0);
        true
    }

    fn allocate_file(&self, name: &str, free_bytes: u64) {
        let bytes = self.free().saturating_sub(free_bytes);
        if bytes > 0 {
            let file = File::create(self.path().join(name)).unwrap();
            fallocate(&file, FallocateFlags::empty(), 0, bytes).unwrap();
            file.sync_all().unwrap();
        }
    }

    /// Frees the space taken by `leave_free` and `consume_reserve`.
    pub fn free_space(&self) {
        for name in ["ballast", "pressure"] {
            let _ = std::fs::remove_file(self.path().join(name));
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let Some(mounted) = &self.mounted else { return };
        // A server that was just killed may still have files open, so fall back to a lazy unmount.
        if !run(Command::new("umount").arg(mounted)) {
            run(Command::new("umount").arg("-l").arg(mounted));
        }
    }
}

fn mount(temp_dir: &Path, bytes: u64) -> Option<PathBuf> {
    let (image, mount_point) = (temp_dir.join("image"), temp_dir.join("disk"));
    File::create(&image).unwrap().set_len(bytes).unwrap();
    std::fs::create_dir(&mount_point).unwrap();
    let mkfs = ["mkfs.ext4", "/sbin/mkfs.ext4", "/usr/sbin/mkfs.ext4"]
        .iter()
        .any(|mkfs| run(Command::new(mkfs).args(["-q", "-F", "-m", "0"]).arg(&image)));
    let ext4 = mkfs && run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&mount_point));
    let size = format!("size={bytes}");
    let is_mounted =
        ext4 || run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "none"]).arg(&mount_point));
    is_mounted.then_some(mount_point)
}

fn run(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|s| s.success())
}
