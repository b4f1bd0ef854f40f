//! A small file system that tests can fill: ext4 on a loop device, or else tmpfs; or btrfs on request.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate, statvfs, syncfs};

use crate::harness::{report_skipped, system_command};

/// Unmounted and deleted on drop. Drop the server first.
pub struct SmallDisk {
    _temp_dir: tempfile::TempDir,
    mounted: PathBuf,
    reserve: u64,
}

impl SmallDisk {
    /// Creates a disk of `bytes` bytes, on which the server should keep `reserve` free. Without the right to mount,
    /// this reports the test as skipped.
    pub fn mount_or_skip(bytes: u64, reserve: u64) -> Option<Self> {
        Self::mount_with(mount_in_place, "the right to mount", bytes, reserve)
    }

    /// Like [`SmallDisk::mount_or_skip`], with a copy-on-write file system.
    pub fn mount_btrfs_or_skip(bytes: u64, reserve: u64) -> Option<Self> {
        let needs = "mkfs.btrfs, a kernel with btrfs, and the right to mount a loop device";
        Self::mount_with(mount_btrfs, needs, bytes, reserve)
    }

    fn mount_with(mount: fn(&Path, &Path) -> bool, needs: &str, bytes: u64, reserve: u64) -> Option<Self> {
        let temp_dir = tempfile::Builder::new().prefix("hay-test-disk-").tempdir().unwrap();
        let (image, mounted) = (temp_dir.path().join("image"), temp_dir.path().join("disk"));
        File::create(&image).unwrap().set_len(bytes).unwrap();
        std::fs::create_dir(&mounted).unwrap();
        if !mount(&image, &mounted) {
            report_skipped(&format!("this test needs {needs}"));
            return None;
        }
        Some(Self { _temp_dir: temp_dir, mounted, reserve })
    }

    pub fn path(&self) -> &Path {
        &self.mounted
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

    /// Uses up every free byte.
    pub fn fill(&self) {
        let file = File::options().create(true).append(true).open(self.mounted.join("pressure")).unwrap();
        // btrfs frees overwritten blocks only when it commits.
        for _ in 0..2 {
            syncfs(&file).unwrap();
            for shift in (12..30).rev() {
                while fallocate(&file, FallocateFlags::empty(), file.metadata().unwrap().len(), 1 << shift)
                    .is_ok()
                {}
            }
        }
        assert_eq!(self.free(), 0);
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
        // A server that was just killed may still have files open, so fall back to a lazy unmount.
        if !run(Command::new("umount").arg(&self.mounted)) {
            run(Command::new("umount").arg("-l").arg(&self.mounted));
        }
    }
}

fn mount_in_place(image: &Path, mount_point: &Path) -> bool {
    let mkfs = run(system_command("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(image));
    let size = format!("size={}", image.metadata().unwrap().len());
    (mkfs && mount_image(image, mount_point))
        || run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "none"]).arg(mount_point))
}

fn mount_btrfs(image: &Path, mount_point: &Path) -> bool {
    run(system_command("mkfs.btrfs").arg("-q").arg(image)) && mount_image(image, mount_point)
}

fn mount_image(image: &Path, mount_point: &Path) -> bool {
    run(Command::new("mount").args(["-o", "loop"]).arg(image).arg(mount_point))
}

fn run(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|s| s.success())
}
