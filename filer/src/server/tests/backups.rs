//! Tests of online backups and of restoring a filer from them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hay_common::ids::BackupId;
use hay_common::model::Location;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{MemoryRows, Order, Rows, Walk};

use super::super::jobs::backup_exporter::BackupExporter;
use super::collecting::{Servers, collect, wait_for_gc};
use super::*;
use crate::server::state::backup_export::{BackupExport, ExportState, open_for_download};
use crate::store::{Effort, Exported, Restore, RestoreError, export_rows, restore};

/// Number of numbered files that exist at a time.
const FILES: u64 = 5;

async fn commit_ok(filer: &Filer, sequence: u64, op: Action) {
    assert_eq!(commit(filer, vec![command(sequence, op)]).await[0].failure, None);
}

/// Writes numbered files in a loop. Each step also overwrites `last` with the same content and deletes the
/// oldest file.
async fn write(filer: Arc<Filer>, step: Arc<AtomicU64>, is_done: Arc<AtomicBool>) {
    for n in 1.. {
        if is_done.load(Ordering::Relaxed) {
            return;
        }
        commit_ok(&filer, 3 * n, Action::PutFile(put(&format!("f{n}"), with_copy(n, u128::from(n))))).await;
        commit_ok(&filer, 3 * n + 1, Action::PutFile(put("last", without_copy(n)))).await;
        if n > FILES {
            commit_ok(&filer, 3 * n + 2, model::delete(&format!("f{}", n - FILES), false)).await;
        }
        step.store(n, Ordering::Relaxed);
    }
}

async fn wait_for_step(step: &AtomicU64, target: u64) {
    while step.load(Ordering::Relaxed) < target {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Downloads a backup to a file.
async fn fetch(filer: &Filer, id: BackupId, to: &Path) {
    let mut rows = Vec::new();
    loop {
        match filer.read_backup_piece(id, rows.len() as u64).await {
            Ok(piece) if piece.is_empty() => break,
            Ok(piece) => rows.extend(piece),
            Err(failure) => {
                assert_eq!(failure.code, ErrorCode::Unavailable, "{failure}");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
    std::fs::write(to, rows).unwrap();
}

async fn all_rows(filer: &Filer) -> MemoryRows {
    let query = |rows: &dyn Rows| -> Result<MemoryRows, Refusal> {
        let mut all = MemoryRows::new();
        rows.walk(&(vec![0]..vec![0xff]), Order::Forward, &mut |key, value| {
            all.insert(key.to_vec(), value.to_vec());
            Ok(Walk::Continue)
        })?;
        Ok(all)
    };
    filer.core.reader.query(Effort::Large, query).await.unwrap()
}

fn restore_request(rows: PathBuf, backup: BackupId, dir: PathBuf, mode: PathIndexMode) -> Restore {
    Restore { rows, backup, dir, mode, cluster: ClusterId::from_random(5), incarnation: 7 }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_is_consistent_and_backup_pins_its_contents() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let servers = Arc::new(Servers::default());
    collect(&filer, &servers);
    let (step, is_done) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let writer = tokio::spawn(write(filer.clone(), step.clone(), is_done.clone()));
    wait_for_step(&step, 30).await;
    let id = BackupId::from_random(77);
    let hour = Duration::from_secs(3600);
    filer.begin_backup(None, id, hour).await.unwrap();
    filer.begin_backup(None, id, hour).await.unwrap();
    let rows = dir.path().join("rows");
    fetch(&filer, id, &rows).await;
    assert_eq!(
        filer.read_backup_piece(id, 0).await.unwrap_err().code,
        ErrorCode::NotFound,
        "the export file is deleted after its download"
    );
    wait_for_step(&step, step.load(Ordering::Relaxed) + 60).await;
    is_done.store(true, Ordering::Relaxed);
    writer.await.unwrap();
    // Copies deleted since the backup are marked but pinned.
    wait_for_gc(&filer, "pinned copies are marked", |garbage| garbage.marked >= 60).await;
    let next = call(&filer, changes(Since::Now)).await.unwrap().next;

    for mode in PathIndexMode::ALL {
        let restore_dir = dir.path().join(mode.as_str());
        let restore_request = restore_request(rows.clone(), id, restore_dir.join("filer"), mode);
        restore(&restore_request, &RealDisk::shared(), &mut |_| ()).unwrap();
        assert!(matches!(
            restore(&restore_request, &RealDisk::shared(), &mut |_| ()),
            Err(RestoreError::AlreadyExists(_))
        ));
        let restored = start(FilerConfig { path_index_mode: mode, ..config(&restore_dir) }).await;
        model::audit(&all_rows(&restored).await);
        let entries = call(&restored, all_entries()).await.unwrap().entries;
        let (mut files, mut last) = (BTreeSet::new(), 0);
        for entry in &entries {
            match entry.path.strip_prefix('f') {
                Some(number) => drop(files.insert(number.parse::<u64>().unwrap())),
                None => last = entry.size - 100,
            }
        }
        let (oldest, newest) = (*files.first().unwrap(), *files.last().unwrap());
        assert_eq!(files.len() as u64, newest - oldest + 1, "{mode}: {files:?}");
        let is_consistent = match files.len() as u64 {
            FILES => last == newest,
            count => count == FILES + 1 && (last == newest || last == newest - 1),
        };
        assert!(is_consistent, "{mode}: {files:?}, and the last is {last}");
        for number in files {
            let found = resolve(&restored, &format!("f{number}")).await;
            let copy: hay_common::model::Copy = found.chunks[0].copy.clone().unwrap().try_into().unwrap();
            let Location::Volume { cookie, .. } = copy.location else { panic!("{copy:?}") };
            assert!(!servers.deleted().contains(&cookie.0), "{mode}: f{number} has no needle any more");
        }
        // Sessions and change-feed cursors from before the restore are invalid.
        let late = put("late", NewContent::Empty);
        let refused = commit(&restored, vec![command(900_000, Action::PutFile(late))]).await;
        assert_eq!(code(&refused[0].failure), Some("session_expired"));
        assert_eq!(call(&restored, changes(Since::Cursor(next))).await, Err(ErrorCode::ChangesGone));
        let retained = restored.retained_backups().await.unwrap().0;
        assert!(retained[0].is_source && retained[0].row.expires_ms.is_none(), "{retained:?}");
        // The restored filer works normally.
        open_session(&restored).await;
        let new = put("new", NewContent::Empty);
        commit_ok(&restored, 1, Action::PutFile(new)).await;
        restored.shutdown().await.unwrap();
        drop(restored);
        let restored = start(FilerConfig { path_index_mode: mode, ..config(&restore_dir) }).await;
        assert_eq!(resolve(&restored, "new").await.failure, None);
        restored.shutdown().await.unwrap();
    }

    filer.release_backup(None, id).await.unwrap();
    wait_for_gc(&filer, "unpinned copies are deleted", |garbage| {
        garbage.marked == 0 && garbage.collected >= 80
    })
    .await;
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_and_leftover_export_files_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let file = config.dir.join("backup.rows");
    std::fs::create_dir_all(&config.dir).unwrap();
    std::fs::write(&file, "left by an earlier run").unwrap();
    let filer = start(config.clone()).await;
    assert!(!file.exists());

    let (id, hour) = (BackupId::from_random(5), Duration::from_secs(3600));
    filer.begin_backup(None, id, hour).await.unwrap();
    while let Err(failure) = filer.read_backup_piece(id, 0).await {
        assert_eq!(failure.code, ErrorCode::Unavailable, "{failure}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(file.exists());
    let mut exporter = BackupExporter::new(filer.core.clone(), config.dir.clone());
    assert!(exporter.discard_if_unread(), "the file was read since the export");
    assert!(!exporter.discard_if_unread());
    assert!(!file.exists());
    let gone = filer.read_backup_piece(id, 0).await.unwrap_err();
    assert!(gone.code == ErrorCode::NotFound && gone.message.contains("start a new backup"), "{gone}");
    // The backup can be started again with the same id.
    filer.begin_backup(None, id, hour).await.unwrap();
    fetch(&filer, id, &dir.path().join("rows")).await;
    filer.shutdown().await.unwrap();
}

/// Two clients read the same backup to its end, and the next backup replaces it in between.
#[tokio::test]
async fn download_never_touches_the_next_backup() {
    let dir = tempfile::tempdir().unwrap();
    let (path, old, new) =
        (dir.path().join("backup.rows"), BackupId::from_random(1), BackupId::from_random(2));
    let current = parking_lot::Mutex::new(None);
    let write_export = |id, rows: &str| {
        drop(std::fs::remove_file(&path));
        std::fs::write(&path, rows).unwrap();
        let state = ExportState::Ready(Exported { bytes: rows.len() as u64, digest: [0; 32] });
        *current.lock() = Some(BackupExport { id, state, reads: 0 });
    };
    let read =
        |id, offset| open_for_download(&current, dir.path(), id, offset).map_err(|failure| failure.code);
    write_export(old, "old");
    let mut opened = read(old, 0).unwrap().unwrap();
    assert!(read(old, 3).unwrap().is_none());
    assert!(!path.exists());
    assert!(read(old, 3).unwrap().is_none(), "the second client also finishes");
    write_export(new, "next");
    let mut rows = String::new();
    std::io::Read::read_to_string(&mut opened, &mut rows).unwrap();
    assert_eq!(rows, "old");
    for offset in [0, 3] {
        assert_eq!(read(old, offset).err(), Some(ErrorCode::NotFound));
    }
    assert!(path.exists() && read(new, 0).unwrap().is_some());
}

#[test]
fn export_stops_when_the_disk_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("rows");
    let rows: MemoryRows = (0..8).map(|n| (vec![n], vec![n; MIB])).collect();
    let written = || std::fs::metadata(&path).unwrap().len();
    let check_space = || if written() < 3 * MIB as u64 { Ok(()) } else { Err(std::io::Error::other("full")) };
    let failed = export_rows(&rows, &path, &check_space).unwrap_err();
    assert!(failed.to_string().contains("full") && written() < 4 * MIB as u64, "{failed}");
}

#[test]
fn restore_rejects_an_invalid_file() {
    let dir = tempfile::tempdir().unwrap();
    let (rows, id) = (dir.path().join("rows"), BackupId::from_random(1));
    for (name, bytes) in [("a", &b"nonsense"[..]), ("b", b"hayRows1"), ("c", b"hayRows1\0\0\0\0\0\0\0\0")] {
        std::fs::write(&rows, bytes).unwrap();
        let restore_request =
            restore_request(rows.clone(), id, dir.path().join(name), PathIndexMode::RocksDb);
        assert!(restore(&restore_request, &RealDisk::shared(), &mut |_| ()).is_err(), "{name}");
        assert!(!restore_request.dir.exists(), "{name}: a partial directory would start as a new filer");
    }
}
