//! Tests of complete groups, using a small real state machine.

mod cluster;
mod crash;
pub(crate) mod disk;
mod group;
mod integrity;
mod suite;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use parking_lot::Mutex;

use crate::{Group, GroupConfig, StartError, StateError, StateMachine, Verifier};

pub(crate) const CLUSTER: u128 = 0x1111_2222_3333_4444_5555_6666_7777_8888;

/// The state of a [`Journal`], shared with the test.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) commands: Vec<Bytes>,
    pub(crate) applied: Option<Bytes>,
    /// Number of `apply` calls. `batch_max` is the largest number of commands in one call.
    pub(crate) calls: usize,
    pub(crate) batch_max: usize,
}

/// In-memory state machine that records all commands in order and replies with each command's index. A
/// snapshot is one file.
#[derive(Default, Clone)]
pub(crate) struct Journal(pub(crate) Arc<Mutex<Contents>>);

impl Journal {
    pub(crate) fn commands(&self) -> Vec<Bytes> {
        self.0.lock().commands.clone()
    }
}

impl StateMachine for Journal {
    fn applied(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.0.lock().applied.clone())
    }

    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError> {
        let mut contents = self.0.lock();
        contents.calls += 1;
        contents.batch_max = contents.batch_max.max(commands.len());
        contents.applied = Some(applied);
        let mut replies = Vec::new();
        for command in commands {
            if command == "poison" {
                return Err(StateError::Engine("injected failure".into()));
            }
            contents.commands.push(command);
            replies.push(Bytes::from((contents.commands.len() as u64 - 1).to_le_bytes().to_vec()));
        }
        Ok(replies)
    }

    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError> {
        let lines: Vec<Vec<u8>> = self.0.lock().commands.iter().map(|c| c.to_vec()).collect();
        let io = |source| StateError::Io { what: "writing".to_owned(), source };
        fs::write(dir.join("commands"), postcard::to_vec(&lines).unwrap()).map_err(io)?;
        fs::File::open(dir.join("commands")).and_then(|f| f.sync_all()).map_err(io)
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        let bytes = fs::read(dir.join("commands"))
            .map_err(|source| StateError::Io { what: "reading".to_owned(), source })?;
        let lines: Vec<Vec<u8>> = postcard::from_bytes(&bytes).unwrap();
        let mut contents = self.0.lock();
        contents.commands = lines.into_iter().map(Bytes::from).collect();
        contents.applied = Some(applied);
        Ok(())
    }

    fn verifier(&self) -> Arc<dyn Verifier> {
        Arc::new(JournalVerifier)
    }
}

struct JournalVerifier;

impl Verifier for JournalVerifier {
    fn verify(&self, dir: &Path, _: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        let bytes = fs::read(dir.join("commands")).unwrap_or_default();
        let decoded = postcard::from_bytes::<Vec<Vec<u8>>>(&bytes);
        decoded.map(drop).map_err(|_| StateError::Corrupt("the commands cannot be decoded".to_owned()))
    }
}

/// Configures a single-member group in `dir` with small segments.
pub(crate) fn config(dir: &Path) -> GroupConfig {
    GroupConfig {
        segment_bytes: 16 << 10,
        ..GroupConfig::standalone("test", dir, ClusterId::from_random(CLUSTER))
    }
}

pub(crate) async fn start(config: GroupConfig) -> Result<(Group, Journal), StartError> {
    let journal = Journal::default();
    let group = Group::start(config, Box::new(journal.clone()), RealDisk::shared()).await?;
    Ok((group, journal))
}

/// The command numbered `n`. Its length varies with `n`.
pub(crate) fn command(n: u64) -> Bytes {
    let mut bytes = format!("command {n} ").into_bytes();
    bytes.resize(bytes.len() + (n as usize * 37) % 300, b'.');
    bytes.into()
}

/// Copies a directory file by file, possibly during writes, to approximate the state after a crash.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => copy_dir(&entry.path(), &target),
            _ => {
                fs::copy(entry.path(), target).unwrap();
            }
        }
    }
}
