//! The masters' Raft state machine. The state is in memory, and a snapshot is one checksummed file.
//!
//! ```text
//! magic "hayMastr" 8 | format u32 | CRC32C of the state u32 | state (postcard)
//! ```
//! Format 2 appends the skipped volume ids to format 1, format 3 the mixed volumes, format 4 the moves,
//! format 5 the maintenance state, format 6 the abandoned volumes, format 7 the hosts and stripes, format 8
//! the minimum replica count, and format 9 the commit marks. A snapshot uses the oldest format that omits only empty
//! fields, as every release has done. The checksum does not cover the format, so a new format must not be
//! decodable as an older one.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::{OpenMode, SharedDisk, atomic_publish, read_exact_at};
use hay_consensus::{StateError, StateMachine, Verifier};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::state::{COMMAND_FORMAT, Command, DecodeError, Losses, Maintenance, Moves, State};

const MAGIC: &[u8; 8] = b"hayMastr";
const FORMAT: u32 = 9;
const HEADER_BYTES: usize = 16;
const SNAPSHOT_FILE: &str = "state";
/// The error number `EIO`, which a bad sector causes.
const DEVICE_ERROR: i32 = 5;

/// Shared read access to the state. Only the state machine writes it.
#[derive(Clone)]
pub(crate) struct SharedState {
    pub(crate) state: Arc<RwLock<State>>,
    /// The state's version, for tasks that wait for changes.
    pub(crate) version: watch::Receiver<u64>,
}

/// The state machine of the masters' group.
pub(crate) struct Machine {
    state: Arc<RwLock<State>>,
    version: watch::Sender<u64>,
    applied: Option<Bytes>,
    disk: SharedDisk,
}

impl Machine {
    /// Creates an empty machine. Raft then restores it from the newest snapshot and the log.
    pub(crate) fn new(disk: SharedDisk) -> (Self, SharedState) {
        let state = Arc::new(RwLock::new(State::default()));
        let (version, changes) = watch::channel(0);
        let shared = SharedState { state: state.clone(), version: changes };
        (Self { state, version, applied: None, disk }, shared)
    }
}

impl StateMachine for Machine {
    fn applied(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.applied.clone())
    }

    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError> {
        let commands: Vec<Command> =
            commands.iter().map(|c| Command::decode(c)).collect::<Result<_, _>>().map_err(decode_error)?;
        let (version, replies) = {
            let mut state = self.state.write();
            let outcomes: Vec<_> = commands.into_iter().map(|command| state.apply(command)).collect();
            self.applied = Some(applied);
            let replies = outcomes.iter().map(|outcome| outcome.encode()).collect::<Result<Vec<_>, _>>();
            (state.version, replies.map_err(|e| StateError::Engine(Box::new(e)))?)
        };
        self.version.send_if_modified(|known| std::mem::replace(known, version) != version);
        Ok(replies)
    }

    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError> {
        let (mut body, format) = {
            let state = self.state.read();
            let body = postcard::to_vec(&*state).map_err(|e| StateError::Engine(Box::new(e)))?;
            (body, oldest_format(&state))
        };
        body.truncate(body.len().saturating_sub(omitted_suffix(format).len()));
        let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&format.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&body).to_le_bytes());
        bytes.extend_from_slice(&body);
        let path = dir.join(SNAPSHOT_FILE);
        atomic_publish(self.disk.as_ref(), &path, &bytes)
            .map_err(|source| StateError::Io { what: format!("cannot write {}", path.display()), source })
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        let (mut state, _) = read_snapshot(&self.disk, dir)?;
        state.rebuild_index();
        let version = state.version;
        *self.state.write() = state;
        self.applied = Some(applied);
        self.version.send_replace(version);
        Ok(())
    }

    fn verifier(&self) -> Arc<dyn Verifier> {
        Arc::new(SnapshotVerifier::new(self.disk.clone()))
    }

    /// The state has no files of its own, so there is nothing to keep.
    fn quarantine(&mut self) -> Result<(), StateError> {
        *self.state.write() = State::default();
        self.applied = None;
        self.version.send_replace(0);
        Ok(())
    }

    fn wants_final_snapshot(&self) -> bool {
        true
    }
}

/// Verifies the snapshots of a master.
pub struct SnapshotVerifier(SharedDisk);

impl SnapshotVerifier {
    pub fn new(disk: SharedDisk) -> Self {
        Self(disk)
    }
}

impl Verifier for SnapshotVerifier {
    fn verify(&self, snapshot_dir: &Path, pace: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        // Only decoding finds a corrupt format number.
        let (_, bytes) = read_snapshot(&self.0, snapshot_dir)?;
        pace(bytes);
        Ok(())
    }
}

/// Returns the state in a snapshot, and the size of its file.
fn read_snapshot(disk: &SharedDisk, dir: &Path) -> Result<(State, u64), StateError> {
    let path = dir.join(SNAPSHOT_FILE);
    let failed = |source: io::Error| {
        let what = format!("cannot read {}", path.display());
        match source.kind() == io::ErrorKind::NotFound || source.raw_os_error() == Some(DEVICE_ERROR) {
            true => StateError::Corrupt(format!("{what}: {source}")),
            false => StateError::Io { what, source },
        }
    };
    let file = disk.open(&path, OpenMode::Read).map_err(failed)?;
    let len = file.len().map_err(failed)?;
    let mut bytes = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
    read_exact_at(file.as_ref(), &mut bytes, 0).map_err(failed)?;
    Ok((decode(&path, &bytes)?, len))
}

fn oldest_format(state: &State) -> u32 {
    match (state.skipped_ids.is_empty(), state.mixed.is_empty()) {
        _ if !state.commit_marks.is_empty() => FORMAT,
        _ if state.replicas_min.is_some() => 8,
        _ if !state.hosts.is_empty() || state.coding.is_used() => 7,
        _ if state.losses != Losses::default() => 6,
        _ if state.maintenance != Maintenance::default() => 5,
        _ if state.moves != Moves::default() => 4,
        (true, true) => 1,
        (false, true) => 2,
        (_, false) => 3,
    }
}

/// The trailing bytes that `format` omits: the encodings of the empty fields added by later formats.
fn omitted_suffix(format: u32) -> &'static [u8] {
    match format {
        1 => &[0; 22],
        2 => &[0; 20],
        3 => &[0; 19],
        4 => &[0; 15],
        5 => &[0; 9],
        6 => &[0; 7],
        7 => &[0; 2],
        8 => &[0; 1],
        _ => &[],
    }
}

fn decode(path: &Path, bytes: &[u8]) -> Result<State, StateError> {
    let corrupt = |what: &str| StateError::Corrupt(format!("{} {what}", path.display()));
    let (header, body) = bytes.split_at_checked(HEADER_BYTES).ok_or_else(|| corrupt("is too short"))?;
    let u32_at =
        |at: usize| header.get(at..at + 4).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes);
    if !header.starts_with(MAGIC) {
        return Err(corrupt("has the wrong magic number"));
    }
    if u32_at(8) > FORMAT {
        let is_in_format = |format| {
            matches!(
                postcard::take_from_bytes::<State>(&[body, omitted_suffix(format)].concat()),
                Ok((_, []))
            )
        };
        if (1..=FORMAT).any(is_in_format) {
            return Err(corrupt("has a corrupt format number"));
        }
        let what = path.display().to_string();
        return Err(StateError::NewerVersion { what, found: u32_at(8), known: FORMAT });
    }
    if u32_at(12) != crc32c::crc32c(body) {
        return Err(corrupt("does not match its checksum"));
    }
    postcard::from_bytes(&[body, omitted_suffix(u32_at(8))].concat())
        .map_err(|_| corrupt("cannot be decoded"))
}

fn decode_error(error: DecodeError) -> StateError {
    match error {
        DecodeError::NewerVersion(format) => StateError::NewerVersion {
            what: "a command in the masters' log".to_owned(),
            found: format.into(),
            known: COMMAND_FORMAT.into(),
        },
        // The log has its own checksums, so a rebuild would meet the same command.
        DecodeError::Malformed => {
            StateError::Engine("a command in the masters' log cannot be decoded".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;

    use super::*;

    #[test]
    fn flipped_byte_is_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let (mut machine, shared) = Machine::new(RealDisk::shared());
        shared.state.write().version = 7;
        machine.snapshot(dir.path()).unwrap();
        let (path, verifier) = (dir.path().join(SNAPSHOT_FILE), machine.verifier());
        let verify = || verifier.verify(dir.path(), &mut |_| true);
        verify().unwrap();
        let intact = std::fs::read(&path).unwrap();
        for (at, mask) in (0..intact.len()).flat_map(|at| [1, 2, 4, 0x80, 0xff].map(|mask| (at, mask))) {
            let mut bytes = intact.clone();
            bytes[at] ^= mask;
            std::fs::write(&path, bytes).unwrap();
            assert!(matches!(verify(), Err(StateError::Corrupt(_))), "byte {at} ^ {mask}: {:?}", verify());
        }
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(verify(), Err(StateError::Corrupt(_))));
    }
}
