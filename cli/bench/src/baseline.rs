//! Runs baselines as child processes of this binary. A child reads commands on stdin, replies on
//! stdout and exits when stdin closes.

use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counters;
use super::sync::SyncMeasurement;
use crate::flags::{BaselineArgs, BaselineKind};

/// Why a baseline process failed.
#[derive(Debug, thiserror::Error)]
pub enum BaselineError {
    /// The process could not be started, or its pipes failed.
    #[error("the {0} baseline failed: {1}")]
    Io(&'static str, io::Error),
    /// The process exited or sent an invalid reply.
    #[error("the {0} baseline exited without a reply")]
    Ended(&'static str),
}

/// The first line that a child prints, once it is ready.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ready {
    pub address: Option<SocketAddr>,
}

/// A running baseline process.
pub struct Baseline {
    kind: &'static str,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    address: Option<SocketAddr>,
}

fn name(kind: BaselineKind) -> &'static str {
    match kind {
        BaselineKind::Http => "http",
        BaselineKind::Grpc => "grpc",
        BaselineKind::Sync => "sync",
        BaselineKind::Large => "large",
    }
}

impl Baseline {
    /// Starts a baseline process and waits until it is ready.
    pub fn start(args: &BaselineArgs) -> Result<Self, BaselineError> {
        let kind = name(args.kind);
        let io_error = |error| BaselineError::Io(kind, error);
        // Not current_exe: the file may have been replaced since this process started.
        let mut command = Command::new("/proc/self/exe");
        command.args(["bench-baseline", kind]);
        command.args(["--size", &args.size.to_string(), "--seed", &args.seed.to_string()]);
        command.args(["--threads", &args.threads.to_string(), "--writers", &args.writers.to_string()]);
        command.args(args.compressible.then_some("--compressible"));
        if let Some(dir) = &args.dir {
            command.arg("--dir").arg(dir);
        }
        // The child needs no credentials, so do not pass them on.
        command.env_remove("HAY_TOKEN").env_remove("HAY_CREDENTIALS").env_remove("HAY_SERVER");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(io_error)?;
        let stdin = child.stdin.take();
        let Some(stdout) = child.stdout.take() else {
            return Err(BaselineError::Ended(kind));
        };
        let mut baseline = Self { kind, child, stdin, stdout: BufReader::new(stdout), address: None };
        baseline.address = baseline.read_reply::<Ready>()?.address;
        Ok(baseline)
    }

    /// The address of a baseline that is a server.
    pub fn address(&self) -> Result<SocketAddr, BaselineError> {
        self.address.ok_or(BaselineError::Ended(self.kind))
    }

    /// CPU time used by the process, in seconds.
    pub fn cpu_seconds(&self) -> Option<f64> {
        counters::cpu_seconds(self.child.id())
    }

    /// Runs the sync baseline for `time`.
    pub fn run(&mut self, time: Duration) -> Result<SyncMeasurement, BaselineError> {
        let stdin = self.stdin.as_mut().ok_or(BaselineError::Ended(self.kind))?;
        writeln!(stdin, "{}", time.as_millis()).map_err(|error| BaselineError::Io(self.kind, error))?;
        self.read_reply()
    }

    fn read_reply<T: for<'de> Deserialize<'de>>(&mut self) -> Result<T, BaselineError> {
        let mut line = String::new();
        self.stdout.read_line(&mut line).map_err(|error| BaselineError::Io(self.kind, error))?;
        serde_json::from_str(&line).map_err(|_| BaselineError::Ended(self.kind))
    }
}

impl Drop for Baseline {
    fn drop(&mut self) {
        drop(self.stdin.take());
        // The child exits when its stdin closes. A failure to wait cannot be handled.
        let _ = self.child.wait();
    }
}
