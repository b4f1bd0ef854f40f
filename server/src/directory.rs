//! The top level of a data directory: its lock, format version and administrator credentials.
//!
//! ```text
//! DIR/lock               held while a server runs
//! DIR/format             format version of the directory
//! DIR/ballast            space for a start on a full disk
//! DIR/cluster.key        cluster id and signing key, 0600
//! DIR/key-generated      empty; during the first start, if the server has generated the key
//! DIR/key-fingerprint    after a rotation: the newest cluster key in use, and the number of retired ones
//! DIR/credentials.toml   server address and administrator's token, 0600
//! DIR/root-password      in the drop-in mode, if no variable sets one, 0600
//! DIR/joined             empty; marks a machine of a cluster (`hay server --peers`)
//! DIR/protocol-N         empty; a release with the protocol number N has used the directory
//! DIR/followed-masters   after a forced recovery: the group that this server follows; likewise for filers
//! DIR/tiers.toml         the tier directories, once tiers have been configured
//! DIR/disks.toml         their server ids and failures
//! DIR/master  DIR/volume  DIR/cold  DIR/coded  DIR/filer
//! ```

pub(crate) mod release;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use hay_common::disk::{DirLock, Disk, OpenMode, atomic_publish, is_full, read_exact_at};
use hay_common::limits::FREE_SPACE_RESERVE_BYTES;
use hay_common::random::Random;
use hay_common::shell;
use hay_common::text_file;
use hay_settings::credentials::CredentialsFile;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::limits::{DIRECTORY_FILE_BYTES_MAX, FREE_SPACE_RESERVE_DIVISOR};
use crate::{ballast, mounts};

/// Name of the tenant created on the first start.
pub(crate) const FIRST_TENANT: &str = "default";
/// The subdirectory for spilled uploads. Its name is kept from earlier releases, so that their leftover files
/// are removed at startup.
pub(crate) const SPILL_SUBDIR: &str = "aside";
/// The subdirectory in which the metadata of the off-site copy is rebuilt.
pub const STANDBY_SUBDIR: &str = "standby";
/// The subdirectory that MinIO creates on each of its drives.
pub(crate) const MINIO_SUBDIR: &str = ".minio.sys";
/// The file that marks a machine of a cluster.
const JOINED_FILE: &str = "joined";
/// The format version of a directory that never had tiers.
const FORMAT_UNTIERED: u32 = 1;
/// The format version once volumes may be outside `DIR/volume`, where older releases would miss them.
const FORMAT_TIERED: u32 = 2;
/// The format version once a tier has had several directories, or erasure coding has been on.
const FORMAT: u32 = 3;
/// Follows the version in the `format` file until the first startup completes. While it is present, a missing
/// subdirectory has not been created yet; afterwards, a missing subdirectory has been lost.
const STARTING_SUFFIX: &str = " starting";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process holds the lock.
    #[error("{} is in use by another server; stop it first, or choose another directory with --dir", .0.display())]
    InUse(PathBuf),
    /// The directory is not empty and is not a Haystore data directory.
    #[error(
        "{} is not empty and is not a Haystore data directory; choose an empty or new directory with --dir (nothing was changed)", .0.display()
    )]
    Foreign(PathBuf),
    /// The directory would be created on the mount point of a missing disk.
    #[error(transparent)]
    Unmounted(#[from] mounts::Unmounted),
    /// The directory belongs to MinIO.
    #[error(
        "{} holds MinIO's files, which Haystore cannot read; start on an empty directory, and copy the data from the \
         running MinIO with `hay migrate`, as docs/guides/from-minio.md describes (nothing was changed)", .0.display()
    )]
    Minio(PathBuf),
    /// The directory holds metadata that no server can use yet.
    #[error("{0} holds a standby or an unfinished restore; run `hay offsite restore --dir {word}` first", word = shell::word(.0.display()))]
    Standby(PathBuf),
    /// The directory has a different format version.
    #[error(
        "{} has format {found}, but this release reads formats {FORMAT_UNTIERED} to {FORMAT}; {}. If no such release wrote it, \
         its file `format` is corrupt", .dir.display(),
        if *.found > FORMAT { "start it with the newer release that wrote it" }
        else { "download the files with the release that wrote it, and upload them again" }
    )]
    OtherFormat {
        dir: PathBuf,
        /// The version in its `format` file.
        found: u32,
    },
    /// A file or subdirectory is missing or malformed.
    #[error("{} is damaged: {cause}", .path.display())]
    Damaged { path: PathBuf, cause: String },
    /// The credentials file with the administrator's token is missing.
    #[error(
        "{} is missing, and its token cannot be recovered; restore the file, or start once with --new-token",
        .0.display()
    )]
    NoCredentials(PathBuf),
    /// A disk operation failed.
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// A data directory locked by this process.
pub struct DataDirectory {
    path: PathBuf,
    /// True until the first startup has completed.
    is_new: AtomicBool,
    /// The version in the `format` file.
    format: AtomicU32,
    _lock: Box<dyn DirLock>,
}

impl DataDirectory {
    /// Creates the directory if necessary and locks it.
    ///
    /// # Errors
    /// See [`DirectoryError`]. A rejected directory is left unchanged, except for a `lock` file.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Self, DirectoryError> {
        let io = |source| DirectoryError::Io { path: path.to_owned(), source };
        check_disk(path)?;
        disk.create_dir_all(path).map_err(io)?;
        if disk.file_len(&path.join(MINIO_SUBDIR)).map_err(io)?.is_some()
            && read_format(disk, path)?.is_none()
        {
            return Err(DirectoryError::Minio(path.to_owned()));
        }
        let lock = release::lock(disk, path)?;
        let (version, is_new) = match read_format(disk, path)? {
            Some(Format { version, is_new, is_corrupt }) => {
                ballast::adjust(disk, path);
                if is_corrupt {
                    publish_format(disk, path, version, is_new)?;
                    tracing::warn!(path = %path.join("format").display(), "corrupt file rewritten");
                }
                (version, is_new)
            }
            None => {
                // A lost store is recovered, and a machine joins a cluster, in a directory that has only the secrets.
                let is_expected = |name: &Path| {
                    ["lock", "format.new", "lost+found", "cluster.key", "credentials.toml", ballast::FILE]
                        .iter()
                        .any(|n| name == Path::new(n))
                        || name.to_string_lossy().starts_with(release::PROTOCOL_FILE_PREFIX)
                };
                if disk.read_dir(path).map_err(io)?.iter().any(|name| !is_expected(name)) {
                    return Err(DirectoryError::Foreign(path.to_owned()));
                }
                publish_format(disk, path, FORMAT_UNTIERED, true)?;
                // Make the directory's own entry durable too.
                let parent = path.canonicalize().map_err(io)?;
                if let Some(parent) = parent.parent() {
                    disk.sync_dir(parent).map_err(io)?;
                }
                ballast::adjust(disk, path);
                (FORMAT_UNTIERED, true)
            }
        };
        Ok(Self {
            path: path.to_owned(),
            is_new: AtomicBool::new(is_new),
            format: AtomicU32::new(version),
            _lock: lock,
        })
    }

    /// Returns the subdirectory of a role, creating it only during the first startup. Recreating it later
    /// would hide the loss of its data.
    ///
    /// # Errors
    /// Fails if it cannot be created, or if it is missing or empty after the first startup.
    pub fn role_dir(&self, disk: &dyn Disk, name: &str) -> Result<PathBuf, DirectoryError> {
        let path = self.path.join(name);
        let io = |source| DirectoryError::Io { path: path.clone(), source };
        if self.is_new() {
            self.create_role(disk, name)?;
        } else if disk.file_len(&path).map_err(io)?.is_none() {
            return Err(DirectoryError::Damaged {
                path,
                cause: "it is missing from an existing data directory; mount its disk or restore it".into(),
            });
        } else if disk.read_dir(&path).map_err(io)?.is_empty() {
            let cause = "it is empty in an existing data directory; mount its disk or restore it".into();
            return Err(DirectoryError::Damaged { path, cause });
        }
        Ok(path)
    }

    /// Returns the subdirectory of a master or filer. A machine of a cluster creates a missing one, because it cannot
    /// be started with an empty directory without losing its volumes. The new member waits for its group.
    pub(crate) fn member_dir(&self, disk: &dyn Disk, name: &str) -> Result<PathBuf, DirectoryError> {
        if self.is_joined() { self.create_role(disk, name) } else { self.role_dir(disk, name) }
    }

    pub(crate) fn is_joined(&self) -> bool {
        is_joined(&self.path)
    }

    pub(crate) fn mark_joined(&self, disk: &dyn Disk) -> Result<(), DirectoryError> {
        let path = self.join(JOINED_FILE);
        atomic_publish(disk, &path, b"").map_err(|source| DirectoryError::Io { path, source })
    }

    /// Returns the subdirectory of a role, creating it even if it was lost.
    pub(crate) fn create_role(&self, disk: &dyn Disk, name: &str) -> Result<PathBuf, DirectoryError> {
        let path = self.path.join(name);
        let created = disk.create_dir_all(&path).and_then(|()| disk.sync_dir(&self.path));
        created.map_err(|source| DirectoryError::Io { path: path.clone(), source })?;
        Ok(path)
    }

    /// Removes the standby from which the store was restored.
    ///
    /// # Errors
    /// Fails if the restore is not complete, because a server would start empty.
    pub fn end_standby(&self) -> Result<(), DirectoryError> {
        let path = self.join(STANDBY_SUBDIR);
        match (self.is_new() && path.exists(), self.join("filer").exists()) {
            (false, _) => Ok(()),
            (true, false) => Err(DirectoryError::Standby(self.path.clone())),
            (true, true) => {
                std::fs::remove_dir_all(&path).map_err(|source| DirectoryError::Io { path, source })
            }
        }
    }

    /// Records that the first startup has completed.
    pub fn mark_started(&self, disk: &dyn Disk) -> Result<(), DirectoryError> {
        release::record_protocol(disk, &self.path)?;
        if self.is_new() {
            publish_format(disk, &self.path, self.format.load(Ordering::Relaxed), false)?;
            self.is_new.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Raises the format version, so that releases without the features in use refuse the directory.
    pub(crate) fn mark_tiered(&self, disk: &dyn Disk, is_multi_disk: bool) -> Result<(), DirectoryError> {
        let version = if is_multi_disk { FORMAT } else { FORMAT_TIERED };
        if self.format.load(Ordering::Relaxed) < version {
            publish_format(disk, &self.path, version, self.is_new())?;
            self.format.store(version, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Whether a tier has ever had several directories, or erasure coding has been on.
    pub(crate) fn is_multi_disk(&self) -> bool {
        self.format.load(Ordering::Relaxed) == FORMAT
    }

    /// Whether the first startup has yet to complete.
    pub fn is_new(&self) -> bool {
        self.is_new.load(Ordering::Relaxed)
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Refuses to create the data directory `dir` while its disk is not mounted. One that exists is used where it is.
pub(crate) fn check_disk(dir: &Path) -> Result<(), mounts::Unmounted> {
    if dir.join("format").exists() { Ok(()) } else { mounts::check(dir) }
}

/// Whether the data directory `dir` belongs to a machine of a cluster.
pub fn is_joined(dir: &Path) -> bool {
    dir.join(JOINED_FILE).exists()
}

/// Whether tiers were ever configured for the data directory `dir`.
pub(crate) fn is_tiered(disk: &dyn Disk, dir: &Path) -> Result<bool, DirectoryError> {
    Ok(read_format(disk, dir)?.is_some_and(|format| format.version >= FORMAT_TIERED))
}

/// The contents of the `format` file.
struct Format {
    version: u32,
    is_new: bool,
    /// Whether a byte had to be corrected.
    is_corrupt: bool,
}

fn format_line(version: u32, is_new: bool) -> String {
    format!("{version}{}\n", if is_new { STARTING_SUFFIX } else { "" })
}

/// Reads the `format` file of `dir`. It has no checksum, but the other files show which line it should hold.
/// If one byte differs from that line, and no release writes the result, that byte is corrupt.
fn read_format(disk: &dyn Disk, dir: &Path) -> Result<Option<Format>, DirectoryError> {
    let path = dir.join("format");
    let Some(bytes) = read_small_bytes(disk, &path)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let is_new = text.trim().ends_with(STARTING_SUFFIX);
    let found = text.trim().trim_end_matches(STARTING_SUFFIX).parse::<u32>().ok();
    if let Some(version @ FORMAT_UNTIERED..=FORMAT) = found {
        return Ok(Some(Format { version, is_new, is_corrupt: false }));
    }
    let has = |name: &str| disk.file_len(&dir.join(name)).is_ok_and(|len| len.is_some());
    let names_other_format = found.is_some() && text.ends_with('\n');
    if !names_other_format && ["cluster.key", "master", "filer"].into_iter().any(has) {
        let version = match has("tiers.toml") {
            false => FORMAT_UNTIERED,
            true if has("coded") || text.starts_with(&FORMAT.to_string()) => FORMAT,
            true => FORMAT_TIERED,
        };
        let is_one_byte_off = |is_new: &bool| {
            let line = format_line(version, *is_new);
            line.len() == bytes.len() && line.bytes().zip(&bytes).filter(|(a, b)| a != *b).count() == 1
        };
        if let Some(is_new) = [false, true].into_iter().find(is_one_byte_off) {
            return Ok(Some(Format { version, is_new, is_corrupt: true }));
        }
    }
    Err(match found {
        Some(found) => DirectoryError::OtherFormat { dir: dir.to_owned(), found },
        None => DirectoryError::Damaged { path, cause: "expected a format version number".into() },
    })
}

fn publish_format(disk: &dyn Disk, dir: &Path, version: u32, is_new: bool) -> Result<(), DirectoryError> {
    let path = dir.join("format");
    atomic_publish(disk, &path, format_line(version, is_new).as_bytes())
        .map_err(|source| DirectoryError::Io { path, source })
}

/// Returns the free-space reserve in bytes for the disk that holds `path`: `configured`, or else
/// the default for the disk's size.
pub fn free_space_reserve(
    disk: &dyn Disk,
    path: &Path,
    configured: Option<u64>,
) -> Result<u64, DirectoryError> {
    let io = |source| DirectoryError::Io { path: path.to_owned(), source };
    match configured {
        Some(bytes) => Ok(bytes),
        None => Ok(default_reserve(disk.space(path).map_err(io)?.total)),
    }
}

fn default_reserve(total_bytes: u64) -> u64 {
    FREE_SPACE_RESERVE_BYTES.max(total_bytes / FREE_SPACE_RESERVE_DIVISOR)
}

/// Where `credentials.toml` sends clients, and which certificates they trust there. One write stores all of it, because
/// a waiting client gives up at a URL that it cannot trust.
pub struct GatewayAddress {
    pub(crate) url: String,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) ca_certificates: Option<String>,
}

impl GatewayAddress {
    /// An address for which clients need no further certificates.
    pub fn new(url: &str) -> Self {
        Self { url: url.to_owned(), ca_file: None, ca_certificates: None }
    }
}

/// The contents of `credentials.toml`.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct Credentials {
    /// `http[s]://HOST:PORT`, or a comma-separated list of gateways of one cluster.
    pub server: String,
    /// The administrator's bearer token. The struct omits `Debug` to keep it out of logs.
    pub token: String,
    /// Certificates that clients trust for HTTPS.
    pub ca_file: Option<PathBuf>,
    /// The CA certificates of `--https`, as PEM.
    pub ca_certificates: Option<String>,
}

impl Credentials {
    /// Loads the directory's credentials and updates their address. If the file is missing,
    /// generates a token on the first startup or if `renew` is set.
    ///
    /// Also returns whether the token is new. An existing token may have been revoked and must not be
    /// registered again.
    ///
    /// # Errors
    /// Fails if the file was lost or on an I/O error.
    pub fn for_directory(
        disk: &dyn Disk,
        directory: &DataDirectory,
        address: GatewayAddress,
        renew: bool,
        random: &dyn Random,
    ) -> Result<(Self, bool), DirectoryError> {
        let path = directory.join("credentials.toml");
        match Self::load(disk, &path)? {
            Some(found) => Ok((found.update(disk, &path, address)?, false)),
            None if directory.is_new() || renew => {
                let credentials = Self::generate(address, random);
                credentials.store(disk, &path)?;
                Ok((credentials, true))
            }
            None => Err(DirectoryError::NoCredentials(path)),
        }
    }

    /// Changes the address of these credentials, which were loaded from `path`. The server does not need it, so a
    /// full disk only causes a warning.
    pub(crate) fn update(
        self,
        disk: &dyn Disk,
        path: &Path,
        address: GatewayAddress,
    ) -> Result<Self, DirectoryError> {
        let updated = Self::new(address, self.token.clone());
        if updated != self {
            match updated.store(disk, path) {
                Err(DirectoryError::Io { source, .. }) if is_full(&source) => {
                    tracing::warn!(path = %path.display(), server = updated.server, "disk is full; the file keeps the old address");
                }
                stored => stored?,
            }
        }
        Ok(updated)
    }

    pub(crate) fn new(address: GatewayAddress, token: String) -> Self {
        let GatewayAddress { url, ca_file, ca_certificates } = address;
        Self { server: url, token, ca_file, ca_certificates }
    }

    /// Generates a token from 256 random bits.
    pub fn generate(address: GatewayAddress, random: &dyn Random) -> Self {
        let mut secret = [0; 32];
        random.fill(&mut secret);
        Self::new(address, format!("hay_{}", hex::encode(secret)))
    }

    /// Reads the file. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the file is unreadable or malformed. The error never includes its contents.
    pub fn load(disk: &dyn Disk, path: &Path) -> Result<Option<Self>, DirectoryError> {
        let Some(text) = read_small_file(disk, path)? else { return Ok(None) };
        toml::from_str(&text).map(Some).map_err(|error| {
            let span = error.span().filter(|_| !error.message().starts_with("missing field"));
            let line =
                span.map(|span| format!("line {} is invalid; ", text_file::line_at(&text, span.start)));
            let cause =
                format!("{}expected the lines server = \"…\" and token = \"…\"", line.unwrap_or_default());
            DirectoryError::Damaged { path: path.to_owned(), cause }
        })
    }

    /// Writes the file atomically, with mode 0600.
    pub fn store(&self, disk: &dyn Disk, path: &Path) -> Result<(), DirectoryError> {
        let file = CredentialsFile {
            server: &self.server,
            token: &self.token,
            ca_file: self.ca_file.as_deref(),
            ca_certificates: self.ca_certificates.as_deref(),
        };
        file.store(disk, path).map_err(|source| DirectoryError::Io { path: path.to_owned(), source })
    }

    /// The token's SHA-256, by which the filer looks it up.
    pub fn token_hash(&self) -> [u8; 32] {
        Sha256::digest(self.token.as_bytes()).into()
    }
}

pub(crate) fn read_small_file(disk: &dyn Disk, path: &Path) -> Result<Option<String>, DirectoryError> {
    let text = read_small_bytes(disk, path)?.as_deref().map(text_file::decode).transpose();
    text.map_err(|error| DirectoryError::Damaged { path: path.to_owned(), cause: error.to_string() })
}

fn read_small_bytes(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, DirectoryError> {
    let io = |source| DirectoryError::Io { path: path.to_owned(), source };
    let Some(len) = disk.file_len(path).map_err(io)? else { return Ok(None) };
    if len > DIRECTORY_FILE_BYTES_MAX {
        return Err(DirectoryError::Damaged { path: path.to_owned(), cause: "the file is too large".into() });
    }
    let mut bytes = vec![0; usize::try_from(len).unwrap_or_default()];
    let file = disk.open(path, OpenMode::Read).map_err(io)?;
    read_exact_at(file.as_ref(), &mut bytes, 0).map_err(io)?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::disk::RealDisk;
    use hay_common::limits::GIB;
    use hay_common::random::SeededRandom;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn directory_is_locked_and_can_be_reopened() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let directory = DataDirectory::open(&RealDisk, &path).unwrap();
        assert!(matches!(DataDirectory::open(&RealDisk, &path), Err(DirectoryError::InUse(_))));
        std::fs::write(directory.role_dir(&RealDisk, "filer").unwrap().join("x"), b"x").unwrap();
        directory.mark_started(&RealDisk).unwrap();
        drop(directory);
        DataDirectory::open(&RealDisk, &path).unwrap().role_dir(&RealDisk, "filer").unwrap();
    }

    #[test]
    fn role_directory_is_created_only_on_first_start() {
        let dir = tempfile::tempdir().unwrap();
        let crashed = DataDirectory::open(&RealDisk, dir.path()).unwrap();
        drop(crashed);
        let directory = DataDirectory::open(&RealDisk, dir.path()).unwrap();
        let role = directory.role_dir(&RealDisk, "volume").unwrap();
        directory.mark_started(&RealDisk).unwrap();
        assert!(
            matches!(directory.role_dir(&RealDisk, "volume"), Err(DirectoryError::Damaged { .. })),
            "an empty role directory is rejected"
        );
        std::fs::write(role.join("node"), b"x").unwrap();
        directory.role_dir(&RealDisk, "volume").unwrap();
        std::fs::remove_dir_all(&role).unwrap();
        assert!(matches!(directory.role_dir(&RealDisk, "volume"), Err(DirectoryError::Damaged { .. })));
        drop(directory);
        let reopened = DataDirectory::open(&RealDisk, dir.path()).unwrap();
        assert!(matches!(reopened.role_dir(&RealDisk, "volume"), Err(DirectoryError::Damaged { .. })));
    }

    #[test]
    fn tiers_raise_the_format_and_keep_the_starting_mark() {
        let dir = tempfile::tempdir().unwrap();
        let format = || std::fs::read_to_string(dir.path().join("format")).unwrap();
        let open = || DataDirectory::open(&RealDisk, dir.path()).unwrap();
        open().mark_tiered(&RealDisk, false).unwrap();
        assert_eq!(format(), "2 starting\n");
        open().mark_started(&RealDisk).unwrap();
        assert_eq!(format(), "2\n");

        std::fs::remove_file(dir.path().join("format")).unwrap();
        open().mark_started(&RealDisk).unwrap();
        assert_eq!(format(), "1\n");
        open().mark_tiered(&RealDisk, false).unwrap();
        assert_eq!(format(), "2\n");
        for is_multi_disk in [true, false] {
            open().mark_tiered(&RealDisk, is_multi_disk).unwrap();
            assert_eq!(format(), "3\n");
        }
    }

    #[test]
    fn reserve_grows_with_disk_unless_configured() {
        for (total, default) in [(0, GIB), (1_400 * GIB, GIB), (2_800 * GIB, 2 * GIB)] {
            assert_eq!(default_reserve(total), default, "{total}");
        }
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(free_space_reserve(&RealDisk, dir.path(), Some(7)).unwrap(), 7);
        assert!(free_space_reserve(&RealDisk, dir.path(), None).unwrap() >= GIB);
    }

    #[test]
    fn foreign_and_other_formats_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("thesis.tex"), b"x").unwrap();
        assert!(matches!(DataDirectory::open(&RealDisk, dir.path()), Err(DirectoryError::Foreign(_))));
        for (text, newer) in [("4", true), ("0", false)] {
            std::fs::write(dir.path().join("format"), text).unwrap();
            let error = DataDirectory::open(&RealDisk, dir.path()).err().unwrap();
            assert_eq!(error.to_string().contains("newer"), newer, "{error}");
        }
        std::fs::write(dir.path().join("format"), "one").unwrap();
        assert!(matches!(DataDirectory::open(&RealDisk, dir.path()), Err(DirectoryError::Damaged { .. })));
    }

    #[test]
    fn flipped_byte_in_the_format_file_is_corrected_unless_it_names_another_format() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("format");
        for (file, line) in
            [("cluster.key", "1\n"), ("tiers.toml", "2\n"), ("tiers.toml", "2 starting\n"), ("coded", "3\n")]
        {
            std::fs::write(dir.path().join(file), "").unwrap();
            for (at, mask) in (0..line.len()).flat_map(|at| [4, 0x10, 0x3f, 0xff].map(|mask| (at, mask))) {
                let mut bytes = line.as_bytes().to_vec();
                bytes[at] ^= mask;
                std::fs::write(&path, &bytes).unwrap();
                match DataDirectory::open(&RealDisk, dir.path()) {
                    Ok(_) => assert_eq!(std::fs::read_to_string(&path).unwrap().trim(), line.trim()),
                    Err(error) => assert!(
                        bytes[0].is_ascii_digit() && matches!(error, DirectoryError::OtherFormat { .. }),
                        "{error}"
                    ),
                }
            }
        }
    }

    #[test]
    fn credentials_are_private_and_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials.toml");
        assert!(Credentials::load(&RealDisk, &path).unwrap().is_none());
        let written = Credentials::generate(
            GatewayAddress::new("http://127.0.0.1:1"),
            SeededRandom::shared(3).as_ref(),
        );
        written.store(&RealDisk, &path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let read = Credentials::load(&RealDisk, &path).unwrap().unwrap();
        assert_eq!(read.token_hash(), written.token_hash());
        assert_eq!(written.token.len(), 68);
    }
}
