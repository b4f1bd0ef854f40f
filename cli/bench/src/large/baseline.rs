//! Baselines for large files: hashing, copying a file, transferring by HTTP, and an end-to-end server that
//! receives, hashes and writes, as any store must.
//!
//! Baseline files are not deleted between rounds, because the server's files are not either. On hosts that
//! allocate memory on first touch, a file that reuses the pages of a deleted one is written twice as fast.

use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::Clock;
use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::hashing::Sha256;
use hay_common::random::SharedRandom;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::pattern::{Pattern, PatternBody};
use crate::http::serve_with;
use crate::sync::unlinked_file;

/// The baseline server's paths for discarding and for storing an upload.
const SINK_PATH: &str = "/sink";
const STORE_PATH: &str = "/keep";
/// Size of the source file, which is read repeatedly to copy larger amounts.
const SOURCE_BYTES: u64 = 64 << 20;
/// Size of the copy buffer.
const COPY_BUFFER_BYTES: usize = 1 << 20;

/// The path that discards an upload.
pub fn sink_path() -> String {
    SINK_PATH.to_owned()
}

/// The path that hashes, writes and syncs an upload. An empty POST to it deletes all stored uploads.
pub fn store_path() -> String {
    STORE_PATH.to_owned()
}

/// The path that serves the first `bytes` bytes of generated file number `file`.
pub fn download_path(file: u64, bytes: u64) -> String {
    format!("/{file}/{bytes}")
}

/// A set of unlinked temporary files. `clear` closes them and frees their space.
struct ScratchFiles {
    dir: PathBuf,
    random: SharedRandom,
    files: Mutex<Vec<Arc<dyn DiskFile>>>,
}

impl ScratchFiles {
    fn new(dir: PathBuf, random: SharedRandom) -> Self {
        Self { dir, random, files: Mutex::default() }
    }

    fn file(&self) -> io::Result<Arc<dyn DiskFile>> {
        let file = unlinked_file(&self.dir, self.random.as_ref())?;
        self.files.lock().push(file.clone());
        Ok(file)
    }

    fn clear(&self) {
        self.files.lock().clear();
    }
}

/// Serves the three paths. File writes deliberately block the serving thread, as in the simplest possible
/// server.
pub async fn serve(listener: TcpListener, seed: u64, dir: PathBuf, random: SharedRandom) -> io::Result<()> {
    let (pattern, scratch) = (Pattern::new(seed), Arc::new(ScratchFiles::new(dir, random)));
    serve_with(listener, move |request| {
        let (pattern, scratch) = (pattern.clone(), scratch.clone());
        async move { Ok::<_, Infallible>(respond(request, &pattern, &scratch).await) }
    })
    .await
}

async fn respond(
    request: Request<Incoming>,
    pattern: &Pattern,
    scratch: &ScratchFiles,
) -> Response<PatternBody> {
    let (file, bytes) = match request.method() {
        &Method::GET => parse_download_path(request.uri().path()).unwrap_or_default(),
        _ => (0, 0),
    };
    let mut response = Response::new(pattern.body(file, 0..bytes));
    let result = match request.uri().path() {
        SINK_PATH => discard_body(request.into_body()).await,
        STORE_PATH if request.method() == Method::POST => {
            scratch.clear();
            Ok(())
        }
        STORE_PATH => store_body(request.into_body(), scratch).await.map(drop),
        _ => Ok(()),
    };
    if result.is_err() {
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    }
    response
}

/// Parses the file number and length from a download path.
fn parse_download_path(path: &str) -> Option<(u64, u64)> {
    let (file, bytes) = path.strip_prefix('/')?.split_once('/')?;
    Some((file.parse().ok()?, bytes.parse().ok()?))
}

async fn discard_body(mut body: Incoming) -> io::Result<()> {
    while let Some(frame) = body.frame().await {
        frame.map_err(io::Error::other)?;
    }
    Ok(())
}

/// Hashes and writes each piece as it arrives, then syncs the file.
async fn store_body(mut body: Incoming, scratch: &ScratchFiles) -> io::Result<[u8; 32]> {
    let (file, mut hasher, mut end) = (scratch.file()?, Sha256::new(), 0);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(io::Error::other)?.into_data() else { continue };
        hasher.update(&data);
        file.write_all_at(&[IoSlice::new(&data)], end)?;
        end += data.len() as u64;
    }
    file.sync_data()?;
    Ok(hasher.finalize())
}

/// Runs SHA-256 on one core for `time`. Returns the bytes hashed and the bytes per second.
pub fn hash(block: &Bytes, time: Duration, clock: &dyn Clock) -> (u64, f64) {
    let (started, mut bytes) = (clock.monotonic(), 0);
    loop {
        std::hint::black_box(Sha256::digest(block));
        bytes += block.len() as u64;
        let elapsed = clock.monotonic() - started;
        if elapsed >= time {
            return (bytes, bytes as f64 / elapsed.as_secs_f64().max(1e-9));
        }
    }
}

/// The file copy baseline. Its source file stays in the page cache.
pub struct CopyBaseline {
    scratch: ScratchFiles,
    source: Arc<dyn DiskFile>,
    source_bytes: u64,
}

impl CopyBaseline {
    /// Writes the source file. Blocks.
    pub fn prepare(dir: &Path, block: &Bytes, random: &SharedRandom) -> io::Result<Self> {
        let scratch = ScratchFiles::new(dir.to_owned(), random.clone());
        let (source, mut source_bytes) = (unlinked_file(dir, random.as_ref())?, 0);
        while source_bytes < SOURCE_BYTES {
            source.write_all_at(&[IoSlice::new(block)], source_bytes)?;
            source_bytes += block.len() as u64;
        }
        source.sync_data()?;
        Ok(Self { scratch, source, source_bytes })
    }

    /// Copies `bytes` bytes to a new file and syncs it. Returns bytes per second. Blocks.
    pub fn copy(&self, bytes: u64, clock: &dyn Clock) -> io::Result<f64> {
        let file = self.scratch.file()?;
        let mut piece = vec![0; COPY_BUFFER_BYTES];
        let (started, mut done) = (clock.monotonic(), 0);
        while done < bytes {
            let len = (bytes - done).min(piece.len() as u64) as usize;
            let piece = piece.get_mut(..len).unwrap_or_default();
            read_exact_at(self.source.as_ref(), piece, done % self.source_bytes)?;
            file.write_all_at(&[IoSlice::new(piece)], done)?;
            done += len as u64;
        }
        file.sync_data()?;
        Ok(bytes as f64 / (clock.monotonic() - started).as_secs_f64().max(1e-9))
    }

    /// Removes the copies.
    pub fn clear(&self) {
        self.scratch.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use hay_common::clock::SystemClock;
    use hay_common::random::SeededRandom;

    use super::*;
    use crate::large::transfer::{Direction, Part, Transfers};
    use crate::load::{self, LoadLimits};

    #[test]
    fn server_accepts_uploads_and_serves_downloads() {
        let dir = tempfile::tempdir().unwrap();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        runtime.spawn(serve(listener, 5, dir.path().to_owned(), SeededRandom::shared(6)));
        let (pattern, authorization) = (Pattern::new(5), http::HeaderValue::from_static("x"));
        let bytes = 9_000_001;
        for (direction, target) in [
            (Direction::Up, sink_path()),
            (Direction::Up, store_path()),
            (Direction::Down, download_path(1, bytes)),
        ] {
            let parts = vec![Part::whole(target, 1, bytes)];
            let load = Transfers {
                address: address.into(),
                authorization: authorization.clone(),
                pattern: &pattern,
                direction,
                parts,
            };
            let time_max = Duration::from_secs(60);
            let limits = LoadLimits { from: 0, count_max: 1, time_max, concurrency: 1, threads: 1 };
            let measurement =
                load::run(&load, limits, SystemClock::shared().as_ref(), &AtomicBool::new(false));
            assert_eq!(measurement.unwrap().ops, 1);
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "all files are unlinked");
    }

    #[test]
    fn copies_and_hashes_have_a_rate() {
        let dir = tempfile::tempdir().unwrap();
        let (pattern, random, clock) = (Pattern::new(1), SeededRandom::shared(2), SystemClock::shared());
        let copy_baseline = CopyBaseline::prepare(dir.path(), pattern.block(), &random).unwrap();
        assert!(copy_baseline.copy(SOURCE_BYTES + 5, clock.as_ref()).unwrap() > 0.0);
        let (bytes, rate) = hash(pattern.block(), Duration::ZERO, clock.as_ref());
        assert!(bytes == pattern.block().len() as u64 && rate > 0.0);
    }
}
