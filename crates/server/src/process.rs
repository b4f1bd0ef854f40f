//! Sets up a server process: logging, the open-file limit and the async runtime.

use std::future::Future;
use std::time::Duration;

use anyhow::Context;
use hay_common::limits::OPEN_FILES_TARGET;
use hay_common::telemetry::{self, LogFormat};
use hay_proto::rpc::RequestContext;

use crate::flags::LogFormatFlag;
use crate::open_files;

/// Threads for blocking calls: RocksDB reads that miss the cache, disk reads that miss the page cache,
/// hashing.
const BLOCKING_THREADS_MAX: usize = 64;

/// How long shutdown waits for blocking calls to finish.
const BLOCKING_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `serve` on `workers` threads.
pub fn run(
    log_format: LogFormatFlag,
    workers: usize,
    serve: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let format = match log_format {
        LogFormatFlag::Text => LogFormat::Text,
        LogFormatFlag::Json => LogFormat::Json,
    };
    telemetry::start(format, || RequestContext::current().map(|request| request.id().to_string()));
    let open_files = open_files::raise(OPEN_FILES_TARGET);
    tracing::debug!(open_files, "open-file limit set");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name("hay")
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let result = runtime.block_on(serve);
    // Only reads and checks of an interrupted startup can still be running, and they can be abandoned.
    runtime.shutdown_timeout(BLOCKING_SHUTDOWN_TIMEOUT);
    result
}
