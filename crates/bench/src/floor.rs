//! Runs baselines (floors) as child processes of this binary. A child reads commands on stdin, replies on
//! stdout and exits when stdin closes.

use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use hay_common::clock::Clock;
use hay_common::random::SystemRandom;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use super::content::Contents;
use super::sync::{SyncFloor, SyncSlice};
use super::{grpc, http, large, procfs};
use crate::flags::{FloorArgs, FloorKind};

/// Why a baseline process failed.
#[derive(Debug, thiserror::Error)]
pub enum FloorError {
    /// The process could not be started, or its pipes failed.
    #[error("the {0} floor: {1}")]
    Io(&'static str, io::Error),
    /// The process exited or sent an invalid reply.
    #[error("the {0} floor ended without an answer")]
    Ended(&'static str),
}

/// The first line that a child prints, once it is ready.
#[derive(Debug, Serialize, Deserialize)]
struct Ready {
    address: Option<SocketAddr>,
}

/// A running baseline process.
pub struct Floor {
    kind: &'static str,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    address: Option<SocketAddr>,
}

fn name(kind: FloorKind) -> &'static str {
    match kind {
        FloorKind::Http => "http",
        FloorKind::Grpc => "grpc",
        FloorKind::Sync => "sync",
        FloorKind::Large => "large",
    }
}

impl Floor {
    /// Starts a baseline process and waits until it is ready.
    pub fn start(args: &FloorArgs) -> Result<Self, FloorError> {
        let kind = name(args.kind);
        let wrong = |error| FloorError::Io(kind, error);
        // Not current_exe: the file may have been replaced since this process started.
        let mut command = Command::new("/proc/self/exe");
        command.args(["bench-floor", kind]);
        command.args(["--size", &args.size.to_string(), "--seed", &args.seed.to_string()]);
        command.args(["--threads", &args.threads.to_string(), "--writers", &args.writers.to_string()]);
        command.args(args.compressible.then_some("--compressible"));
        if let Some(dir) = &args.dir {
            command.arg("--dir").arg(dir);
        }
        // The child needs no credentials, so do not pass them on.
        command.env_remove("HAY_TOKEN").env_remove("HAY_CREDENTIALS").env_remove("HAY_SERVER");
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(wrong)?;
        let stdin = child.stdin.take();
        let Some(stdout) = child.stdout.take() else {
            return Err(FloorError::Ended(kind));
        };
        let mut floor = Self { kind, child, stdin, stdout: BufReader::new(stdout), address: None };
        floor.address = floor.answer::<Ready>()?.address;
        Ok(floor)
    }

    /// The address of a baseline that is a server.
    pub fn address(&self) -> Result<SocketAddr, FloorError> {
        self.address.ok_or(FloorError::Ended(self.kind))
    }

    /// CPU time used by the process, in seconds.
    pub fn cpu_seconds(&self) -> Option<f64> {
        procfs::cpu_seconds(self.child.id())
    }

    /// Runs the sync baseline for `time`.
    pub fn run(&mut self, time: Duration) -> Result<SyncSlice, FloorError> {
        let stdin = self.stdin.as_mut().ok_or(FloorError::Ended(self.kind))?;
        writeln!(stdin, "{}", time.as_millis()).map_err(|error| FloorError::Io(self.kind, error))?;
        self.answer()
    }

    fn answer<T: for<'de> Deserialize<'de>>(&mut self) -> Result<T, FloorError> {
        let mut line = String::new();
        self.stdout.read_line(&mut line).map_err(|error| FloorError::Io(self.kind, error))?;
        serde_json::from_str(&line).map_err(|_| FloorError::Ended(self.kind))
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        drop(self.stdin.take());
        // The child exits when its stdin closes. A failure to wait cannot be handled.
        let _ = self.child.wait();
    }
}

fn say(value: &impl Serialize) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    serde_json::to_writer(&mut stdout, value)?;
    stdout.write_all(b"\n")?;
    stdout.flush()
}

/// The child's entry point: runs the baseline until stdin closes.
pub fn play(args: &FloorArgs, clock: &dyn Clock) -> io::Result<()> {
    match args.kind {
        FloorKind::Sync => play_sync(args, clock),
        FloorKind::Http | FloorKind::Grpc | FloorKind::Large => play_server(args),
    }
}

fn directory(args: &FloorArgs) -> PathBuf {
    args.dir.clone().unwrap_or_else(std::env::temp_dir)
}

fn play_sync(args: &FloorArgs, clock: &dyn Clock) -> io::Result<()> {
    let directory = directory(args);
    let data = Contents::new(args.seed, args.size).compressible(args.compressible).whole(0);
    let floor = SyncFloor::prepare(&directory, data, args.writers.get(), SystemRandom::shared()?.as_ref())?;
    say(&Ready { address: None })?;
    for line in io::stdin().lock().lines() {
        let ms: u64 = line?.trim().parse().map_err(io::Error::other)?;
        say(&floor.run(Duration::from_millis(ms), clock)?)?;
    }
    Ok(())
}

fn play_server(args: &FloorArgs) -> io::Result<()> {
    let mut runtime = match args.threads.get() {
        1 => tokio::runtime::Builder::new_current_thread(),
        threads => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(threads);
            builder
        }
    };
    let runtime = runtime.enable_all().build()?;
    // Large files are generated on demand.
    let size = if args.kind == FloorKind::Large { 0 } else { args.size };
    let object = Contents::new(args.seed, size).compressible(args.compressible).whole(0);
    let (kind, seed, dir, random) = (args.kind, args.seed, directory(args), SystemRandom::shared()?);
    runtime.block_on(async move {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        say(&Ready { address: Some(listener.local_addr()?) })?;
        let closed = tokio::task::spawn_blocking(|| io::copy(&mut io::stdin().lock(), &mut io::sink()));
        let served = async {
            match kind {
                FloorKind::Grpc => grpc::serve(listener, object).await,
                FloorKind::Large => large::serve(listener, seed, dir, random).await,
                FloorKind::Http | FloorKind::Sync => http::serve(listener, object).await,
            }
        };
        tokio::select! {
            served = served => served,
            _ = closed => Ok(()),
        }
    })
}
