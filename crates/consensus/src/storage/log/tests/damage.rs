//! Tests how the log tells corruption from a torn tail, and what it does about each.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use super::*;
use crate::StartError;
use crate::limits::LOG_CUT_FILES_MAX;
use crate::storage::log::record::HEADER_BYTES;
use crate::storage::log::{END_MARK_FILE, inspect};
use crate::tests::copy_dir;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Clean,
    Killed,
}

/// A stopped log, and the file and bytes of each record.
struct Fixture {
    dir: tempfile::TempDir,
    entries: Vec<Entry>,
    records: Vec<(PathBuf, std::ops::Range<usize>)>,
}

impl Fixture {
    /// Appends entries of `bytes` bytes, in batches of the given sizes.
    async fn new(batches: &[u64], bytes: usize, stop: Stop) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig { segment_bytes: 16 << 10, ..log_config(dir.path()) };
        let mut log = LogStore { log: open(config, RealDisk::shared()).unwrap(), progress: None };
        let mut entries: Vec<Entry> = Vec::new();
        for count in batches {
            let first = entries.len() as u64;
            let batch: Vec<Entry> = (first..first + count).map(|index| entry(1, index, bytes)).collect();
            log.blocking_append(batch.clone()).await.unwrap();
            entries.extend(batch);
        }
        log.save_vote(&Vote::new(4, 2)).await.unwrap();
        let record = |entry: &Entry| {
            let location = log.log.shared.index.lock().location(entry.log_id.index).unwrap();
            let start = location.offset as usize;
            (location.segment.path.clone(), start..start + HEADER_BYTES + location.length as usize)
        };
        let records = entries.iter().map(record).collect();
        log.log.stop();
        if stop == Stop::Killed {
            fs::remove_file(dir.path().join("log").join(END_MARK_FILE)).unwrap();
        }
        Self { dir, entries, records }
    }

    fn copy(&self) -> Self {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(self.dir.path(), dir.path());
        let moved = |(path, range): &(PathBuf, std::ops::Range<usize>)| {
            (dir.path().join("log").join(path.file_name().unwrap()), range.clone())
        };
        Self { records: self.records.iter().map(moved).collect(), entries: self.entries.clone(), dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("log").join(name)
    }

    /// Flips byte `at` of the record of entry `index`.
    fn flip(&self, index: usize, at: usize) {
        let (path, range) = &self.records[index];
        edit(path, |bytes| bytes[range.start + at] ^= 0x10);
    }

    fn config(&self, applied: Option<usize>) -> LogConfig {
        let applied = applied.map(|index| self.entries[index].log_id);
        LogConfig { applied, ..log_config(self.dir.path()) }
    }

    fn open(&self, applied: Option<usize>) -> Result<LogStore, StartError> {
        Ok(LogStore { log: open(self.config(applied), RealDisk::shared())?, progress: None })
    }

    /// The error of an open that must fail without changing a file.
    fn refusal(&self, applied: Option<usize>) -> String {
        let files = || {
            let paths = fs::read_dir(self.path("")).unwrap().map(|entry| entry.unwrap().path());
            paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect::<BTreeMap<_, _>>()
        };
        let before = files();
        assert!(inspect(&self.config(applied), &RealDisk).unwrap().loss.is_some());
        let error = self.open(applied).err().expect("the log opened");
        assert!(error.is_damage() && files() == before, "{error}");
        error.to_string()
    }

    /// Asserts that the log has exactly the entries `indexes`, and keeps them and a new one over a restart.
    /// Returns the warnings and repairs of the first start.
    async fn assert_opens_with(
        &self,
        applied: Option<usize>,
        indexes: std::ops::Range<usize>,
    ) -> (Vec<String>, Vec<String>) {
        let mut log = self.open(applied).unwrap();
        let mut expected = self.entries[indexes.clone()].to_vec();
        assert_eq!(log.try_get_log_entries(..).await.unwrap(), expected);
        let (warnings, repairs) = (log.log.warnings(), log.log.take_repairs());
        expected.push(entry(5, indexes.end as u64, 10));
        log.blocking_append(expected.last().cloned()).await.unwrap();
        log.log.stop();
        fs::remove_file(self.path(END_MARK_FILE)).unwrap();
        let mut log = self.open(None).unwrap();
        assert_eq!(log.try_get_log_entries(..).await.unwrap(), expected);
        assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(4, 2)));
        assert_eq!((log.log.warnings(), log.log.take_repairs()), (warnings.clone(), Vec::new()));
        log.log.verify(&mut |_| true).unwrap();
        log.log.stop();
        (warnings, repairs)
    }
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// An offset in each field of a record: magic, mark, index, length, header checksum and data.
const FIELDS: [usize; 6] = [0, 9, 16, 56, 65, HEADER_BYTES + 12];

#[tokio::test]
async fn last_record_is_never_cut_silently() {
    // The last record is in the middle of a segment, or alone in a new one.
    for bytes in [100, 5_000] {
        let clean = Fixture::new(&[1; 4], bytes, Stop::Clean).await;
        let killed = Fixture::new(&[1; 4], bytes, Stop::Killed).await;
        for at in FIELDS {
            let log = clean.copy();
            log.flip(3, at);
            let error = log.refusal(Some(2));
            let (path, range) = &log.records[3];
            let place =
                format!("{} is corrupt: at byte {}, log entry 3 is lost", path.display(), range.start);
            assert!(error.contains(&place), "{error}");
            let (warnings, repairs) = log.assert_opens_with(Some(3), 4..4).await;
            assert!(warnings.is_empty() && repairs[0].contains("entry 3 is unreadable"), "{repairs:?}");

            let log = killed.copy();
            log.flip(3, at);
            let (path, range) = &log.records[3];
            let record = fs::read(path).unwrap()[range.clone()].to_vec();
            let (lasting, expiring) = log.assert_opens_with(Some(2), 0..3).await;
            let kept = log.path("cut-1-entry-3.uncertain");
            assert!(lasting.is_empty(), "byte {at}: {lasting:?}");
            assert!(expiring[0].contains(kept.to_str().unwrap()), "byte {at}: {expiring:?}");
            assert!(fs::read(kept).unwrap().starts_with(&record), "byte {at}");
        }
    }
}

#[tokio::test]
async fn interrupted_write_raises_no_warning() {
    let log = Fixture::new(&[1; 2], 5_000, Stop::Killed).await;
    edit(&log.records[1].0, |bytes| bytes[8_192..].fill(0));
    assert_eq!(log.assert_opens_with(Some(0), 0..1).await, (Vec::new(), Vec::new()));
    assert!(fs::read(log.path("torn-tail")).unwrap().starts_with(b"HyRl"));
}

#[tokio::test]
async fn end_mark_reveals_records_that_left_no_trace() {
    let log = Fixture::new(&[1; 5], 100, Stop::Clean).await;
    edit(&log.records[3].0, |bytes| bytes[log.records[3].1.start..].fill(0));
    assert!(log.refusal(None).contains("entries 3 to 4 are lost"));
    assert!(log.refusal(Some(3)).contains("entry 4 is lost"));
}

#[tokio::test]
async fn end_mark_does_not_outlive_a_start() {
    assert!(END_MARK_FILE.ends_with(".new"), "older releases must delete it too");
    let log = Fixture::new(&[2], 100, Stop::Clean).await;
    let running = log.open(None).unwrap();
    assert!(!log.path(END_MARK_FILE).exists());
    running.log.stop();
}

#[tokio::test]
async fn damage_in_any_record_is_purged_if_applied_and_refused_otherwise() {
    // Three entries fill a segment.
    let intact = Fixture::new(&[1, 2, 1, 3, 1], 5_000, Stop::Killed).await;
    for (index, at) in (0..7).flat_map(|index| [(index, 9), (index, HEADER_BYTES + 12)]) {
        let log = intact.copy();
        log.flip(index, at);
        let error = log.refusal(index.checked_sub(1));
        let later = format!("log entry {index} is lost, with no other copy here; {} later entr", 7 - index);
        assert!(error.contains(&later), "{error}");
        let (warnings, repairs) = log.assert_opens_with(Some(index), index + 1..8).await;
        assert!(warnings.is_empty() && repairs.len() == 1, "{warnings:?} {repairs:?}");
    }
}

#[tokio::test]
async fn loss_names_the_times_around_it() {
    let log = Fixture::new(&[1; 5], 100, Stop::Killed).await;
    log.flip(2, HEADER_BYTES);
    // The third byte of these commands is the entry's index.
    let command_time = |command: &[u8]| Some(u64::from(command[2] - b'0') * 1000);
    let loss = inspect(&LogConfig { command_time, ..log.config(None) }, &RealDisk).unwrap().loss.unwrap();
    let time = |seconds: u64| hay_common::units::format_time(seconds * 1000);
    let times = format!("up to {}; the last write before the damage was at {}", time(4), time(1));
    assert!(loss.message.ends_with(&times), "{loss}");
}

#[tokio::test]
async fn wrong_byte_in_any_header_or_unused_space_loses_nothing() {
    let intact = Fixture::new(&[1; 4], 5_000, Stop::Killed).await;
    let mut names: Vec<_> = fs::read_dir(intact.path("")).unwrap().map(|e| e.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names.len(), 4, "two segments in use, the next one and the state: {names:?}");
    for at in (0..64).step_by(3).chain([16_000, 16_383]) {
        let log = intact.copy();
        for name in &names {
            edit(&log.path(name.to_str().unwrap()), |bytes| {
                let at = at.min(bytes.len() - 1);
                bytes[at] ^= 0x55;
            });
        }
        let (warnings, repairs) = log.assert_opens_with(None, 0..4).await;
        assert_eq!((warnings.len(), repairs.len()), (0, if at < 56 { 4 } else { 1 }), "{at}: {repairs:?}");
    }
}

#[tokio::test]
async fn destroyed_segment_header_matters_only_if_it_may_hide_needed_entries() {
    let destroy = |path: &Path| edit(path, |bytes| bytes[..512].fill(0));
    let next_segment = "log-0000000000000003";
    let log = Fixture::new(&[1; 4], 5_000, Stop::Clean).await;
    destroy(&log.path(next_segment));
    destroy(&log.records[0].0);
    assert!(log.refusal(Some(1)).contains("entry 2 is lost"));
    log.assert_opens_with(Some(2), 3..4).await;

    let log = Fixture::new(&[1; 4], 5_000, Stop::Killed).await;
    destroy(&log.records[3].0);
    assert!(log.refusal(Some(3)).contains("from 4 on"));
}

#[tokio::test]
async fn cut_files_are_bounded_and_their_warnings_end_with_them() {
    let log = Fixture::new(&[1; 8], 100, Stop::Killed).await;
    for index in (2..8).rev() {
        log.flip(index, HEADER_BYTES);
        log.open(None).unwrap().log.stop();
        fs::remove_file(log.path(END_MARK_FILE)).unwrap();
    }
    assert_eq!(
        crate::storage::log::cut::CutFile::list(&RealDisk, &log.path("")).unwrap().len(),
        LOG_CUT_FILES_MAX
    );
    fs::rename(log.path("cut-6-entry-2.uncertain"), log.path("cut-6-entry-2")).unwrap();
    let running = log.open(None).unwrap().log;
    assert_eq!(running.warnings().len(), 1, "only an accepted loss has a lasting warning");
    fs::remove_file(log.path("cut-6-entry-2")).unwrap();
    running.verify(&mut |_| true).unwrap();
    assert_eq!(running.warnings().len(), 0);
    running.stop();
}

#[tokio::test]
async fn verify_rewrites_headers_and_state_and_reports_records() {
    let log = Fixture::new(&[1; 7], 5_000, Stop::Clean).await;
    let running = log.open(None).unwrap().log;
    let (segment, state) = (&log.records[4].0, &log.path("state"));
    let intact = (fs::read(segment).unwrap(), fs::read(state).unwrap());
    edit(segment, |bytes| bytes[..64].fill(1));
    edit(state, |bytes| bytes.fill(1));
    let mut verified = 0;
    running
        .verify(&mut |bytes| {
            verified += bytes;
            true
        })
        .unwrap();
    assert!(verified > 7 * 5_000 && running.take_repairs().len() == 2, "{verified}");
    running.stop();
    assert!(intact == (fs::read(segment).unwrap(), fs::read(state).unwrap()));

    let mut running = log.open(None).unwrap();
    log.flip(4, HEADER_BYTES + 12);
    running.log.verify(&mut |_| false).unwrap();
    let error = running.log.verify(&mut |_| true).unwrap_err();
    assert!(error.kind() == ErrorKind::InvalidData && error.to_string().contains("entry 4"), "{error}");
    assert!(running.try_get_log_entries(4..5).await.is_err());
    running.log.stop();
}

#[tokio::test]
async fn uncertain_tail_is_cut_on_a_full_disk() {
    let (log, faults) = (Fixture::new(&[1; 4], 100, Stop::Killed).await, DiskFaults::none());
    log.flip(3, HEADER_BYTES);
    faults.set_full(true);
    let running = open(log.config(None), FailingDisk::shared(&faults)).unwrap();
    assert_eq!(running.shared.index.lock().last(), Some(log.entries[2].log_id));
    assert!(running.take_repairs()[0].contains("could not be kept"));
    faults.set_full(false);
    running.stop();
}

#[tokio::test]
async fn bad_sector_is_damage_and_never_a_silent_cut() {
    let faults = DiskFaults::none();
    let disk = FailingDisk::shared(&faults);
    let killed = Fixture::new(&[1; 4], 5_000, Stop::Killed).await;
    *faults.bad_file.lock() = Some(killed.records[3].0.clone());
    assert!(open(killed.config(Some(2)), disk.clone()).err().unwrap().is_damage());

    let log = Fixture::new(&[1; 4], 5_000, Stop::Clean).await;
    let running = open(log.config(None), disk.clone()).unwrap();
    *faults.bad_file.lock() = Some(log.records[0].0.clone());
    assert_eq!(running.verify(&mut |_| true).unwrap_err().kind(), ErrorKind::InvalidData);
    running.stop();
    let running = open(log.config(Some(2)), disk).unwrap();
    assert!(running.take_repairs()[0].contains("already applied"));
    assert_eq!(running.shared.index.lock().last(), Some(log.entries[3].log_id));
    running.verify(&mut |_| true).unwrap();
    running.stop();
}
