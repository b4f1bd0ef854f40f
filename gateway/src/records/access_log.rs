//! Writes records as JSON lines. A thread formats and writes them, so that no request waits for the disk.
//!
//! The gateway has its own bounded queue and writer thread instead of `tracing-appender`, for three reasons:
//!
//! - The queue holds records, so JSON is formatted outside the request's path. That crate queues formatted bytes.
//! - The thread reopens the file for each batch, at most every 10 ms, so any tool can rotate it.
//! - Records lost to a write error are counted, like those lost to a full queue.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use metrics::{Counter, counter};

use super::record::Record;
use crate::limits::{ACCESS_LOG_DELAY, ACCESS_LOG_FLUSH_TIMEOUT, ACCESS_LOG_QUEUE_MAX};

pub(super) struct AccessLog {
    queue: SyncSender<Record>,
    unwritten: Arc<AtomicUsize>,
    dropped: Counter,
}

type Output = Box<dyn Write + Send>;

fn open(path: &Path) -> io::Result<Output> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdout()));
    }
    // Opening a named pipe only for writing would wait for its reader.
    let is_pipe = path.metadata().is_ok_and(|found| found.file_type().is_fifo());
    Ok(Box::new(OpenOptions::new().read(is_pipe).append(true).create(true).mode(0o640).open(path)?))
}

impl AccessLog {
    pub fn start(path: &Path) -> io::Result<Self> {
        let (queue, records) = sync_channel(ACCESS_LOG_QUEUE_MAX);
        let log = Self {
            queue,
            unwritten: Arc::default(),
            dropped: counter!("hay_gateway_records_dropped_total", "log" => "access"),
        };
        let writer = Writer {
            path: path.to_owned(),
            output: open(path)?,
            has_failed: false,
            dropped: log.dropped.clone(),
        };
        let unwritten = Arc::clone(&log.unwritten);
        std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || writer.run(&records, &unwritten))?;
        Ok(log)
    }

    pub fn append(&self, record: Record) {
        self.unwritten.fetch_add(1, Ordering::Relaxed);
        if self.queue.try_send(record).is_err() {
            self.unwritten.fetch_sub(1, Ordering::Relaxed);
            self.dropped.increment(1);
        }
    }

    pub async fn flush(&self) {
        let written = async {
            while self.unwritten.load(Ordering::Relaxed) > 0 {
                tokio::time::sleep(ACCESS_LOG_DELAY).await;
            }
        };
        if tokio::time::timeout(ACCESS_LOG_FLUSH_TIMEOUT, written).await.is_err() {
            tracing::warn!("the access log is blocked; its last records are lost");
        }
    }
}

struct Writer {
    path: PathBuf,
    output: Output,
    has_failed: bool,
    dropped: Counter,
}

impl Writer {
    fn run(mut self, records: &Receiver<Record>, unwritten: &AtomicUsize) {
        while let Ok(first) = records.recv() {
            std::thread::sleep(ACCESS_LOG_DELAY);
            let batch: Vec<_> =
                [first].into_iter().chain(records.try_iter()).take(ACCESS_LOG_QUEUE_MAX).collect();
            let result = self.write(&batch);
            if let Err(error) = &result {
                self.dropped.increment(batch.len() as u64);
                if !self.has_failed {
                    tracing::warn!(path = ?self.path, %error, "cannot write the access log; its records are dropped");
                }
            }
            self.has_failed = result.is_err();
            unwritten.fetch_sub(batch.len(), Ordering::Relaxed);
        }
    }

    fn write(&mut self, batch: &[Record]) -> io::Result<()> {
        // The file may have been rotated. If no new one can be opened, the old one is better than none.
        let is_pipe_or_device = self.path.metadata().is_ok_and(|found| !found.is_file());
        if !is_pipe_or_device && let Ok(output) = open(&self.path) {
            self.output = output;
        }
        // A failed write may have left a partial line.
        let mut lines = if self.has_failed { vec![b'\n'] } else { Vec::new() };
        for record in batch {
            serde_json::to_writer(&mut lines, record)?;
            lines.push(b'\n');
        }
        self.output.write_all(&lines)
    }
}
