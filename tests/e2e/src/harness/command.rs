//! Runs `hay` commands as a user would.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;

/// The path of the `hay` binary: `HAY_BINARY`, or the one built with the tests' profile.
pub fn hay_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("HAY_BINARY") {
        // Some tests run it in another working directory.
        return std::path::absolute(path).unwrap();
    }
    profile_binary()
}

/// The `hay` that was built with the tests' profile. Under `make`, it is the binary of `make run`.
pub fn profile_binary() -> PathBuf {
    built_binary("hay-cli", "hay")
}

fn built_binary(package: &str, name: &str) -> PathBuf {
    let test_binary = std::env::current_exe().unwrap();
    let profile =
        test_binary.ancestors().nth(5).expect("the tests are in target/PROFILE/build/PACKAGE/HASH/out");
    let binary = profile.join(name);
    assert!(
        binary.is_file(),
        "{} is missing: run `make check P=e2e`, or `cargo build -p {package}` with the profile of the tests",
        binary.display()
    );
    binary
}

/// A command for a program that may be missing from an ordinary user's `PATH`.
pub fn system_command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap()));
    command
}

/// An environment with an unreachable proxy and no CA certificates. Connections to this machine must still
/// work in it.
pub const OFFLINE_ENV: [(&str, &str); 3] =
    [("HTTP_PROXY", "http://127.0.0.1:1"), ("NO_PROXY", ""), ("SSL_CERT_FILE", "/nowhere")];

/// An environment that hides the developer's own profiles. Nothing can be created below this directory.
pub const NO_PROFILE_ENV: [(&str, &str); 2] = [("XDG_CONFIG_HOME", "/dev/null/config"), ("HAY_PROFILE", "")];

/// A child process that is killed on drop, so that a failed test does not leak it.
pub struct ChildGuard(pub Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The exit code and output of a command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    pub command: String,
    pub code: Option<i32>,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl CommandOutput {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Parses stdout, which must be exactly one JSON value.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout).unwrap_or_else(|e| {
            panic!("{}: stdout is not one JSON value ({e}): {:?}", self.command, self.text())
        })
    }

    /// Asserts that the command succeeded.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert_eq!(self.code, Some(0), "{} failed:\n{}\n{}", self.command, self.text(), self.stderr);
        self
    }

    /// Asserts that the command failed without a panic or signal, and that stderr contains all of `words`.
    #[track_caller]
    pub fn assert_fails_with(self, words: &[&str]) -> Self {
        let code =
            self.code.unwrap_or_else(|| panic!("{} was killed by a signal: {}", self.command, self.stderr));
        assert!((1..100).contains(&code), "{} exited with {code}:\n{}", self.command, self.stderr);
        for word in words {
            assert!(self.stderr.contains(word), "{} did not print {word:?}:\n{}", self.command, self.stderr);
        }
        assert!(!self.stderr.contains("panicked"), "{} panicked:\n{}", self.command, self.stderr);
        self
    }
}

/// Runs `hay` with a timeout. If it expires, kills the command and fails the test.
#[track_caller]
pub fn hay_with_timeout(timeout: Duration, args: &[&str]) -> CommandOutput {
    run_with_timeout(&hay_binary(), timeout, args)
}

/// Like [`hay_with_timeout`], for the benchmarks in `bench/components`.
#[track_caller]
pub fn component_bench(timeout: Duration, args: &[&str]) -> CommandOutput {
    run_with_timeout(&built_binary("hay-component-bench", "hay-component-bench"), timeout, args)
}

#[track_caller]
fn run_with_timeout(binary: &Path, timeout: Duration, args: &[&str]) -> CommandOutput {
    let limit = format!("{}s", timeout.as_secs());
    let mut timeout_args = vec!["-s", "KILL", limit.as_str()];
    timeout_args.push(binary.to_str().expect("the binary's path is UTF-8"));
    timeout_args.extend(args);
    let output = Command::new("timeout")
        .args(&timeout_args)
        .env_remove("HAY_SERVER")
        .env_remove("HAY_TOKEN")
        .envs(NO_PROFILE_ENV)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let command = format!("{} {}", binary.display(), args.join(" "));
    let result = CommandOutput { command, code: output.status.code(), stdout: output.stdout, stderr };
    // On expiry, `timeout` is either killed along with the command or exits with 137.
    assert!(
        !matches!(result.code, None | Some(137)),
        "{} was still running after {timeout:?}: {}",
        result.command,
        result.text()
    );
    result
}

/// Runs `hay` with these arguments and environment, and an empty stdin.
pub fn hay(args: &[&str], env: &[(&str, &str)]) -> CommandOutput {
    hay_with_input(args, env, b"")
}

/// Runs `hay` with `input` on stdin.
pub fn hay_with_input(args: &[&str], env: &[(&str, &str)], input: &[u8]) -> CommandOutput {
    let mut child = Command::new(hay_binary())
        .args(args)
        .env_remove("HAY_SERVER")
        .env_remove("HAY_TOKEN")
        .envs(NO_PROFILE_ENV)
        .envs(env.iter().copied())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().expect("stdin is a pipe");
    let input = input.to_vec();
    let feeder = std::thread::spawn(move || {
        // A command may close the pipe without reading its input.
        let _ = stdin.write_all(&input);
    });
    let output = child.wait_with_output().unwrap();
    feeder.join().unwrap();
    CommandOutput {
        command: format!("hay {}", args.join(" ")),
        code: output.status.code(),
        stdout: output.stdout,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
