//! `hay job list`, `pause`, `resume` and `cancel`.

use clap::{Args, Subcommand};
use hay_command::{CommandError, Context, Exit};
use hay_common::text::escape_controls;
use hay_common::tiers::{Job, JobAction, JobList, JobState};
use hay_common::units::format_bytes;

use super::{background_jobs, coding};
use crate::support::display::{print_unsorted, table};

/// `hay job …`.
#[derive(Debug, Clone, Subcommand)]
pub enum JobCommand {
    /// List the servers' background jobs and the volume moves in progress
    #[command(after_help = "\
Examples:
  hay job list
  hay job list --json | jq '.jobs[] | select(.problem)'
  hay job list --json | jq '.background[].jobs[] | select(.error)'

A move is listed until its old replicas are released, and can have one row for each of them.")]
    List,
    /// Pause a move
    #[command(after_help = "\
Example:
  hay job pause 12

The partial copy is discarded, and starts again after `hay job resume`.")]
    Pause(JobArgs),
    /// Resume a paused move
    #[command(after_help = "Example:\n  hay job resume 12")]
    Resume(JobArgs),
    /// Cancel a move
    #[command(after_help = "\
Examples:
  hay job cancel 12 --dry-run
  hay job cancel 12

The partial copy is discarded. The volume stays sealed, and is not moved automatically for an hour.")]
    Cancel(JobArgs),
}

/// `hay job pause`, `resume` and `cancel`.
#[derive(Debug, Clone, Args)]
pub struct JobArgs {
    /// Job id, as shown by `hay job list`
    pub id: u64,
    /// Only check whether the job can be changed
    #[arg(long)]
    pub dry_run: bool,
}

/// Runs a `hay job` command. Only the jobs that move volumes can be paused, resumed or cancelled.
pub async fn run(command: JobCommand, context: Context) -> Result<Exit, CommandError> {
    let (action, past_tense, JobArgs { id, dry_run }) = match command {
        JobCommand::List => return list(&context).await,
        JobCommand::Pause(args) => (JobAction::Pause, "paused", args),
        JobCommand::Resume(args) => (JobAction::Resume, "resumed", args),
        JobCommand::Cancel(args) => (JobAction::Cancel, "cancelled", args),
    };
    let job = context.client.change_job(id, action, dry_run).await?;
    let verb = if dry_run { "would be" } else { "is" };
    print_unsorted(context.out, &job, |job| {
        let (from, to) = (coding::source(job), coding::destination(job));
        format!("job {id} (volume {}, {from} to {to}) {verb} {past_tense}", job.volume)
    })
}

/// The output of `hay job list`.
#[derive(serde::Serialize)]
struct AllJobs {
    #[serde(flatten)]
    moves: JobList,
    background: Vec<hay_api::ServerJobs>,
}

async fn list(context: &Context) -> Result<Exit, CommandError> {
    let (moves, background) = tokio::join!(context.client.jobs(), background_jobs::fetch(&context.client));
    let background = background?;
    // Moves need a master. Without one, the other servers' jobs still help to find the cause.
    if moves.is_err() && !context.out.json() {
        context.out.line(background_jobs::describe(&background))?;
    }
    let all = AllJobs { moves: moves?, background };
    print_unsorted(context.out, &all, |all| {
        format!("{}\n\n{}", background_jobs::describe(&all.background), moves_text(&all.moves))
    })
}

fn moves_text(list: &JobList) -> String {
    if list.jobs.is_empty() {
        return "no moves in progress".to_owned();
    }
    let mut rows = table(&["JOB", "VOLUME", "FROM", "TO", "SERVER", "REASON", "STATE", "PROGRESS"]);
    rows.add_rows(list.jobs.iter().map(row));
    let mut lines = vec![rows.trim_fmt()];
    // Problems are sentences, which would make the table too wide.
    let problem =
        |job: &Job| Some(format!("volume {}: {}", job.volume, escape_controls(job.problem.as_deref()?)));
    lines.extend(list.jobs.iter().filter_map(problem));
    if list.more {
        lines.push("more moves are in progress than are listed".to_owned());
    }
    lines.join("\n")
}

fn row(job: &Job) -> Vec<String> {
    let dash = || "-".to_owned();
    let progress = match job.state {
        JobState::Releasing => dash(),
        _ => format!("{} of {}", format_bytes(job.done_bytes), format_bytes(job.total_bytes)),
    };
    vec![
        job.id.map_or_else(dash, |id| id.to_string()),
        job.volume.to_string(),
        coding::source(job).to_owned(),
        coding::destination(job).to_owned(),
        job.server.as_deref().map_or_else(dash, escape_controls),
        job.reason.map_or_else(dash, |reason| reason.name().to_owned()),
        job.state.name().to_owned(),
        progress,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{MockGateway, sample_job, unpadded_lines};

    #[test]
    fn list_shows_progress_and_problems() {
        assert_eq!(moves_text(&JobList { jobs: Vec::new(), more: false }), "no moves in progress");
        let copying = Job { problem: Some("the target is full".to_owned()), ..sample_job(JobState::Copying) };
        let releasing = Job { reason: None, ..sample_job(JobState::Releasing) };
        let expected = [
            "JOB VOLUME FROM TO SERVER REASON STATE PROGRESS",
            "12 3 hot warm b:1 idle copying 200 B of 800 B",
            "12 3 hot warm b:1 - releasing -",
            "volume 3: the target is full",
        ];
        assert_eq!(
            unpadded_lines(&moves_text(&JobList { jobs: vec![copying, releasing], more: false })),
            expected
        );
    }

    #[tokio::test]
    async fn each_action_calls_its_route() {
        let args = |dry_run| JobArgs { id: 12, dry_run };
        for (command, route) in [
            (JobCommand::Pause(args(false)), "pause?dry_run=false"),
            (JobCommand::Resume(args(false)), "resume?dry_run=false"),
            (JobCommand::Cancel(args(true)), "cancel?dry_run=true"),
        ] {
            let gateway = MockGateway::start([serde_json::json!(sample_job(JobState::Paused))]).await;
            assert_eq!(run(command, gateway.context()).await, Ok(Exit::Ok));
            assert_eq!(gateway.requests(), [format!("POST /api/nfs/jobs/12/{route}")]);
        }
    }
}
