//! The masters' Raft state machine. The state is in memory, and a snapshot is one checksummed file.
//!
//! ```text
//! magic "hayMastr" 8 | format u32 | CRC32C of the state u32 | state (postcard)
//! ```
//! Format 2 appends the skipped volume ids to format 1, format 3 the mixed volumes, and format 4 the moves.
//! A snapshot uses the oldest format that omits only empty fields, so that older masters can read it.
//!
//! *Skipped ids* are volume ids that earlier, lost masters may have assigned. A volume is *mixed* if each
//! replica may hold needles that no other has. A *move* replaces a volume's replicas one at a time, usually
//! with replicas in another tier.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::{OpenMode, SharedDisk, atomic_publish, read_exact_at};
use hay_consensus::{StateError, StateMachine};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::state::{COMMAND_FORMAT, Command, DecodeError, Moves, State};

const MAGIC: &[u8; 8] = b"hayMastr";
const FORMAT: u32 = 4;
const HEADER_BYTES: usize = 16;
const SNAPSHOT_FILE: &str = "state";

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
            let body = postcard::to_stdvec(&*state).map_err(|e| StateError::Engine(Box::new(e)))?;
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
        let path = dir.join(SNAPSHOT_FILE);
        let io = |source| StateError::Io { what: format!("cannot read {}", path.display()), source };
        let file = self.disk.open(&path, OpenMode::Read).map_err(io)?;
        let mut bytes = vec![0; usize::try_from(file.len().map_err(io)?).unwrap_or(usize::MAX)];
        read_exact_at(file.as_ref(), &mut bytes, 0).map_err(io)?;
        let mut state = decode(&path, &bytes)?;
        state.rebuild_index();
        let version = state.version;
        *self.state.write() = state;
        self.applied = Some(applied);
        self.version.send_replace(version);
        Ok(())
    }
}

fn oldest_format(state: &State) -> u32 {
    match (state.skipped_ids.is_empty(), state.mixed.is_empty()) {
        _ if state.moves != Moves::default() => FORMAT,
        (true, true) => 1,
        (false, true) => 2,
        (_, false) => 3,
    }
}

/// The trailing bytes that `format` omits: the encodings of the empty fields added by later formats.
fn omitted_suffix(format: u32) -> &'static [u8] {
    match format {
        1 => &[0; 7],
        2 => &[0; 5],
        3 => &[0; 4],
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
        DecodeError::Malformed => {
            StateError::Corrupt("a command in the masters' log cannot be decoded".to_owned())
        }
    }
}
