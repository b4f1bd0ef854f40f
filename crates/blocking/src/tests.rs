//! Checks that the threaded and the simulated mode behave alike.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::disk::{DirLock, DiskFile, OpenMode, RealDisk, Space};

use super::*;

/// A disk that selects the simulated mode.
struct Simulated;

impl Disk for Simulated {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path, mode)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.read_dir(path)
    }
    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        RealDisk.file_len(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }
    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        RealDisk.lock(path)
    }
    fn simulated_latency(&self) -> Option<Duration> {
        Some(Duration::from_millis(1))
    }
}

fn both_modes() -> [SharedDisk; 2] {
    [RealDisk::shared(), Arc::new(Simulated)]
}

/// An actor that records its messages and stops on 0.
fn recording_actor(disk: &SharedDisk) -> (Actor<u32>, Arc<Mutex<Vec<u32>>>) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let recorded = seen.clone();
    let handler = move |message| {
        recorded.lock().push(message);
        if message == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    (Actor::spawn(disk, "actor".to_owned(), || 0, handler).unwrap(), seen)
}

#[tokio::test]
async fn actor_handles_messages_in_order_until_stopped() {
    for disk in both_modes() {
        let (actor, seen) = recording_actor(&disk);
        (1..100).for_each(|message| actor.send(message).unwrap());
        let stopper = actor.clone();
        tokio::task::spawn_blocking(move || stopper.stop(0).unwrap()).await.unwrap();
        assert_eq!(*seen.lock(), (1..100).chain([0]).collect::<Vec<_>>());
        assert_eq!(actor.send(5), Err(Stopped));
        actor.stop(0).unwrap();
        assert_eq!(seen.lock().len(), 100);
    }
}

#[test]
fn stop_waits_for_the_actor_to_exit() {
    let has_started = Arc::new(AtomicBool::new(false));
    let has_ended = Arc::new(AtomicBool::new(false));
    let (started_flag, ended_flag) = (has_started.clone(), has_ended.clone());
    let handler = move |()| {
        started_flag.store(true, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(50));
        ended_flag.store(true, Ordering::SeqCst);
        ControlFlow::Break(())
    };
    let actor = Actor::spawn(&RealDisk::shared(), "slow".to_owned(), || (), handler).unwrap();
    let first = actor.clone();
    let stopper = std::thread::spawn(move || first.stop(()).unwrap());
    while !has_started.load(Ordering::SeqCst) {
        std::thread::yield_now();
    }
    actor.stop(()).unwrap();
    assert!(has_ended.load(Ordering::SeqCst));
    stopper.join().unwrap();
}

#[tokio::test]
async fn inline_actor_runs_without_a_waiting_caller() {
    let (actor, seen) = recording_actor(&both_modes()[1]);
    actor.send(1).unwrap();
    actor.send(2).unwrap();
    assert!(seen.lock().is_empty(), "no message is handled before the runtime runs the actor");
    while seen.lock().len() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    actor.send(3).unwrap();
    actor.process_pending();
    assert_eq!(*seen.lock(), [1, 2, 3]);
}

#[tokio::test]
async fn blocking_work_runs_after_handle_is_dropped() {
    for disk in both_modes() {
        let done = Arc::new(AtomicBool::new(false));
        let (shared, background_done) = (done.clone(), Arc::new(AtomicBool::new(false)));
        drop(blocking(disk.as_ref(), move || shared.store(true, Ordering::SeqCst)));
        let shared = background_done.clone();
        spawn_background(disk.as_ref(), "background".to_owned(), move || {
            shared.store(true, Ordering::SeqCst)
        })
        .unwrap();
        while !done.load(Ordering::SeqCst) || !background_done.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(blocking(disk.as_ref(), || 7).await.unwrap(), 7);
    }
}
