//! Copies many files within one tree in one command. Each passes the checks of a single copy, and gets its audit
//! records. If one fails the checks, is in an audited directory of the caller's own tree or needs its data, the whole
//! command is refused, and the client copies the files one by one.
//!
//! A file of several chunks is not copied into an encrypted directory, because a manifest does not show that its chunks
//! are encrypted.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::files::{Attributes, Compose, NewContent, NewIds, PutFile, SourceFile};
use hay_metadata::labels::NewLabels;
use hay_metadata::s3::S3Action;
use hay_metadata::undo::{CopyFiles, Totals, UndoProgress};

use super::{COPY_SINCE, FOREIGN_COPY_SINCE, authorize};
use crate::access::audit::{foreign_caller_tenant, record_read, record_write};
use crate::access::buckets::Denials;
use crate::access::invitation::check_not_reserved;
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::description::{Record, Written};
use crate::command::{Context, CrossTenantRead, TokenHash};
use crate::contents::imports::check_import_readable;
use crate::contents::quota;
use crate::features::compose::compose_authorized;
use crate::limits::{COPY_WORK_MAX, DENIAL_STEPS_PER_FILE};
use crate::rows::{OpResult, Rows, add_path_keys, entry_at, refuse};
use crate::schema::values::{Content, EntryRow};
use crate::tree::lost_files::affecting_files;
use crate::tree::saved::{addressed_entry, prefetch_contents};
use crate::tree::{audited, labels};

/// Exceeds the number of entries that one file and its parents can add.
const IDS_PER_FILE: u128 = 1 << 16;

pub(super) fn copy_files(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    request: &CopyFiles,
    seed: u128,
) -> OpResult<UndoProgress> {
    let tenant = requester.auth.tenant;
    if context.version < COPY_SINCE {
        return needs_single_copies("not all filers have been upgraded");
    }
    let sources = read_sources(context, requester, request)?;
    let foreign_tree = foreign_caller_tenant(context, tenant)?.map(|_| tenant);
    let has_losses = !affecting_files(context.batch, None)?.is_empty();
    let directories_before = quota::usage(context.batch, tenant)?.directories;
    let mut progress = UndoProgress::default();
    let mut work = 0;
    let mut next_id = seed;
    for ((from, to), (_, entry)) in request.files.iter().zip(sources) {
        if requester.is_foreign() {
            // A later refusal could reveal the size of an import, which other tenants may not see.
            check_import_readable(context.batch, entry.source_share(), requester.is_foreign())?;
        }
        let size = entry.content.size();
        if let Content::Manifest { chunk_count, .. } = entry.content
            && has_losses
        {
            work += chunk_count as usize;
        }
        let mut denials = Denials::new(context.batch, requester);
        denials.check(S3Action::GetObject, from, Some(&entry))?;
        let md5 = entry.md5();
        let source_id = entry.id;
        let copy = single_copy(foreign_tree, from, to, entry, next_id)?;
        next_id = next_id.wrapping_add(IDS_PER_FILE);
        denials.check(S3Action::PutObject, to, None)?;
        check_not_reserved(context.batch, requester, to)?;

        work += 1 + denials.steps / DENIAL_STEPS_PER_FILE;
        let new_directories =
            quota::usage(context.batch, tenant)?.directories.saturating_sub(directories_before);
        if work + new_directories as usize > COPY_WORK_MAX {
            return needs_single_copies("the batch is too much work for one commit");
        }
        if request.keeps_existing
            && entry_at(context.batch, tenant, to)?.is_some_and(|old| old.content.hash().is_some())
        {
            progress.skipped += 1;
            continue;
        }
        if md5.is_none() && request.md5_bytes_max.is_some_and(|max| size <= max) {
            return needs_single_copies(&format!("{from:?} must be read for its MD5"));
        }
        context.details.md5 = md5;
        context.labels = (context.version >= labels::SINCE).then_some(NewLabels::OfSource);
        let answer = compose_authorized(context, requester, &copy)?;
        if let Some(tree) = foreign_tree {
            record_read(context, &CrossTenantRead { tree, path: from.clone(), entry: source_id })?;
            record_write(context, tree, token, Record::Write(to, Written::File), &answer)?;
        }
        progress.totals = progress.totals.plus(Totals { files: 1, directories: 0, bytes: size });
    }
    Ok(progress)
}

/// Authorises all paths, and returns the sources with their entries.
fn read_sources(
    context: &Context<'_, '_>,
    requester: &Requester,
    request: &CopyFiles,
) -> OpResult<Vec<(Vec<u8>, EntryRow)>> {
    let tenant = requester.auth.tenant;
    let mut keys = Vec::new();
    for (from, to) in &request.files {
        add_path_keys(from, tenant, &mut keys);
        add_path_keys(to, tenant, &mut keys);
    }
    keys.sort_unstable();
    keys.dedup();
    context.batch.prefetch(keys)?;
    let mut sources = Vec::new();
    for (from, to) in &request.files {
        authorize(context, requester, RequiredAccess::Read(from))?;
        authorize(context, requester, RequiredAccess::Write(to))?;
        let Some(entry) = addressed_entry(context.batch, tenant, from)? else {
            return needs_single_copies(&format!("{from:?} is not a file"));
        };
        sources.push((from.clone().into_bytes(), entry));
    }
    let paths = request.files.iter().map(|(from, _)| from.as_str());
    let lacks_read_records = match foreign_caller_tenant(context, tenant)? {
        Some(_) => context.version < FOREIGN_COPY_SINCE,
        None => audited::may_cover(context.batch, tenant, paths)?,
    };
    if lacks_read_records {
        return needs_single_copies("the files cannot be read together");
    }
    prefetch_contents(context.batch, tenant, &sources)?;
    Ok(sources)
}

/// Returns the command that a gateway would send to copy this file. `tree` is `None` for the caller's own.
fn single_copy(tree: Option<TenantId>, from: &str, to: &str, entry: EntryRow, id: u128) -> OpResult<Compose> {
    let info = entry.into_info(from.to_owned());
    let Some((hash, content)) = info.content_hash.zip(NewContent::of_file(&info)) else {
        return needs_single_copies(&format!("{from:?} is not a file"));
    };
    let source = SourceFile { tree, path: info.path, entry: info.id, hash, modified_ms: info.modified_ms };
    let attributes = Attributes { content_type: info.content_type, user_metadata: info.user_metadata };
    let ids = NewIds { entry: EntryId::from_random(id), directories: id.wrapping_add(1) };
    Ok(Compose {
        file: PutFile { content, ..PutFile::new(to.to_owned(), attributes, ids) },
        sources: vec![source],
    })
}

fn needs_single_copies<T>(cause: &str) -> OpResult<T> {
    refuse(ErrorCode::PreconditionFailed, format!("{cause}; copy the files one by one"))
}
