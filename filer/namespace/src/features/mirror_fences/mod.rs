//! Sets, claims and shows the fences of mirrors' targets. [`crate::tree::mirror_fences`] enforces them.

pub(crate) mod upgrade;

use hay_common::audit::{Action, Event};
use hay_common::error::{ErrorCode, Failure};
use hay_common::filter::Filter;
use hay_metadata::mirror_fences::{ChangeFence, FenceOp, FenceRole, FenceSettings, MirrorFence, MirrorRun};

use crate::access::audit::{
    attribute_to, foreign_caller_tenant, in_permissions_stream, new_event, record_bounded,
};
use crate::access::permissions::{Requester, RequiredAccess, authorize_for};
use crate::command::{Caller, Context};
use crate::contents::policy::check_directory;
use crate::limits::{
    AUDIT_PERMISSIONS_KEPT_MAX, MIRROR_FENCE_PATTERNS_MAX, MIRROR_FENCE_TEXT_BYTES_MAX, MIRROR_FENCES_MAX,
};
use crate::rows::{OpResult, Rows, RowsError, refuse, unless_refused};
use crate::schema::mirror_fences::{FencedDirectory, MirrorFencesRow};
use crate::schema::path::EntryPath;
use crate::schema::principals::principal_name;
use crate::schema::values::{Answer, PrincipalNameRow};
use crate::tree::mirror_fences::{filter_of, load, store};

pub use crate::schema::mirror_fences::SINCE;

/// Returns the fence of exactly this directory.
///
/// # Errors
/// `invalid_path`, and the errors of an access check.
pub fn fence_of(rows: &dyn Rows, caller: Caller, directory: &str) -> OpResult<Option<MirrorFence>> {
    EntryPath::directory(directory)?;
    let auth = authorize_for(rows, caller, RequiredAccess::Read(directory))?;
    Ok(load(rows, auth.tenant)?.find(directory).cloned())
}

/// The caller is already known to be an owner, or for a claim an editor.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    request: &ChangeFence,
) -> OpResult<Answer> {
    let path = EntryPath::directory(&request.path)?.as_str();
    let mut fences = load(context.batch, requester.auth.tenant)?;
    // This also answers a retry, and leaves a running mirror its claim.
    if let FenceOp::Set { settings, .. } = &request.op
        && settings.as_ref() == fences.find(path).map(|old| &old.settings)
    {
        return Ok(Answer::Done);
    }
    let revision = fences.find(path).map_or(0, |fence| fence.revision);
    let expected = match request.op {
        FenceOp::Set { if_revision, .. } => if_revision,
        FenceOp::Claim { revision, .. } => Some(revision),
    };
    if expected.is_some_and(|expected| expected != revision) {
        let text = format!("the fence of /{path} has changed in the meantime; check it, and try again");
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    match &request.op {
        FenceOp::Set { settings: Some(settings), .. } => {
            check_settings(&fences, path, settings)?;
            if revision == 0 {
                check_directory(context, &requester.auth, requester.auth.tenant, path)?;
            }
            let home = requester.restricted_home.unwrap_or(requester.auth.tenant);
            fences.insert(path, home, settings.clone());
            audit(context, requester, path, describe(settings))?;
        }
        FenceOp::Set { settings: None, .. } => {
            fences.remove(path);
            audit(context, requester, path, "fence released".to_owned())?;
        }
        FenceOp::Claim { source, run, .. } => {
            let directory = fences.directories.iter_mut().find(|directory| directory.path == path);
            let Some(directory) = directory.filter(|found| found.fence.settings.role.admits_mirror()) else {
                let text =
                    format!("/{path} has no fence that admits a mirror; an owner must protect it first");
                return refuse(ErrorCode::PreconditionFailed, text);
            };
            claim(context, requester, directory, source, *run)?;
        }
    }
    store(context, requester.auth.tenant, &fences)?;
    Ok(Answer::Done)
}

fn check_settings(fences: &MirrorFencesRow, path: &str, settings: &FenceSettings) -> OpResult<()> {
    check_size(settings)?;
    let filter = valid_filter(settings)?;
    let others = || fences.directories.iter().filter(|other| other.path != path);
    if fences.find(path).is_none() && others().count() >= MIRROR_FENCES_MAX {
        let text = format!("a tree can have at most {MIRROR_FENCES_MAX} fences; release one first");
        return refuse(ErrorCode::TooLarge, text);
    }
    let all_settings = others().map(|other| &other.fence.settings).chain([settings]);
    if all_settings.map(|one| one.include.len() + one.exclude.len()).sum::<usize>()
        > MIRROR_FENCE_PATTERNS_MAX
    {
        let text = format!(
            "the fences of a tree can have {MIRROR_FENCE_PATTERNS_MAX} patterns together; use fewer patterns"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    // Nothing may prevent a promotion, or the demotion of a source that lies in another mirror's target.
    if !settings.role.admits_mirror() && settings.role != FenceRole::Protecting {
        return Ok(());
    }
    for other in others().filter(|other| other.fence.settings.role != FenceRole::Demoted) {
        let is_apart = match (other.path.strip_prefix(path), path.strip_prefix(&other.path)) {
            (Some(below), _) => filter.excludes(below.trim_end_matches('/'), true),
            (_, Some(below)) => {
                valid_filter(&other.fence.settings)?.excludes(below.trim_end_matches('/'), true)
            }
            (None, None) => true,
        };
        if !is_apart {
            let text = format!(
                "/{path} overlaps /{}, which is the target of another mirror; exclude the inner directory from \
                 the outer mirror, or release the other fence",
                other.path
            );
            return refuse(ErrorCode::PreconditionFailed, text);
        }
    }
    Ok(())
}

fn valid_filter(settings: &FenceSettings) -> Result<Filter, Failure> {
    filter_of(settings).map_err(|cause| Failure::new(ErrorCode::InvalidArgument, cause))
}

fn check_size(settings: &FenceSettings) -> OpResult<()> {
    let FenceSettings { id, user, source, include, exclude, .. } = settings;
    let texts = [id].into_iter().chain(user).chain(source).chain(include).chain(exclude);
    if texts.map(String::len).sum::<usize>() > MIRROR_FENCE_TEXT_BYTES_MAX {
        let text = format!(
            "a fence's id, user, source and patterns can have {MIRROR_FENCE_TEXT_BYTES_MAX} bytes together; use \
             fewer patterns"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    Ok(())
}

/// A later run displaces the earlier one, which may have crashed.
fn claim(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    directory: &mut FencedDirectory,
    source: &str,
    run: u64,
) -> OpResult<()> {
    let is_permitted = may_claim(context, requester, directory)?;
    let FencedDirectory { path, fence, .. } = directory;
    if !is_permitted {
        let text = format!("the fence of /{path} does not name this key's user; protect it for that user");
        return refuse(ErrorCode::Forbidden, text);
    }
    match &fence.settings.source {
        Some(stored) if stored == source => {}
        Some(stored) => {
            let text = format!(
                "/{path} is the target of the mirror from {stored:?}; choose another target, or protect it for \
                 this source"
            );
            return refuse(ErrorCode::PreconditionFailed, text);
        }
        None => {
            fence.settings.source = Some(source.to_owned());
            check_size(&fence.settings)?;
            audit(context, requester, path, describe(&fence.settings))?;
        }
    }
    fence.holder = Some(MirrorRun { principal: requester.auth.principal, number: run });
    Ok(())
}

fn may_claim(
    context: &Context<'_, '_>,
    requester: &Requester,
    directory: &FencedDirectory,
) -> OpResult<bool> {
    if let Some(user) = &directory.fence.settings.user {
        let is_group = false;
        let named = context.read::<PrincipalNameRow>(&principal_name(directory.home, is_group, user))?;
        if named.is_some_and(|row| row.principal == requester.auth.principal) {
            return Ok(true);
        }
    }
    let ownership = RequiredAccess::Share(&directory.path);
    Ok(unless_refused(requester.authorize(context.batch, ownership, context.timestamp_ms()))?.is_some())
}

fn describe(settings: &FenceSettings) -> String {
    let mut parts = vec![format!("fence {}", settings.role.name())];
    parts.extend(settings.user.iter().map(|user| format!("user {user}")));
    parts.extend(settings.source.iter().map(|source| format!("source {source}")));
    parts.extend(settings.include.iter().map(|pattern| format!("include {pattern}")));
    parts.extend(settings.exclude.iter().map(|pattern| format!("exclude {pattern}")));
    parts.join(", ")
}

fn audit(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    path: &str,
    detail: String,
) -> Result<(), RowsError> {
    let tree = requester.auth.tenant;
    let event = new_event(Action::ConfigureBucket, path.to_owned());
    let (chain, event) = attribute_to(context, Some(&requester.auth), tree, event);
    let event = Event { detail, other: foreign_caller_tenant(context, tree)?, ..event };
    record_bounded(context, in_permissions_stream(chain), event, AUDIT_PERMISSIONS_KEPT_MAX)
}
