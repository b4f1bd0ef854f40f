//! Runs one `hay mount` process for each descriptor that the node plugin hands over.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

use crate::handover::{self, Failure, Order, Reply};
use crate::limits::MOUNTS_MAX;

pub struct Mounter {
    program: PathBuf,
    flags: Vec<OsString>,
    /// The newest process of each target.
    mounts: Mutex<HashMap<String, Mount>>,
}

struct Mount {
    pid: Pid,
    token_directory: TempDir,
}

/// What `hay mount --json` prints once it serves or has failed.
#[derive(Deserialize)]
struct Announcement {
    error: Option<Failure>,
}

impl Mounter {
    /// `program` is `hay`, and every mount gets `flags`.
    pub fn new(program: PathBuf, flags: Vec<OsString>) -> Arc<Self> {
        Arc::new(Self { program, flags, mounts: Mutex::default() })
    }

    /// After `stop`, waits until the mounts have stored their open files.
    pub async fn serve(
        self: Arc<Self>,
        listener: UnixListener,
        stop: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let (mut stop, mut connections) = (pin!(stop), JoinSet::new());
        loop {
            let stream = tokio::select! {
                accepted = listener.accept() => accepted?.0.into_std()?,
                Some(_) = connections.join_next() => continue,
                () = &mut stop => break,
            };
            let mounter = Arc::clone(&self);
            connections.spawn_blocking(move || {
                if let Err(error) = mounter.answer(&stream) {
                    tracing::warn!(%error, "mount request failed");
                    let failure = Failure { code: None, message: error.to_string() };
                    let _ = handover::write(&stream, &Reply::Failed(failure));
                }
            });
        }
        drop(listener);
        for mount in self.mounts.lock().values() {
            let _ = kill_process(mount.pid, Signal::TERM);
        }
        connections.join_all().await;
        Ok(())
    }

    /// For a new mount, returns only when its process has ended.
    fn answer(&self, stream: &UnixStream) -> io::Result<()> {
        let (order, device) = handover::receive(stream)?;
        let Some(device) = device else {
            return handover::write(stream, &self.renew(&order)?);
        };
        let mut child = self.start(&order, device)?;
        let reply = match child.stdout.as_mut().map(handover::read::<Announcement>) {
            Some(Ok(announcement)) => announcement.error.map_or(Reply::Serving, Reply::Failed),
            _ => Reply::Dead,
        };
        // A failure is reported only after the process has ended, so that a retry does not find it.
        let is_serving = matches!(reply, Reply::Serving);
        if is_serving {
            // If the plugin has restarted, its successor finds the mount.
            let _ = handover::write(stream, &reply);
        }
        let (pid, status) = (Pid::from_child(&child), child.wait()?);
        self.mounts.lock().retain(|_, mount| mount.pid != pid);
        tracing::info!(directory = order.target, %status, "mount ended");
        if is_serving { Ok(()) } else { handover::write(stream, &reply) }
    }

    fn start(&self, order: &Order, device: OwnedFd) -> io::Result<Child> {
        let mut mounts = self.mounts.lock();
        if mounts.len() >= MOUNTS_MAX {
            return Err(io::Error::other(format!("this node has {MOUNTS_MAX} mounts; use another node")));
        }
        let token_directory = tempfile::tempdir()?;
        let child = Command::new(&self.program)
            .args(["mount", order.path.as_str(), "-", "--json", "--token-file"])
            .arg(write_token(token_directory.path(), &order.token)?)
            .args(&self.flags)
            .args(&order.flags)
            .stdin(device)
            .stdout(Stdio::piped())
            .spawn()?;
        tracing::info!(directory = order.target, path = order.path, pid = child.id(), "mount started");
        mounts.insert(order.target.clone(), Mount { pid: Pid::from_child(&child), token_directory });
        Ok(child)
    }

    fn renew(&self, order: &Order) -> io::Result<Reply> {
        let mounts = self.mounts.lock();
        let Some(mount) = mounts.get(&order.target) else { return Ok(Reply::Dead) };
        write_token(mount.token_directory.path(), &order.token)?;
        Ok(Reply::Serving)
    }
}

/// Replaces the file atomically, because the mount reads it at any time.
fn write_token(directory: &Path, token: &str) -> io::Result<PathBuf> {
    let (next, file) = (directory.join("next"), directory.join("token"));
    fs::write(&next, token)?;
    fs::rename(next, &file)?;
    Ok(file)
}
