//! Puts entries from the trash, a snapshot or the history back into the tree.
//!
//! A restore writes 500 entries per command through the code of a put, so the change feed, versioning, a bucket's
//! default Object Lock retention and the quota apply. A trash item does not expire within an hour of an unfinished
//! restore's last step.
//!
//! A lost file never replaces another. While the store has any loss, neither does a file of over 16,384 chunks, which
//! is too large to check. Skipped entries stay in the trash. Restored ones leave it, and so need no more quota.

use std::collections::BTreeSet;

use hay_common::audit::Action;
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{S3Action, Versioning};
use hay_metadata::undo::{Address, Existing, Restore, Source, Totals, Undo, UndoProgress};

use super::{authorize, record};
use crate::access::audit::foreign_caller_tenant;
use crate::access::buckets::{Denials, settings_at};
use crate::access::invitation::check_not_reserved;
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::Context;
use crate::contents::losses::Record;
use crate::contents::manifest::{drop_content, keep_content};
use crate::contents::{encryption, quota};
use crate::limits::{
    DELETE_BATCH_MAX, DENIAL_STEPS_PER_FILE, RESTORE_GRACE, RESTORE_SEGMENTS_CHECKED_MAX, RESTORES_KEPT_MAX,
};
use crate::rows::origin::{Origin, directories_in, directory_entries};
use crate::rows::saved::{check_captured, require_set};
use crate::rows::{OpResult, Refusal, Rows, add_path_keys, entry_at, file_or_parent, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::saved::{self, SetRow};
use crate::schema::values::{Attribute, Content, EntryRow, SERVICE_SINCE, UsageRow};
use crate::tree::directory::{make_parents, missing_parents, track_path_size};
use crate::tree::lost_files::{affecting_files, may_be_lost};
use crate::tree::pending_encryption;
use crate::tree::pending_renames::check_name_available;
use crate::tree::put::{EntryWrite, store_entry};
use crate::tree::saved::{
    Scanned, addressed_entry, count, detached, prefetch_contents, scan_entries, store, totals_of, unlink,
};
use crate::tree::{arrival, audited};

/// Applies one step of a restore.
pub(super) fn restore(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    request: &Restore,
    step: &Undo,
) -> OpResult<UndoProgress> {
    let (tenant, source) = (requester.auth.tenant, &request.source);
    let mut set = match source {
        Source::Version(_) => None,
        _ => Some(require_set(context.batch, tenant, source)?),
    };
    let (from, to) = paths(context.batch, tenant, request, set.as_ref())?;
    let address = source.address(&from);
    let is_move = matches!(source, Source::Trash(_));
    authorize(
        context,
        requester,
        if is_move { RequiredAccess::Write(&address) } else { RequiredAccess::Read(&address) },
    )?;
    authorize(context, requester, RequiredAccess::Write(file_or_parent(context.batch, tenant, &to)?))?;
    set.iter().try_for_each(check_captured)?;

    let cursor = take_cursor(set.as_mut(), step.resume)?;
    let mut found = match &set {
        Some(set) if is_directory(&from) => {
            scan_entries(context.batch, &saved::entry(tenant, set.id, b""), &from, &cursor, DELETE_BATCH_MAX)?
        }
        _ => {
            let file = addressed_entry(context.batch, tenant, &address)?;
            Scanned { rows: Vec::from_iter(file.map(|file| (from.clone().into_bytes(), file))), next: None }
        }
    };
    if step.resume.is_none() {
        if found.rows.is_empty() {
            return refuse(
                ErrorCode::NotFound,
                format!("{:?} not found in {source}", request.path.as_ref().unwrap_or(&from)),
            );
        }
        check_target(context.batch, tenant, &to, request.existing)?;
    }

    let target_of =
        |path: &[u8]| format!("{to}{}", String::from_utf8_lossy(path.get(from.len()..).unwrap_or_default()));
    let mut target_keys = Vec::new();
    found.rows.iter().for_each(|(path, _)| add_path_keys(&target_of(path), tenant, &mut target_keys));
    context.batch.prefetch(target_keys)?;
    prefetch_contents(context.batch, tenant, &found.rows)?;
    let follows_renames = matches!(source, Source::Snapshot(_)) && context.version >= SERVICE_SINCE;
    if (from == to || follows_renames)
        && let Some(origin) = Origin::find(context.batch, tenant, Some(source))?.filter(Origin::has_moves)
        && (from == to || origin.locate(&from)?.path == to)
    {
        check_audiences(context.batch, tenant, &origin, &mut found, &target_of)?;
    }
    let usage_before = quota::usage(context.batch, tenant)?;
    let checks_losses = request.existing == Existing::Replace && context.version >= saved::SAFE_RESTORE_SINCE;
    let losses = if checks_losses { affecting_files(context.batch, None)? } else { Record::new() };
    let mut run = Run {
        losses,
        requester,
        request,
        set,
        usage_before,
        next_id: step.seed,
        work: 0,
        is_directory: is_directory(&from),
        progress: UndoProgress::default(),
    };
    for (path, entry) in found.rows {
        if run.work >= DELETE_BATCH_MAX {
            found.next = Some(path);
            break;
        }
        run.entry(context, &String::from_utf8_lossy(&path), &target_of(&path), entry)?;
    }
    quota::enforce(context, tenant, &usage_before)?;
    // Like other writes, a restore is audited if another tenant makes it.
    if foreign_caller_tenant(context, tenant)?.is_some() {
        record(context, requester, Action::Restore, &to, format!("{from:?} from {source}"))?;
    } else if audited::is_used(context.batch, tenant)? {
        // A restore can copy files out of an audited directory.
        record(context, requester, Action::Restore, &from, format!("from {source} to {to:?}"))?;
    }
    let token = step.resume.unwrap_or(step.seed as u64);
    let resume = found.next.is_some().then_some(token);
    if let Some(set) = run.set {
        update_set(context, tenant, set, resume.zip(found.next));
    }
    Ok(UndoProgress { resume, ..run.progress })
}

fn is_directory(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

/// Returns the original path and the target, each with a slash if it is a directory.
fn paths(
    rows: &dyn Rows,
    tenant: TenantId,
    request: &Restore,
    set: Option<&SetRow>,
) -> OpResult<(String, String)> {
    let Some(from) = request.path.as_ref().or(set.map(|set| &set.path)) else {
        return refuse(ErrorCode::InvalidArgument, "restoring a version needs the file's path");
    };
    let to = request.to.as_ref().unwrap_or(from);
    EntryPath::stored(from)?;
    EntryPath::stored(to)?;
    let is_file = !is_directory(from)
        && (set.is_none() || addressed_entry(rows, tenant, &request.source.address(from))?.is_some());
    let with_slash =
        |path: &String| if is_file || is_directory(path) { path.clone() } else { format!("{path}/") };
    // A file that is restored to a directory keeps its name.
    let name = from.rsplit('/').next().filter(|_| is_file && is_directory(to));
    Ok((with_slash(from), with_slash(to) + name.unwrap_or_default()))
}

fn check_target(rows: &dyn Rows, tenant: TenantId, to: &str, existing: Existing) -> OpResult<()> {
    missing_parents(rows, tenant, EntryPath::stored(to)?)?;
    for path in [to, &other_kind(to)] {
        if existing == Existing::Refuse && entry_at(rows, tenant, path)?.is_some() {
            let text = format!(
                "{path:?} already exists; restore to another path, or choose to keep or replace existing files"
            );
            return refuse(ErrorCode::AlreadyExists, text);
        }
    }
    Ok(())
}

/// Checks the directories of a batch, and shortens the batch if it has too many.
fn check_audiences(
    rows: &dyn Rows,
    tenant: TenantId,
    origin: &Origin<'_>,
    batch: &mut Scanned<EntryRow>,
    target_of: &dyn Fn(&[u8]) -> String,
) -> OpResult<()> {
    let mut checked = BTreeSet::new();
    let mut segments = 0;
    for (path, entry) in std::mem::take(&mut batch.rows) {
        let directory = String::from_utf8_lossy(&path).trim_end_matches(|c| c != '/').to_owned();
        if checked.insert(directory.clone()) {
            if segments >= RESTORE_SEGMENTS_CHECKED_MAX {
                batch.next = Some(path);
                break;
            }
            segments += directories_in(&directory).count();
            let target = target_of(&path);
            check_same_audience(rows, tenant, origin, &directory, target.trim_end_matches(|c| c != '/'))?;
        }
        batch.rows.push((path, entry));
    }
    Ok(())
}

/// Refuses to restore the entries of `directory` to `target`, its original or present path, if a rename has put that under
/// other grants or settings.
fn check_same_audience(
    rows: &dyn Rows,
    tenant: TenantId,
    origin: &Origin<'_>,
    directory: &str,
    target: &str,
) -> OpResult<()> {
    let entries = directory_entries(rows, tenant, target)?;
    let is_shared = |entry: &EntryRow| entry.has_grants() || entry.has_settings();
    if !entries.iter().any(is_shared) {
        return Ok(());
    }
    let governing = origin.governing_paths(directory)?;
    let mut is_renamed = origin.locate(directory)?.path != target;
    for (path, entry) in directories_in(target).zip(entries) {
        if governing.iter().any(|own| own.starts_with(path)) {
            continue;
        }
        is_renamed |= origin.move_of(entry.id)?.is_some();
        if is_renamed && is_shared(&entry) {
            let text = format!(
                "after a rename, {target:?} is no longer the directory that these files came from, and those \
                 with access to {path:?} could read them; restore the remaining files to another path"
            );
            return refuse(ErrorCode::PreconditionFailed, text);
        }
    }
    Ok(())
}

/// The path of a directory with a file's name, or the reverse.
fn other_kind(path: &str) -> String {
    path.strip_suffix('/').map_or_else(|| format!("{path}/"), str::to_owned)
}

fn take_cursor(set: Option<&mut SetRow>, token: Option<u64>) -> OpResult<Vec<u8>> {
    let Some(token) = token else { return Ok(Vec::new()) };
    match set.and_then(|set| set.restores.extract_if(.., |(known, _)| *known == token).next()) {
        Some((_, cursor)) => Ok(cursor),
        None => refuse(
            ErrorCode::NotFound,
            "the restore has ended or was displaced by newer ones; repeat it and keep existing files",
        ),
    }
}

/// Stores a set with the cursor of an unfinished restore. A trash item ends with its last entry.
fn update_set(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    mut set: SetRow,
    cursor: Option<(u64, Vec<u8>)>,
) {
    unlink(context, tenant, &set);
    if let Some(cursor) = cursor {
        set.restores.insert(0, cursor);
        set.restores.truncate(RESTORES_KEPT_MAX);
        set.due_ms = set.due_ms.map(|due_ms| due_ms.max(context.expiry_after(RESTORE_GRACE)));
    }
    if set.totals != Totals::default() {
        store(context, tenant, &set);
    }
}

/// One step in progress.
struct Run<'r> {
    requester: &'r Requester,
    request: &'r Restore,
    set: Option<SetRow>,
    usage_before: UsageRow,
    /// The known losses, if existing files may be replaced.
    losses: Record,
    next_id: u128,
    /// The entries handled so far, plus the cost of their parents and policy checks.
    work: usize,
    is_directory: bool,
    progress: UndoProgress,
}

impl Run<'_> {
    /// Restores the entry that was at `from`, or skips it.
    fn entry(
        &mut self,
        context: &mut Context<'_, '_>,
        from: &str,
        to: &str,
        entry: EntryRow,
    ) -> OpResult<()> {
        let tenant = self.requester.auth.tenant;
        // A path that S3 created beyond the native limits may stay beyond them.
        let path =
            if EntryPath::parse(from).is_ok() { EntryPath::parse(to)? } else { EntryPath::stored(to)? };
        check_name_available(context.batch, tenant, to)?;
        let existing = entry_at(context.batch, tenant, to)?;
        let missing = match self.check(context.batch, from, path, &entry, existing.as_ref()) {
            Err(Refusal::Failure(failure))
                if self.is_directory || failure.code == ErrorCode::AlreadyExists =>
            {
                self.progress.skipped += 1;
                return Ok(());
            }
            missing => missing?,
        };
        let (content, totals) = (entry.content, totals_of(&entry));
        keep_content(context, tenant, &content)?;
        if let (Source::Trash(_), Some(set)) = (&self.request.source, &mut self.set) {
            context.batch.remove(saved::entry(tenant, set.id, from.as_bytes()));
            drop_content(context, tenant, &content)?;
            count(context, tenant, set, Totals::minus, totals)?;
        }
        let id = self.next_id;
        make_parents(context, tenant, &missing, id.wrapping_add(1))?;
        missing.iter().rev().try_for_each(|parent| self.restore_policy(context, parent, parent))?;
        self.next_id = id.wrapping_add(1 + missing.len() as u128);
        self.work += missing.len();
        let mut entry = EntryRow { id: EntryId::from_random(id), ..detached(entry) };
        // Each entry gets its own stamp. One on an existing directory would also cover the files that never left it.
        arrival::stamp(context, tenant, &mut entry)?;
        match content {
            Content::Directory if existing.is_some() => return Ok(()),
            Content::Directory => {
                make_parents(context, tenant, &[to], id)?;
                context.batch.put(keys::entry(tenant, to.as_bytes()), &entry);
                track_path_size(context, tenant, to)?;
                self.restore_policy(context, from, to)?;
            }
            _ => self.write_file(context, to, entry, existing)?,
        }
        pending_encryption::add_file(context, tenant, to, content)?;
        self.progress.totals = self.progress.totals.plus(totals);
        Ok(())
    }

    /// Gives the new directory `to` the encryption policy that `from` had.
    fn restore_policy(&self, context: &mut Context<'_, '_>, from: &str, to: &str) -> OpResult<()> {
        match self.set.iter().flat_map(|set| &set.policies).find(|(path, _)| path == from) {
            Some((_, mode)) => encryption::on_restore(context, self.requester.auth.tenant, to, *mode),
            None => Ok(()),
        }
    }

    /// Checks that an entry may be restored, and returns its missing parents.
    fn check<'p>(
        &mut self,
        rows: &dyn Rows,
        from: &str,
        path: EntryPath<'p>,
        entry: &EntryRow,
        existing: Option<&EntryRow>,
    ) -> OpResult<Vec<&'p str>> {
        let (tenant, to) = (self.requester.auth.tenant, path.as_str());
        let address = self.request.source.address(from);
        let mut denials = Denials::new(rows, self.requester);
        let is_allowed = (|| {
            if self.is_directory && denials.hides(&address)? {
                return refuse(ErrorCode::Forbidden, "the bucket's policy denies the listing");
            }
            if !path.is_directory() {
                denials.check(S3Action::GetObject, &address, Some(entry))?;
            }
            denials.check(S3Action::PutObject, to, None)
        })();
        self.work += 1 + denials.steps / DENIAL_STEPS_PER_FILE;
        is_allowed?;
        check_not_reserved(rows, self.requester, to)?;
        let is_of_s3 = |entry: &EntryRow| entry.is_implicit() || entry.object().is_some();
        let is_free = match existing {
            Some(_) if path.is_directory() => true,
            Some(old) => self.request.existing == Existing::Replace && !old.is_link() && !entry.is_link(),
            // Only S3 gives a file and a directory the same name.
            None => entry_at(rows, tenant, &other_kind(to))?.is_none_or(|other| {
                !other.is_link() && !entry.is_link() && (is_of_s3(entry) || is_of_s3(&other))
            }),
        };
        if !is_free {
            return refuse(ErrorCode::AlreadyExists, format!("{to:?} already exists"));
        }
        if existing.is_some_and(|old| old.content != entry.content) {
            let (is_lost, chunks) = may_be_lost(rows, &self.losses, tenant, &entry.content)?;
            self.work += chunks;
            if is_lost {
                let text = format!(
                    "{to:?} is kept, because the data of the saved file may be lost; see `hay lost --all`, or restore to another path"
                );
                return refuse(ErrorCode::PreconditionFailed, text);
            }
        }
        missing_parents(rows, tenant, path)
    }

    fn write_file(
        &self,
        context: &mut Context<'_, '_>,
        path: &str,
        entry: EntryRow,
        existing: Option<EntryRow>,
    ) -> OpResult<()> {
        let tenant = self.requester.auth.tenant;
        let settings =
            settings_at(context.batch, tenant, Address::parse(path).original)?.filter(|_| !entry.is_link());
        let EntryRow { id: entry_id, content, modified_ms, mut attributes, .. } = entry;
        attributes
            .extend(existing.as_ref().is_some_and(EntryRow::has_grants).then_some(Attribute::HasGrants));
        let write = EntryWrite { path, existing, entry_id, content, attributes };
        let row = store_entry(context, tenant, write, settings.as_ref(), &self.usage_before)?;
        // With its old time, a version would be out of order, and a lifecycle rule would expire an unstamped file again.
        let is_stamped = row.stamp().is_some();
        if settings.is_none_or(|settings| {
            settings.versioning == Versioning::Off && (is_stamped || !settings.has_lifecycle)
        }) {
            context.batch.put(keys::entry(tenant, path.as_bytes()), &EntryRow { modified_ms, ..row });
        }
        Ok(())
    }
}
