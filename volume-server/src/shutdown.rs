//! The signal that stops a server's tasks.

use tokio::sync::watch;

/// Returns when the server stops or is dropped.
pub(crate) async fn stopping(stopped: &mut watch::Receiver<bool>) {
    // Drop the returned guard here, so that it is not held in a `select!`.
    let _ = stopped.wait_for(|stop| *stop).await;
}
