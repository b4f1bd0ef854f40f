//! Runs one `hay mount` process for each descriptor that the node plugin hands over.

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
use crate::limits::{MOUNTS_MAX, RETRY_PAUSE};

pub struct Mounter {
    program: PathBuf,
    flags: Vec<OsString>,
    /// Includes the processes that finish deferred commits after their unmount.
    mounts: Mutex<Vec<Mount>>,
}

struct Mount {
    /// `None` once a newer process has the target.
    target: Option<String>,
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
    pub async fn serve(self: Arc<Self>, listener: UnixListener, stop: impl Future<Output = ()>) {
        let (mut stop, mut connections) = (pin!(stop), JoinSet::<()>::new());
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = connections.join_next() => continue,
                () = &mut stop => break,
            };
            let stream = match accepted.and_then(|(stream, _)| stream.into_std()) {
                Ok(stream) => stream,
                // Exiting would end every mount of the node.
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a mount request");
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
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
        // The signal is repeated, because a request in flight may still start a mount.
        while !connections.is_empty() {
            for mount in self.mounts.lock().iter() {
                let _ = kill_process(mount.pid, Signal::TERM);
            }
            let _ = tokio::time::timeout(RETRY_PAUSE, connections.join_next()).await;
        }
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
        self.mounts.lock().retain(|mount| mount.pid != pid);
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
        for older in mounts.iter_mut() {
            older.target.take_if(|target| *target == order.target);
        }
        mounts.push(Mount {
            target: Some(order.target.clone()),
            pid: Pid::from_child(&child),
            token_directory,
        });
        Ok(child)
    }

    fn renew(&self, order: &Order) -> io::Result<Reply> {
        let mounts = self.mounts.lock();
        let newest = mounts.iter().find(|mount| mount.target.as_ref() == Some(&order.target));
        let Some(mount) = newest else { return Ok(Reply::Dead) };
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
