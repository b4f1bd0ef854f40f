//! Follows logs, so that a test can interrupt a process at one step of its work.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use super::Stopwatch;

/// The logs, each with the bytes that were appended since the start.
pub struct LogWatch(Vec<(File, Vec<u8>)>);

impl LogWatch {
    pub fn start(logs: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        let open = |path| {
            let mut log = File::open(path).unwrap();
            log.seek(SeekFrom::End(0)).unwrap();
            (log, Vec::new())
        };
        Self(logs.into_iter().map(open).collect())
    }

    /// Returns the position of the first log that gets `event`, or `None` after the timeout.
    pub fn wait_for(mut self, event: &str, timeout: Duration) -> Option<usize> {
        let watch = Stopwatch::start();
        while watch.elapsed() < timeout {
            for (position, (log, appended)) in self.0.iter_mut().enumerate() {
                if log.read_to_end(appended).unwrap() > 0 && String::from_utf8_lossy(appended).contains(event)
                {
                    return Some(position);
                }
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        None
    }
}
