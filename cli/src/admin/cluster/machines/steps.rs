//! Runs the steps of a change of machines until none is left.

use hay_api::ClusterStatus;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_http_client::ApiError;

use super::plan::{Action, Change, Group, Obstacle, groups};
use crate::admin::follow::{Poll, Remaining, Work, follow};
use crate::limits::MACHINE_STALL_MAX;

/// The result of one step.
pub enum Progress<T> {
    Done(T),
    /// The cluster is at work.
    Advancing(Remaining),
    Blocked(Obstacle),
}

impl<T> Progress<T> {
    /// The masters refuse what is not possible yet, and what a lost reply has already done. The next poll shows which.
    pub fn from_refusal(error: ApiError) -> Result<Self, ApiError> {
        match error.code() {
            Some(ErrorCode::PreconditionFailed | ErrorCode::NotFound) => {
                Ok(Self::Blocked(Obstacle::Temporary(error.to_string())))
            }
            _ => Err(error),
        }
    }
}

impl From<Obstacle> for CommandError {
    fn from(obstacle: Obstacle) -> Self {
        let (Obstacle::Temporary(message) | Obstacle::Permanent(message)) = obstacle;
        Self { exit: Exit::Failed, code: ErrorCode::PreconditionFailed.as_str().into(), message }
    }
}

/// Repeats `step` until it is done, or has been blocked for too long.
pub async fn run<T>(
    label: &'static str,
    started: &str,
    context: &Context,
    mut step: impl AsyncFnMut() -> Result<Progress<T>, ApiError>,
) -> Result<T, CommandError> {
    let mut blocked_since = None;
    let poll = async || {
        let reason = match step().await.or_else(Progress::from_refusal)? {
            Progress::Done(result) => return Ok(Poll::Done(Ok(result))),
            Progress::Advancing(remaining) => {
                blocked_since = None;
                return Ok(Poll::Running(remaining));
            }
            Progress::Blocked(Obstacle::Temporary(reason)) => reason,
            Progress::Blocked(permanent) => return Ok(Poll::Done(Err(permanent))),
        };
        let now = context.clock.monotonic();
        if now.saturating_sub(*blocked_since.get_or_insert(now)) >= MACHINE_STALL_MAX {
            return Ok(Poll::Done(Err(Obstacle::Temporary(format!("{reason}. Then repeat this command")))));
        }
        Ok(Poll::Running(Remaining { summary: label.to_owned(), bytes: 0, problem: Some(reason) }))
    };
    let work = Work { label, started, continues: "repeat the command to continue" };
    Ok(follow(work, context, poll).await??)
}

/// Plans the changes of all groups.
pub fn plan_members(
    status: &ClusterStatus,
    plan: &impl Fn(&Group<'_>) -> Result<Vec<Change>, Obstacle>,
) -> Result<Vec<Change>, Obstacle> {
    let changes: Result<Vec<_>, _> = groups(status)?.iter().map(plan).collect();
    Ok(changes?.concat())
}

/// Makes the changes that `plan` returns, and returns them.
pub async fn change_members(
    context: &Context,
    plan: impl Fn(&Group<'_>) -> Result<Vec<Change>, Obstacle>,
) -> Result<Vec<Change>, CommandError> {
    let mut made = Vec::new();
    let step = async || {
        let client = &context.client;
        let changes = match plan_members(&client.cluster_status().await?, &plan) {
            Ok(changes) => changes,
            Err(obstacle) => return Ok(Progress::Blocked(obstacle)),
        };
        let Some(next) = changes.first() else { return Ok(Progress::Done(())) };
        // Two voters tolerate no failure, so none is promoted until all can be.
        for Change { kind, member, .. } in changes.iter().filter(|change| change.action == Action::Promote) {
            match client.add_voter(*kind, &member.id, true).await {
                Err(error) if error.code() == Some(ErrorCode::PreconditionFailed) => {
                    let summary = format!("the new {} is catching up", kind.name());
                    return Ok(Progress::Advancing(Remaining {
                        summary,
                        bytes: 0,
                        problem: Some(error.to_string()),
                    }));
                }
                checked => checked?,
            };
        }
        match next.action {
            Action::Promote => client.add_voter(next.kind, &next.member.id, false).await?,
            Action::Remove => client.remove_raft_member(next.kind, &next.member.id, false).await?,
        };
        context.out.note(format_args!("done: {}", next.describe()));
        made.push(next.clone());
        Ok(Progress::Advancing(Remaining {
            summary: "changing the voters".to_owned(),
            ..Remaining::default()
        }))
    };
    run("changing the voters", "checking the masters and filers", context, step).await?;
    Ok(made)
}
