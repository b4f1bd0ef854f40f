//! One server process of a test cluster: its command line, lifecycle and log.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{eventually, hay_binary};

/// Time allowed for a graceful shutdown: the server's `SHUTDOWN_GRACE` plus an allowance for a slow disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);

/// A process that can be stopped and restarted with the same command line.
pub struct Process {
    pub name: String,
    args: Vec<String>,
    /// The address of its health and metrics endpoints.
    pub operations_address: SocketAddr,
    /// The skew of its wall clock in seconds, applied at the next start.
    pub clock_skew_s: i64,
    /// Its environment variables, applied at the next start.
    pub variables: Vec<(String, String)>,
    log: PathBuf,
    child: Option<Child>,
}

impl Process {
    pub fn new(name: &str, args: Vec<String>, operations_address: SocketAddr, log: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            args,
            operations_address,
            clock_skew_s: 0,
            variables: Vec::new(),
            log,
            child: None,
        }
    }

    /// Adds arguments, which take effect at the next start.
    pub fn add_args(&mut self, args: &[&str]) {
        self.args.extend(args.iter().map(|arg| (*arg).to_owned()));
    }

    /// The value of a flag. A change takes effect at the next start.
    pub fn value_of(&mut self, flag: &str) -> &mut String {
        self.args.iter_mut().skip_while(|arg| *arg != flag).nth(1).expect("the process has the flag")
    }

    /// Starts the process and returns its id.
    pub fn start(&mut self) -> u32 {
        assert!(self.child.is_none(), "{} is already running", self.name);
        let log = || File::options().create(true).append(true).open(&self.log).unwrap();
        let child = Command::new(hay_binary())
            .args(&self.args)
            .env_clear()
            .envs(self.variables.iter().cloned())
            .envs(std::env::var("HAY_LOG").map(|filter| ("HAY_LOG", filter)))
            .envs((self.clock_skew_s != 0).then(|| skewed_clock_env(self.clock_skew_s)).into_iter().flatten())
            .stdin(Stdio::null())
            .stdout(log())
            .stderr(log())
            .spawn()
            .unwrap();
        let pid = child.id();
        self.child = Some(child);
        pid
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(self.child.as_ref().unwrap_or_else(|| panic!("{} is not running", self.name)))
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Sends SIGKILL without waiting, so that many processes can be killed at once.
    pub fn send_kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGSTOP.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        let mut child = self.child.take().expect("the process is running");
        let name = self.name.clone();
        eventually(&format!("{name} exits"), STOP_TIMEOUT, || match child.try_wait().unwrap() {
            Some(status) => Ok(status),
            None => Err("still running".to_owned()),
        })
    }

    /// Fails the test if the process has exited unexpectedly.
    pub fn assert_not_exited(&mut self) {
        let exited = self.child.as_mut().and_then(|child| child.try_wait().unwrap());
        if let Some(status) = exited {
            panic!("{} exited unexpectedly with {status}", self.name);
        }
    }

    /// The file that receives its stdout and stderr.
    pub fn log_file(&self) -> &Path {
        &self.log
    }
}

/// The environment that makes libfaketime skew a program's wall clock. The monotonic clock is unaffected.
///
/// The command `faketime` is of no use here. Signals would reach only the command, and it fails if a killed server
/// with the same process id has left a semaphore behind.
pub fn skewed_clock_env(skew_s: i64) -> [(&'static str, String); 4] {
    let preload = ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1".to_owned());
    // The loader only warns about a missing library, and the test would then run without skew.
    let mut date = Command::new("date");
    let year =
        date.arg("+%Y").envs([preload.clone()]).env("FAKETIME", "2001-06-01 00:00:00").output().unwrap();
    assert_eq!(year.stdout, b"2001\n", "libfaketime is missing: `make test-all` installs it");
    [
        preload,
        ("FAKETIME", format!("{skew_s:+}")),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ("FAKETIME_DISABLE_SHM", "1".to_owned()),
    ]
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
