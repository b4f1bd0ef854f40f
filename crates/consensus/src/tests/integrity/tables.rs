//! A durable state machine that stores its state like RocksDB: in immutable, checksummed files that its
//! snapshots share by hard links. Commands reach the disk only with a snapshot.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{StateError, StateMachine, Verifier};

/// A command that reads all files.
pub(super) const SCAN: Bytes = Bytes::from_static(b"scan");

pub(super) struct Tables {
    /// Holds `state/` and `quarantined-N/`.
    dir: PathBuf,
    /// All readable commands, shared with the test.
    pub(super) commands: Arc<Mutex<Vec<Bytes>>>,
    unflushed: Vec<Vec<u8>>,
    applied: Option<Bytes>,
    /// Whether a start verifies the state. A large one is not verified.
    pub(super) is_checked: bool,
}

pub(super) fn table_files(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "table"));
    paths.sort();
    paths
}

fn read_table(path: &Path) -> Result<Vec<Bytes>, StateError> {
    let bytes = fs::read(path).unwrap();
    let (crc, body) = bytes.split_at(4);
    if crc != crc32c::crc32c(body).to_le_bytes() {
        return Err(StateError::Corrupt(format!("{}: checksum mismatch", path.display())));
    }
    Ok(postcard::from_bytes::<Vec<Vec<u8>>>(body).unwrap().into_iter().map(Bytes::from).collect())
}

fn link_tables(from: &Path, to: &Path) {
    for path in table_files(from) {
        fs::hard_link(&path, to.join(path.file_name().unwrap())).unwrap();
    }
}

struct TableVerifier;

impl Verifier for TableVerifier {
    fn verify(&self, dir: &Path, pace: &mut dyn FnMut(u64) -> bool) -> Result<(), StateError> {
        for path in table_files(dir) {
            if !pace(read_table(&path)?.concat().len() as u64) {
                break;
            }
        }
        Ok(())
    }
}

impl Tables {
    pub(super) fn open(dir: &Path) -> Self {
        let commands = Arc::default();
        let mut tables =
            Self { dir: dir.to_owned(), commands, unflushed: Vec::new(), applied: None, is_checked: true };
        tables.load();
        tables
    }

    fn state(&self) -> PathBuf {
        self.dir.join("state")
    }

    fn load(&mut self) {
        fs::create_dir_all(self.state()).unwrap();
        *self.commands.lock() =
            table_files(&self.state()).iter().flat_map(|path| read_table(path).unwrap_or_default()).collect();
        self.applied = fs::read(self.state().join("applied")).ok().map(Bytes::from);
        self.unflushed.clear();
    }

    fn scan(&self) -> Result<(), StateError> {
        TableVerifier.verify(&self.state(), &mut |_| true)
    }
}

impl StateMachine for Tables {
    fn applied(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.applied.clone())
    }

    fn apply(&mut self, commands: Vec<Bytes>, applied: Bytes) -> Result<Vec<Bytes>, StateError> {
        if commands.contains(&SCAN) {
            self.scan()?;
        }
        self.unflushed.extend(commands.iter().map(|command| command.to_vec()));
        self.commands.lock().extend(commands.clone());
        self.applied = Some(applied);
        Ok(commands)
    }

    fn snapshot(&mut self, dir: &Path) -> Result<(), StateError> {
        let body = postcard::to_vec(&std::mem::take(&mut self.unflushed)).unwrap();
        let path = self.state().join(format!("{:06}.table", table_files(&self.state()).len()));
        fs::write(path, [&crc32c::crc32c(&body).to_le_bytes()[..], &body].concat()).unwrap();
        fs::write(self.state().join("applied"), self.applied.as_ref().unwrap()).unwrap();
        link_tables(&self.state(), dir);
        Ok(())
    }

    fn install(&mut self, dir: &Path, applied: Bytes) -> Result<(), StateError> {
        fs::remove_dir_all(self.state()).unwrap();
        fs::create_dir(self.state()).unwrap();
        link_tables(dir, &self.state());
        fs::write(self.state().join("applied"), applied).unwrap();
        self.load();
        Ok(())
    }

    fn verifier(&self) -> Arc<dyn Verifier> {
        Arc::new(TableVerifier)
    }

    fn check(&self) -> Result<(), StateError> {
        if self.is_checked { self.scan() } else { Ok(()) }
    }

    fn quarantine(&mut self) -> Result<(), StateError> {
        let target = (0..).map(|n| self.dir.join(format!("quarantined-{n}"))).find(|path| !path.exists());
        fs::rename(self.state(), target.unwrap()).unwrap();
        self.load();
        Ok(())
    }

    fn wants_final_snapshot(&self) -> bool {
        true
    }
}
