//! `hay job list`, `pause`, `resume` and `cancel`.

use hay_command::{Context, Exit, Stop};
use hay_common::text::shown;
use hay_common::tiers::{Job, JobAction, JobList, JobState};
use hay_common::units::show_bytes;

use super::fields::{print, table};
use crate::flags::{JobArgs, JobCommand};

/// Runs a `hay job` command.
pub async fn job(command: JobCommand, context: Context) -> Result<Exit, Stop> {
    let (action, done, JobArgs { id, dry_run }) = match command {
        JobCommand::List => return print(context.out, &context.client.jobs().await?, list_text),
        JobCommand::Pause(args) => (JobAction::Pause, "paused", args),
        JobCommand::Resume(args) => (JobAction::Resume, "resumed", args),
        JobCommand::Cancel(args) => (JobAction::Cancel, "cancelled", args),
    };
    let job = context.client.change_job(id, action, dry_run).await?;
    let verb = if dry_run { "would be" } else { "is" };
    print(context.out, &job, |job| {
        format!("job {id} (volume {}, {} to {}) {verb} {done}", job.volume, job.from, job.to)
    })
}

fn list_text(list: &JobList) -> String {
    if list.jobs.is_empty() {
        return "no moves in progress".to_owned();
    }
    let mut rows = table(&["JOB", "VOLUME", "FROM", "TO", "SERVER", "REASON", "STATE", "PROGRESS"]);
    rows.add_rows(list.jobs.iter().map(row));
    let mut lines = vec![rows.trim_fmt()];
    // Problems are sentences, which would make the table too wide.
    let problem = |job: &Job| Some(format!("volume {}: {}", job.volume, shown(job.problem.as_deref()?)));
    lines.extend(list.jobs.iter().filter_map(problem));
    if list.more {
        lines.push("more moves are in progress than are listed".to_owned());
    }
    lines.join("\n")
}

fn row(job: &Job) -> Vec<String> {
    let none = || "-".to_owned();
    let progress = match job.state {
        JobState::Releasing => none(),
        _ => format!("{} of {}", show_bytes(job.done_bytes), show_bytes(job.total_bytes)),
    };
    vec![
        job.id.map_or_else(none, |id| id.to_string()),
        job.volume.to_string(),
        job.from.to_string(),
        job.to.to_string(),
        job.server.as_deref().map_or_else(none, shown),
        job.reason.map_or_else(none, |reason| reason.name().to_owned()),
        job.state.name().to_owned(),
        progress,
    ]
}

#[cfg(test)]
pub(super) mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_common::ids::VolumeId;
    use hay_common::tiers::{MoveReason, Tier};
    use hay_http_client::scripted::{Act, Log, answer, play};
    use serde_json::{Value, json};

    use super::*;

    /// Job 12, which moves volume 3 from hot to warm.
    pub(in crate::admin) fn job_in(state: JobState) -> Job {
        Job {
            id: Some(12),
            volume: VolumeId(3),
            from: Tier::Hot,
            to: Tier::Warm,
            server: Some("b:1".to_owned()),
            reason: Some(MoveReason::Idle),
            state,
            done_bytes: 200,
            total_bytes: 800,
            problem: None,
        }
    }

    /// The lines of `text`, without the padding of columns.
    pub(in crate::admin) fn words(text: &str) -> Vec<String> {
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    /// Starts a server that sends `bodies` in order.
    pub(in crate::admin) async fn serve(bodies: &[Value]) -> (Context, Log) {
        let act = |body: &Value| Act::Answer(answer("200 OK", "", body.to_string().as_bytes()));
        let (client, log) = play(bodies.iter().map(act).collect()).await;
        (Context { client, out: Output::new(true), clock: SystemClock::shared() }, log)
    }

    #[test]
    fn the_list_shows_progress_and_problems() {
        assert_eq!(list_text(&JobList { jobs: Vec::new(), more: false }), "no moves in progress");
        let copying = Job { problem: Some("the target is full".to_owned()), ..job_in(JobState::Copying) };
        let releasing = Job { reason: None, ..job_in(JobState::Releasing) };
        let expected = [
            "JOB VOLUME FROM TO SERVER REASON STATE PROGRESS",
            "12 3 hot warm b:1 idle copying 200 B of 800 B",
            "12 3 hot warm b:1 - releasing -",
            "volume 3: the target is full",
        ];
        assert_eq!(words(&list_text(&JobList { jobs: vec![copying, releasing], more: false })), expected);
    }

    #[tokio::test]
    async fn each_action_calls_its_route() {
        let args = |dry_run| JobArgs { id: 12, dry_run };
        for (command, route) in [
            (JobCommand::Pause(args(false)), "pause?dry_run=false"),
            (JobCommand::Resume(args(false)), "resume?dry_run=false"),
            (JobCommand::Cancel(args(true)), "cancel?dry_run=true"),
        ] {
            let (context, log) = serve(&[json!(job_in(JobState::Paused))]).await;
            assert_eq!(job(command, context).await, Ok(Exit::Ok));
            assert!(log.lock()[0].head.starts_with(&format!("POST /api/nfs/jobs/12/{route} ")), "{route}");
        }
    }
}
