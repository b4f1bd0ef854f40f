//! Sets up a server process: logging, resource limits and the async runtime.

use std::future::Future;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context;
use hay_common::limits::OPEN_FILES_TARGET;
use hay_common::resources::MemoryLimit;
use hay_common::telemetry::{self, LogFormat};
use hay_filer::server::default_cache_size_mb;
use hay_rpc::RequestContext;
use hay_volume_server::INDEX_CACHE_BYTES;

use crate::flags::LogFormatFlag;
use crate::traces::TraceFlags;
use crate::{build_profile, open_files, signals};

/// Threads for blocking calls: RocksDB reads that miss the cache, disk reads that miss the page cache,
/// hashing. A process has this many for each disk, so that a hung disk cannot occupy all.
const BLOCKING_THREADS_MAX: usize = 64;

/// A busy worker looks for socket events after this many tasks. With tokio's default of 61, a small request waits
/// behind that many pieces of large transfers at each of its calls.
const TASKS_PER_EVENT_POLL: u32 = 7;

/// How long shutdown waits for blocking calls to finish.
const BLOCKING_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The memory limit that the process started with.
pub fn memory_limit() -> MemoryLimit {
    static LIMIT: LazyLock<MemoryLimit> =
        LazyLock::new(|| MemoryLimit::discover(|path| std::fs::read_to_string(path).ok()));
    *LIMIT
}

/// The cores that the process may use: its CPU set, or its control group's quota if that is lower.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The size of the metadata caches in MiB: `configured`, or else the default for the usable memory.
pub fn cache_size_mb(configured: Option<usize>) -> usize {
    configured.unwrap_or_else(|| {
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        default_cache_size_mb(memory_limit().usable_bytes(&meminfo))
    })
}

/// The size of an on-disk needle index's cache: `configured_mb`, or else the default for the memory limit.
pub fn index_cache_bytes(configured_mb: Option<u32>) -> usize {
    configured_mb.map_or_else(|| memory_limit().scale(INDEX_CACHE_BYTES), |mb| (mb as usize) << 20)
}

/// Runs `serve` on `workers` threads, in a process that keeps volumes on `disks` disks.
pub fn run(
    role: &str,
    traces: &TraceFlags,
    log_format: LogFormatFlag,
    workers: usize,
    disks: usize,
    serve: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let format = match log_format {
        LogFormatFlag::Text => LogFormat::Text,
        LogFormatFlag::Json => LogFormat::Json,
    };
    telemetry::start(format, || RequestContext::current().map(|request| request.id().to_string()));
    if let Some(warning) = build_profile::warning() {
        tracing::warn!("{warning}");
    }
    let open_files = open_files::raise(OPEN_FILES_TARGET);
    tracing::debug!(open_files, "open-file limit set");
    let memory = memory_limit();
    tracing::info!(
        cores = cores(),
        workers,
        memory_limit_bytes = memory.bytes,
        buffers_percent = memory.scale(100),
        "resource limits"
    );
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .max_blocking_threads(BLOCKING_THREADS_MAX * disks.max(1))
        .event_interval(TASKS_PER_EVENT_POLL)
        .thread_name("hay")
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    runtime.block_on(async { signals::handle_hangups() }).context("cannot install signal handlers")?;
    let exporter = traces.start(role, runtime.handle())?;
    let result = runtime.block_on(serve);
    drop(exporter);
    // Only reads and checks of an interrupted startup can still be running, and they can be abandoned.
    runtime.shutdown_timeout(BLOCKING_SHUTDOWN_TIMEOUT);
    result
}
