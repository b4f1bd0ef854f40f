//! Background work on saved sets: completing snapshots, expiring the trash, and releasing discarded entries.

use std::collections::BTreeMap;

use hay_common::ids::TenantId;
use hay_metadata::undo::SavedList;

use super::{capture, discard, prefetch_contents, scan, scan_entries};
use crate::command::{Context, Reply};
use crate::contents::manifest::drop_content;
use crate::limits::SAVED_BATCH_MAX;
use crate::rows::log_state::log_time;
use crate::rows::{Order, Rows, RowsError, collect_keys};
use crate::schema::keys::{self, Family, Key};
use crate::schema::moves;
use crate::schema::saved::{self, CAPTURE, PURGE, SetRow, Task, TaskRow};

/// The least work that a task counts as, in entries, because it needs a scan of its own.
const TASK_COST: usize = 4;

/// Returns the first tasks that are due, by tree.
pub fn due_tasks(rows: &dyn Rows, expires_trash: bool) -> Result<BTreeMap<TenantId, Vec<Task>>, RowsError> {
    let due = keys::until(Family::SavedTask, if expires_trash { log_time(rows)? } else { PURGE });
    let mut tasks = BTreeMap::<_, Vec<_>>::new();
    for key in collect_keys(rows, &due, Order::Forward, SAVED_BATCH_MAX / TASK_COST)? {
        let (tenant, task) = parse(&key)?;
        tasks.entry(tenant).or_default().push(task);
    }
    Ok(tasks)
}

fn parse(key: &Key) -> Result<(TenantId, Task), RowsError> {
    Task::in_key(key).ok_or_else(|| RowsError::truncated_key(Family::SavedTask))
}

/// Works on those of `tasks` that still exist and are due, for about `entries` entries.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    tasks: &[Task],
    entries: u32,
) -> Result<Reply, RowsError> {
    let done = run(context, tenant, tasks, (entries as usize).clamp(1, SAVED_BATCH_MAX))?;
    Ok(Reply::Progress { done: done as u64, more: done > 0 })
}

fn run(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    tasks: &[Task],
    max: usize,
) -> Result<usize, RowsError> {
    let keys_of = |task: &Task| {
        [
            task.key(tenant),
            saved::set(tenant, SavedList::Trash, task.id),
            saved::set(tenant, SavedList::Handles, task.id),
        ]
    };
    context.batch.prefetch(tasks.iter().flat_map(keys_of).collect())?;
    let mut done = 0;
    for task in tasks {
        if done >= max || task.due_ms > context.log_ms {
            break;
        }
        let [task_key, trash_key, handle_key] = keys_of(task);
        let Some(TaskRow { next }) = context.read(&task_key)? else { continue };
        if let Some(expired) = context.read::<SetRow>(&trash_key)?.or(context.read(&handle_key)?) {
            discard(context, tenant, &expired)?;
        }
        done += TASK_COST.max(match task.due_ms {
            CAPTURE => capture::advance(context, tenant, task.id, max - done)?,
            _ => purge(context, tenant, task.id, &next, max - done)?,
        });
    }
    Ok(done)
}

/// Releases up to `max` entries of a discarded set, and returns their number.
fn purge(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: u64,
    from: &[u8],
    max: usize,
) -> Result<usize, RowsError> {
    let found = scan_entries(context.batch, &saved::entry(tenant, id, b""), "", from, max)?;
    prefetch_contents(context.batch, tenant, &found.rows)?;
    for (path, entry) in &found.rows {
        context.batch.remove(saved::entry(tenant, id, path));
        drop_content(context, tenant, &entry.content)?;
    }
    let key = Task { due_ms: PURGE, id }.key(tenant);
    match found.next {
        Some(next) => context.batch.put(key, &TaskRow { next }),
        None => context.batch.remove(key),
    }
    Ok(found.rows.len())
}

/// Removes a batch of a deleted tenant's trash and snapshots. Returns 0 once nothing is left.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    if !context.exists(&saved::state(tenant))? {
        return Ok(0);
    }
    for list in [SavedList::Snapshots, SavedList::Trash, SavedList::Handles] {
        let sets = scan::<SetRow>(context.batch, b"", &saved::sets(tenant, list, None), max)?.rows;
        sets.iter().try_for_each(|(_, set)| discard(context, tenant, set))?;
        if !sets.is_empty() {
            return Ok(sets.len());
        }
    }
    let keys = collect_keys(context.batch, &saved::tasks(tenant, PURGE), Order::Forward, max)?;
    let tasks = keys.iter().map(|key| Ok(parse(key)?.1)).collect::<Result<Vec<_>, RowsError>>()?;
    if !tasks.is_empty() {
        return run(context, tenant, &tasks, max);
    }
    let mut rest =
        collect_keys(context.batch, &keys::under(saved::deleted_policy(tenant, "")), Order::Forward, max)?;
    rest.extend(collect_keys(context.batch, &moves::all(tenant), Order::Forward, max - rest.len())?);
    rest.extend((rest.len() < max).then(|| saved::state(tenant)));
    rest.iter().for_each(|key| context.batch.remove(key.clone()));
    Ok(rest.len())
}
