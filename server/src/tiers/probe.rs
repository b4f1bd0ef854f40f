//! Checks whether the disk of a volume directory works.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, SharedDisk};
use hay_common::shell;
use rustix::io::Errno;
use tokio::sync::oneshot;

use crate::limits::{DISK_PROBE_INTERVAL, DISK_PROBE_TIMEOUT};

/// The contents of a directory's `node` file, which differ for each server. `None` if it has no server yet.
pub(super) type Identity = Option<Vec<u8>>;

/// More than a `node` file has.
const IDENTITY_BYTES_MAX: usize = 512;

pub(super) struct Probe {
    disk: SharedDisk,
    dir: PathBuf,
    /// The check in progress. No other starts meanwhile, so a hung disk holds only one thread.
    pending: Option<oneshot::Receiver<io::Result<Identity>>>,
}

impl Probe {
    pub fn new(disk: &SharedDisk, dir: &Path) -> Self {
        Self { disk: disk.clone(), dir: dir.to_owned(), pending: None }
    }

    /// Checks the directory once. The error gives the cause and the next step.
    pub async fn check(&mut self) -> Result<Identity, String> {
        loop {
            let error = match self.read().await {
                Ok(identity) => return Ok(identity),
                Err(error) => error,
            };
            match Errno::from_io_error(&error) {
                // The process lacks resources, which says nothing about the disk.
                Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::AGAIN) => {
                    tokio::time::sleep(DISK_PROBE_INTERVAL).await;
                }
                Some(Errno::NOENT) => return Err(self.describe("the directory is missing")),
                _ => return Err(self.describe(&error.to_string())),
            }
        }
    }

    /// Resolves when a check fails, or no longer finds the server `expected`.
    pub async fn failure(&mut self, expected: &Identity) -> String {
        loop {
            tokio::time::sleep(DISK_PROBE_INTERVAL).await;
            match self.check().await {
                Ok(found) if expected.is_none() || found == *expected => {}
                Ok(_) => return self.describe("the directory has lost its server's files"),
                Err(reason) => return reason,
            }
        }
    }

    /// Runs `work` on the directory, and abandons it if the disk fails or hangs.
    pub async fn guard<T>(&self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        // A check that began during the work must not be taken for a later one.
        let mut probe = Self::new(&self.disk, &self.dir);
        tokio::select! {
            biased;
            result = work => result,
            reason = probe.failure(&None) => Err(anyhow::anyhow!(reason)),
        }
    }

    async fn read(&mut self) -> io::Result<Identity> {
        let mut pending = match self.pending.take() {
            Some(pending) => pending,
            None => {
                let (disk, dir, (sender, receiver)) =
                    (self.disk.clone(), self.dir.clone(), oneshot::channel());
                // The runtime's blocking threads may all be waiting for another disk.
                let thread = std::thread::Builder::new().name("hay-probe".to_owned());
                thread.spawn(move || drop(sender.send(read_identity(disk.as_ref(), &dir))))?;
                receiver
            }
        };
        // Wait in steps, so that a pause of the whole process counts as only one.
        for _ in 0..DISK_PROBE_TIMEOUT.as_millis() / DISK_PROBE_INTERVAL.as_millis() {
            if let Ok(result) = tokio::time::timeout(DISK_PROBE_INTERVAL, &mut pending).await {
                return result.map_err(io::Error::other)?;
            }
        }
        self.pending = Some(pending);
        Err(io::Error::other(format!("the disk has not answered for {} s", DISK_PROBE_TIMEOUT.as_secs())))
    }

    fn describe(&self, cause: &str) -> String {
        format!(
            "{cause}; mount its disk again, or mount a new one and run `mkdir -p {}`",
            shell::word(self.dir.display())
        )
    }
}

/// Whether `dir` is a mount point. Fails if it used to be one and is now without a server, because it would
/// otherwise pass for a new disk. Blocks.
pub(super) fn check_mount_point(dir: &Path, was_mount_point: bool) -> anyhow::Result<bool> {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    let is_mount_point = device(dir) != device(&dir.join(".."));
    anyhow::ensure!(
        is_mount_point || !was_mount_point || dir.join("node").exists(),
        "the directory is an empty mount point; mount its disk or a new one"
    );
    Ok(is_mount_point)
}

/// Writes nothing, so a full or read-only disk keeps serving what may be the only copy. Blocks.
fn read_identity(disk: &dyn Disk, dir: &Path) -> io::Result<Identity> {
    let file = match disk.open_uncached(&dir.join("node")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return disk.read_dir(dir).map(|_| None),
        opened => opened?,
    };
    let mut bytes = vec![0; IDENTITY_BYTES_MAX];
    let len = file.read_at(&mut bytes, 0)?;
    bytes.truncate(len);
    Ok(Some(bytes))
}
