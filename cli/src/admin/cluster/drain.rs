//! `hay cluster drain`.

use clap::Args;
use hay_api::VolumeServer;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::limits::HEARTBEAT_TIMEOUT;
use hay_common::maintenance::Drain;
use hay_common::shell;
use hay_common::units::{format_bytes, pluralize};

use super::health::voter_notice;
use crate::admin::follow::{Poll, Remaining, Work, follow};
use crate::support::display::{print_unsorted, text};

/// `hay cluster drain`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay cluster drain 10.0.0.9:7002 --dry-run
  hay cluster drain 10.0.0.9:7002
  hay cluster drain 10.0.0.9:7002 --cancel

The server gets no new volumes. Each of its replicas is copied to another server and verified before it is
deleted, so redundancy never drops. Keep the server running until it is empty.

The command waits until then. The masters do the work, so it continues if the command is interrupted; run
the command again to see its progress.")]
pub struct DrainArgs {
    // A field named `server` would clash with the global `--server` flag.
    /// Volume server id or address
    #[arg(value_name = "SERVER")]
    pub volume_server: String,
    /// Stop the drain and let the server take volumes again; those that have moved stay where they are
    #[arg(long)]
    pub cancel: bool,
    /// Return once the drain has started
    #[arg(long, conflicts_with = "cancel")]
    pub no_wait: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
}

/// Starts or cancels a drain, and by default waits until the server is empty.
pub async fn drain(args: DrainArgs, context: Context) -> Result<Exit, CommandError> {
    let mut drain = context.client.drain(&args.volume_server, args.cancel, args.dry_run).await?;
    let name = text(&args.volume_server);
    if !(args.cancel || args.dry_run || args.no_wait) && drain.volumes > 0 {
        drain = wait(&drain, &args.volume_server, &context).await?;
    }
    let notice = if args.cancel { None } else { voter_notice(&drain, &servers_for_notices(&context).await) };
    print_unsorted(context.out, &drain, |drain| {
        let held = held(drain);
        let problem = drain.problem.as_ref().map(|problem| format!("\nwaiting: {}", text(problem)));
        let problem = problem.unwrap_or_default();
        let voter = notice.as_ref().map(|notice| format!("\nNote that {notice}.")).unwrap_or_default();
        let word = shell::word(&args.volume_server);
        match (args.cancel, args.dry_run) {
            (true, true) => format!("would stop draining volume server {name}, which holds {held}"),
            (true, false) => {
                format!("volume server {name} is in normal service, not draining; it holds {held}")
            }
            (false, true) => format!("would move {held} off volume server {name}{problem}{voter}"),
            (false, false) if drain.volumes > 0 => {
                format!(
                    "moving {held} off volume server {name}; see `hay cluster maintenance`{problem}{voter}"
                )
            }
            (false, false) if notice.is_some() => format!(
                "volume server {name} is empty and gets no new volumes{voter}\n\
                 To use it again, run `hay cluster drain {word} --cancel`."
            ),
            (false, false) => format!(
                "volume server {name} is empty and gets no new volumes\n\
                 To remove it, stop it, wait {} s, and run `hay cluster forget-server {word}`.\n\
                 To use it again, run `hay cluster drain {word} --cancel`.",
                HEARTBEAT_TIMEOUT.as_secs()
            ),
        }
    })
}

/// The volume servers, for [`voter_notice`]. JSON output has no notice, and no command fails for lack of one.
pub(super) async fn servers_for_notices(context: &Context) -> Vec<VolumeServer> {
    if context.out.json() {
        return Vec::new();
    }
    context.client.cluster_status().await.ok().and_then(|status| status.nodes).unwrap_or_default()
}

/// For example, "3 volumes (2.0 GiB)".
fn held(drain: &Drain) -> String {
    format!("{} ({})", pluralize(drain.volumes.into(), "volume", "volumes"), format_bytes(drain.bytes))
}

async fn wait(started: &Drain, server: &str, context: &Context) -> Result<Drain, CommandError> {
    let name = text(server);
    let work = Work {
        label: "draining",
        started: &format!("moving {} off volume server {name}", held(started)),
        continues: &format!(
            "the drain continues; to stop it, run `hay cluster drain {} --cancel`",
            shell::word(server)
        ),
    };
    // Unlike the maintenance status, a dry run adds up all directories of a server with several disks.
    let poll = async || match context.client.drain(server, false, true).await {
        Ok(drain) if drain.draining && drain.volumes > 0 => Ok(Poll::Running(Remaining {
            summary: format!("{} left", held(&drain)),
            bytes: drain.bytes,
            problem: drain.problem,
        })),
        Ok(drain) => Ok(Poll::Done(drain.draining.then_some(Drain { dry_run: false, ..drain }))),
        // The masters refuse only a drain that is not in progress.
        Err(error) if matches!(error.code(), Some(ErrorCode::PreconditionFailed | ErrorCode::NotFound)) => {
            Ok(Poll::Done(None))
        }
        Err(error) => Err(error),
    };
    follow(work, context, poll).await?.ok_or_else(|| CommandError {
        exit: Exit::Failed,
        code: "cancelled".into(),
        message: format!("the drain of volume server {name} was cancelled; see `hay cluster status`"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::testing::{MockGateway, error_body, uuid};

    fn sample(draining: bool, volumes: u32) -> Value {
        json!({
            "dry_run": false, "node": uuid(1), "address": "a:1", "draining": draining, "volumes": volumes,
            "bytes": 0, "problem": null,
        })
    }

    /// Runs `hay cluster drain a:1`, and checks that it consumes all of `responses`.
    async fn run(responses: &[Value]) -> Result<Exit, CommandError> {
        let gateway = MockGateway::start(responses.to_vec()).await;
        let args =
            DrainArgs { volume_server: "a:1".to_owned(), cancel: false, no_wait: false, dry_run: false };
        let result = drain(args, gateway.context()).await;
        // Polls are dry runs, so that they cannot restart a cancelled drain.
        let request =
            |n: usize| format!("POST /api/nfs/servers/drain?server=a%3A1&cancel=false&dry_run={}", n > 0);
        assert_eq!(gateway.requests(), (0..responses.len()).map(request).collect::<Vec<_>>());
        result
    }

    #[tokio::test]
    async fn wait_ends_when_the_server_is_empty() {
        let responses = [sample(true, 2), sample(true, 1), sample(true, 0)];
        assert_eq!(run(&responses).await, Ok(Exit::Ok));
    }

    #[tokio::test]
    async fn wait_fails_if_the_drain_is_cancelled() {
        for poll in [sample(false, 2), error_body(ErrorCode::PreconditionFailed, "cannot drain")] {
            let error = run(&[sample(true, 2), poll]).await.unwrap_err();
            assert_eq!((error.exit, error.code.as_str()), (Exit::Failed, "cancelled"));
        }
    }
}
