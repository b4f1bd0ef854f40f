//! A small file system that tests can fill: ext4 on a loop device. Without permission to mount, it is
//! emulated by a reserve close to the free space of the ordinary file system.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// Unmounted and deleted on drop. Drop the server first.
pub struct SmallDisk {
    holder: tempfile::TempDir,
    mounted: Option<PathBuf>,
    reserve: u64,
}

impl SmallDisk {
    /// Creates a disk of `bytes` bytes, on which the server should keep `reserve` free.
    pub fn new(bytes: u64, reserve: u64) -> Self {
        let holder = tempfile::Builder::new().prefix("hay-test-disk-").tempdir().unwrap();
        let mounted = mount(holder.path(), bytes);
        let mut disk = Self { holder, mounted, reserve };
        if disk.mounted.is_none() {
            println!(
                "mounting is not allowed here: the ordinary file system stands in, with a large reserve"
            );
            disk.reserve = disk.free().saturating_sub(bytes).max(reserve);
        }
        disk
    }

    pub fn path(&self) -> &Path {
        self.mounted.as_deref().unwrap_or(self.holder.path())
    }

    pub fn free(&self) -> u64 {
        let space = statvfs(self.path()).unwrap();
        space.f_bavail * space.f_frsize
    }

    /// The free-space reserve to configure on the server.
    pub fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Allocates a ballast file that leaves `room` bytes free above the reserve.
    pub fn leave(&self, room: u64) {
        self.lay("ballast", self.reserve + room);
    }

    /// Simulates another program using space until only `share` percent of the reserve is free.
    pub fn press(&self, share: u64) {
        self.lay("press", self.reserve / 100 * share);
    }

    fn lay(&self, name: &str, keep: u64) {
        let bytes = self.free().saturating_sub(keep);
        if bytes > 0 {
            let file = File::create(self.path().join(name)).unwrap();
            fallocate(&file, FallocateFlags::empty(), 0, bytes).unwrap();
            file.sync_all().unwrap();
        }
    }

    /// Frees the space taken by `leave` and `press`.
    pub fn make_room(&self) {
        for name in ["ballast", "press"] {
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

fn mount(holder: &Path, bytes: u64) -> Option<PathBuf> {
    let (image, point) = (holder.join("image"), holder.join("disk"));
    File::create(&image).unwrap().set_len(bytes).unwrap();
    std::fs::create_dir(&point).unwrap();
    let mkfs = ["mkfs.ext4", "/sbin/mkfs.ext4", "/usr/sbin/mkfs.ext4"]
        .iter()
        .any(|mkfs| run(Command::new(mkfs).args(["-q", "-F", "-m", "0"]).arg(&image)));
    let ext4 = mkfs && run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&point));
    let size = format!("size={bytes}");
    let any = ext4 || run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "none"]).arg(&point));
    any.then_some(point)
}

fn run(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|s| s.success())
}
