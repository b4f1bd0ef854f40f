//! Restarts a server whose metadata is corrupt. Recovery happens only when a master or filer opens, and the
//! process may have no supervisor.

use std::ffi::OsString;
use std::future::Future;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use hay_consensus::Group;

use crate::limits::RESTART_SHUTDOWN_TIMEOUT;
use crate::signals::ShutdownSignals;

/// Resolves with the damage when a restart can repair `group`. A filer on PostgreSQL has no group.
pub async fn wait_damaged(group: Option<&Group>) -> String {
    match group {
        Some(group) => group.wait_damaged().await,
        None => std::future::pending().await,
    }
}

/// Resolves with the explanation when a forced recovery has superseded `group`.
pub async fn wait_superseded(group: Option<&Group>) -> String {
    match group {
        Some(group) => group.wait_superseded().await,
        None => std::future::pending().await,
    }
}

/// Runs `shutdown` and executes the program again in this process. Returns only after a stop signal, or if the
/// program cannot be executed.
pub async fn restart(
    damage: &str,
    stop: &mut ShutdownSignals,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    tracing::error!(damage, "metadata is corrupt; restarting to recover");
    execute_again(damage, stop, shutdown).await
}

/// Like [`restart`], for any `cause`.
pub async fn execute_again(
    cause: &str,
    stop: &mut ShutdownSignals,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let mut shutdown = Box::pin(tokio::time::timeout(RESTART_SHUTDOWN_TIMEOUT, shutdown));
    let (finished, signal) = tokio::select! {
        biased;
        signal = stop.wait() => (shutdown.await, Some(signal)),
        finished = &mut shutdown => (finished, None),
    };
    if finished.is_err() {
        tracing::warn!("shutdown timed out; the next start will recover");
    }
    if let Some(signal) = signal {
        tracing::info!(signal, "restart cancelled");
        return Ok(());
    }
    // Locks and sockets are opened with close-on-exec, so even an unfinished shutdown releases them.
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let error = Command::new(program()).arg0(name).args(args.filter(is_repeatable)).exec();
    anyhow::bail!("{cause}, and the process cannot restart itself ({error}); start it again to recover")
}

/// The running program. Its own path keeps the process's name, but is gone if an upgrade has replaced the file.
fn program() -> PathBuf {
    std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into())
}

/// `--begin-empty` would abandon all files if the damage is a lost directory. `--new-token` has no effect once
/// the first start has written the credentials file.
fn is_repeatable(arg: &OsString) -> bool {
    arg != "--begin-empty"
}
