//! Measures the peak size of directories while a server changes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::harness::regular_files;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

pub struct Sampler {
    /// The thread ends when this is dropped.
    running: Sender<()>,
    thread: JoinHandle<Vec<(PathBuf, u64)>>,
}

impl Sampler {
    pub fn start(directories: Vec<PathBuf>) -> Self {
        let (running, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut peaks: Vec<_> = directories.into_iter().map(|directory| (directory, 0)).collect();
            while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for (directory, peak) in &mut peaks {
                    *peak = size(directory).max(*peak);
                }
            }
            peaks
        });
        Self { running, thread }
    }

    /// Returns each directory with its peak size in bytes.
    pub fn finish(self) -> Vec<(PathBuf, u64)> {
        drop(self.running);
        self.thread.join().unwrap()
    }
}

/// Returns a lower bound of the directory's size. One walk is not atomic: it could count both a deleted file
/// and its replacement, or a renamed file twice. So this walks twice, and counts only the bytes that both
/// walks see, which all existed at the same moment.
fn size(directory: &Path) -> u64 {
    let first: BTreeMap<_, _> =
        regular_files(directory).into_iter().map(|file| (file.relative, file.bytes)).collect();
    let second = regular_files(directory).into_iter();
    second.filter_map(|file| Some(file.bytes.min(*first.get(&file.relative)?))).sum()
}
