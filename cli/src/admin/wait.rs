//! `hay wait`.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use hay_common::text::escape_controls;
use hay_common::units::parse_duration;
use hay_http_client::config::{self, Sources, Target};
use hay_http_client::{ApiError, Client};

/// `hay wait`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay server --dir ./data & hay wait --timeout 60s --pid $!

On the server's first start, this also waits for the credentials file.")]
pub struct WaitArgs {
    /// Maximum time to wait
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "TIME")]
    pub timeout: Duration,
    /// Fail immediately if this process exits
    #[arg(long, value_name = "PID")]
    pub pid: Option<u32>,
    /// Also wait until `hay cluster status` says healthy, as between the restarts of an upgrade. Needs an
    /// administrator's token
    #[arg(long)]
    pub healthy: bool,
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until every configured server is ready. The credentials file may not exist yet.
pub async fn wait(
    args: WaitArgs,
    sources: Sources,
    random: SharedRandom,
    out: Output,
    clock: SharedClock,
) -> Result<Exit, CommandError> {
    let started = clock.monotonic();
    let goal = if args.healthy { "healthy" } else { "ready" };
    loop {
        let failure = match probe(&sources, &random, args.healthy).await {
            Ok(server) => {
                let seconds = (clock.monotonic() - started).as_secs_f64();
                if out.json() {
                    out.value(&serde_json::json!({ "ready": true, "server": server, "seconds": seconds }))?;
                } else {
                    out.line(format_args!("{server} is {goal}"))?;
                }
                return Ok(Exit::Ok);
            }
            Err(ProbeError::Permanent(failure)) => return Err(failure),
            Err(ProbeError::Transient(failure)) => failure,
        };
        if let Some(pid) = args.pid.filter(|pid| !is_running(*pid)) {
            return Err(CommandError { exit: Exit::Unreachable, ..failure }
                .about(&format!("process {pid} has exited")));
        }
        if clock.monotonic() - started >= args.timeout {
            return Err(failure.about(&format!("not {goal} after {:.0?}", args.timeout)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

enum ProbeError {
    Transient(CommandError),
    Permanent(CommandError),
}

async fn probe(sources: &Sources, random: &SharedRandom, healthy: bool) -> Result<String, ProbeError> {
    let target = match config::resolve(sources, Path::new(".")) {
        Ok(target) => target,
        Err(error) if error.may_clear_after_startup() => {
            return Err(ProbeError::Transient(CommandError { exit: Exit::Unreachable, ..error.into() }));
        }
        Err(error) => return Err(ProbeError::Permanent(error.into())),
    };
    for server in &target.servers {
        let single_server = Target { servers: vec![server.clone()], ..target.clone() };
        let client = Client::new(single_server, random.clone())
            .map_err(|error| ProbeError::Permanent(error.into()))?;
        match client.ready().await {
            Ok(()) if healthy => check_health(&client).await?,
            Ok(()) => {}
            // The address has a path that the gateway does not serve, or the TLS settings do not fit.
            Err(error @ (ApiError::Server { status: 404, .. } | ApiError::Tls { .. })) => {
                return Err(ProbeError::Permanent(error.into()));
            }
            Err(error) => {
                return Err(ProbeError::Transient(CommandError { exit: Exit::Unreachable, ..error.into() }));
            }
        }
    }
    Ok(target.servers.join(", "))
}

async fn check_health(client: &Client) -> Result<(), ProbeError> {
    let status = client.cluster_status().await.map_err(|error| match error.is_transient() {
        true => ProbeError::Transient(error.into()),
        false => ProbeError::Permanent(error.into()),
    })?;
    if status.health_reasons.is_empty() {
        return Ok(());
    }
    let message = escape_controls(&status.health_reasons.join("; "));
    Err(ProbeError::Transient(CommandError { exit: Exit::Failed, code: "unhealthy".into(), message }))
}

/// Whether a process exists and is not a zombie.
fn is_running(pid: u32) -> bool {
    match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        // The state follows the command name, which may itself contain parentheses.
        Ok(stat) => !stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with(['Z', 'X'])),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::clock::SystemClock;
    use hay_common::random::SeededRandom;

    #[test]
    fn exited_or_zombie_process_is_not_running() {
        assert!(is_running(std::process::id()));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        while is_running(pid) {
            std::thread::yield_now();
        }
        child.wait().unwrap();
        assert!(!is_running(pid));
    }

    #[tokio::test]
    async fn wait_fails_when_the_process_exits() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        child.wait().unwrap();
        let args = WaitArgs { timeout: Duration::from_secs(600), pid: Some(pid), healthy: false };
        let dir = tempfile::tempdir().unwrap();
        let sources = Sources { credentials: Some(dir.path().join("none")), ..Sources::default() };
        let failure = wait(args, sources, SeededRandom::shared(1), Output::new(false), SystemClock::shared())
            .await
            .unwrap_err();
        assert_eq!(failure.exit, Exit::Unreachable);
        assert!(failure.message.contains("has exited"), "{}", failure.message);
    }
}
