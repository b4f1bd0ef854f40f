//! Calls `statvfs` on mounts that may never answer. The call cannot be cancelled, so it gets its own thread.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::StatVfs;

/// Runs at most one thread for each target.
#[derive(Clone, Default)]
pub struct Probe {
    in_flight: Arc<Mutex<HashSet<String>>>,
}

impl Probe {
    /// Blocks for at most `timeout`.
    pub fn statvfs(&self, target: &str, timeout: Duration) -> io::Result<StatVfs> {
        if !self.in_flight.lock().insert(target.to_owned()) {
            return Err(io::Error::new(
                ErrorKind::ResourceBusy,
                "the mount has not answered an earlier call",
            ));
        }
        let (sender, receiver) = mpsc::channel();
        let in_flight = Arc::clone(&self.in_flight);
        let path = target.to_owned();
        let spawned = thread::Builder::new().name("statvfs".to_owned()).spawn(move || {
            let result = rustix::fs::statvfs(path.as_str()).map_err(io::Error::from);
            in_flight.lock().remove(&path);
            // The caller may have given up.
            let _ = sender.send(result);
        });
        if let Err(error) = spawned {
            self.in_flight.lock().remove(target);
            return Err(error);
        }
        receiver
            .recv_timeout(timeout)
            .map_err(|_| io::Error::new(ErrorKind::TimedOut, "the mount does not answer"))?
    }
}
