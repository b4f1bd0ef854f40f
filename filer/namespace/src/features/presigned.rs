//! Records the creation and the uses of presigned URLs and narrow tokens in the audit log (docs/design/tenants.md).

use hay_common::audit::{Action, Chain, Event, Stream};
use hay_common::date::rfc3339;
use hay_common::error::ErrorCode;
use hay_common::ids::EntryId;
use hay_metadata::scope::TokenEvent;
use hay_metadata::undo::Address;

use crate::access::audit::{attribute_to, foreign_caller_tenant, new_event, record_bounded};
use crate::access::scope::link_message;
use crate::command::Context;
use crate::limits::AUDIT_CROSS_TENANT_KEPT_MAX;
use crate::rows::{OpResult, RowsError, entry_at, refuse};
use crate::schema::path::EntryPath;
use crate::schema::public_links;
use crate::schema::values::{Answer, TokenRow};
use crate::tree::directory::missing_parents;
use crate::tree::follow::{check_no_link, find_link};
use crate::tree::saved::addressed_entry;

pub use crate::access::buckets::OMISSIONS_SINCE;
pub use hay_metadata::presigned::{PresignedEvent, PresignedMethod};

/// First state-machine version that audits presigned URLs.
pub const SINCE: u8 = 9;

/// Appends the event to the log of the tree that has the path. The caller is already authorised.
///
/// # Errors
/// `is_link` if the path contains a link, which could lead the URL to files that its creator never named;
/// `not_found` for the download of a missing entry; `is_directory` or `not_directory` for an upload that
/// could not succeed.
pub(crate) fn record(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PresignedEvent,
) -> OpResult<Answer> {
    let PresignedEvent { path, method, is_use, .. } = request;
    let tenant = auth.tenant;
    let parsed = match method {
        PresignedMethod::Download => EntryPath::stored(Address::parse(path).original.as_str())?,
        PresignedMethod::Upload => EntryPath::parse(path)?,
    };
    check_no_link(context.batch, tenant, parsed)?;
    let entry = addressed_entry(context.batch, tenant, path)?.map(|row| row.id);
    let used = match method {
        PresignedMethod::Download if entry.is_none() && !path.is_empty() => {
            return refuse(ErrorCode::NotFound, format!("{path:?} not found"));
        }
        PresignedMethod::Download => Action::Read,
        PresignedMethod::Upload => {
            if parsed.is_directory() || entry_at(context.batch, tenant, &format!("{path}/"))?.is_some() {
                let text = format!(
                    "{path:?} is a directory; an upload URL needs the path of a file. To receive many files, \
                     create a public link"
                );
                return refuse(ErrorCode::IsDirectory, text);
            }
            missing_parents(context.batch, tenant, parsed)?;
            Action::Write
        }
    };
    audit(context, auth, request, if *is_use { used } else { Action::CreateShare }, entry, "")?;
    Ok(Answer::Done)
}

/// Like [`record`], for a narrow token. Its path need not exist.
///
/// # Errors
/// For a new token, `is_link` if the path contains a link, and `is_directory` if it names a directory without a
/// slash. A name that a visitor has chosen must not widen a file's token to a directory.
pub(crate) fn record_token(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    event: &TokenEvent,
) -> OpResult<()> {
    let TokenEvent { grant, access, file_bytes_max } = event;
    let (tenant, path) = (auth.tenant, EntryPath::stored(&grant.path)?);
    let entry = entry_at(context.batch, tenant, &grant.path)?.map(|row| row.id);
    if !grant.is_use {
        if let Some((link, _)) = find_link(context.batch, tenant, path)? {
            return refuse(ErrorCode::IsLink, link_message(&link));
        }
        if entry.is_none() && entry_at(context.batch, tenant, &format!("{}/", grant.path))?.is_some() {
            let text =
                format!("{:?} is a directory; for a token that covers all of it, add a slash", grant.path);
            return refuse(ErrorCode::IsDirectory, text);
        }
    }
    let action = match grant.method {
        _ if !grant.is_use => Action::CreateShare,
        PresignedMethod::Download => Action::Read,
        PresignedMethod::Upload => Action::Write,
    };
    let (id, until) = (grant.id, rfc3339(grant.expires_ms));
    let limit =
        if access.may_write() { format!(", at most {file_bytes_max} bytes a file") } else { String::new() };
    // Readers of the log recognise a grant's records by the first word.
    let detail = format!("presigned narrow token {id:016x} until {until}: {}{limit}", access.name());
    Ok(append(context, auth, grant.method, Event { entry, detail, ..new_event(action, grant.path.clone()) })?)
}

/// Whether the URL accepts uploads into a directory. Each use of it names one file.
pub fn is_folder_upload(url: &PresignedEvent) -> bool {
    url.method == PresignedMethod::Upload && (url.path.is_empty() || url.path.ends_with('/'))
}

/// Like [`record`], for the creation of a public link that accepts uploads into a directory.
pub(super) fn record_folder_upload(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    url: &PresignedEvent,
) -> OpResult<Answer> {
    check_no_link(context.batch, auth.tenant, EntryPath::directory(&url.path)?)?;
    let entry = entry_at(context.batch, auth.tenant, &url.path)?.map(|row| row.id);
    audit(context, auth, url, Action::CreateShare, entry, "")?;
    Ok(Answer::Done)
}

/// Writes a record about a URL, or about its public link if that is stored.
pub(super) fn audit(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    url: &PresignedEvent,
    action: Action,
    entry: Option<EntryId>,
    detail_suffix: &str,
) -> Result<(), RowsError> {
    let PresignedEvent { id, path, method, expires_ms, .. } = url;
    let tenant = auth.tenant;
    let verb = match method {
        PresignedMethod::Download => "download",
        PresignedMethod::Upload => "upload",
    };
    let kind = match context.exists(&public_links::link(tenant, *id))? {
        true => format!("public {verb} link"),
        false => format!("presigned {verb} URL"),
    };
    let detail = format!("{kind} {id:016x} until {}{detail_suffix}", rfc3339(*expires_ms));
    append(context, auth, *method, Event { entry, detail, ..new_event(action, path.clone()) })
}

fn append(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    method: PresignedMethod,
    event: Event,
) -> Result<(), RowsError> {
    let tenant = auth.tenant;
    // Old logs must replay to the same records, which had no stream or action of their own.
    let stream = match method {
        PresignedMethod::Download => Stream::CrossTenantReads,
        PresignedMethod::Upload => Stream::CrossTenantChanges,
    };
    let (_, event) = attribute_to(context, Some(auth), tenant, event);
    let event = Event { other: foreign_caller_tenant(context, tenant)?, ..event };
    record_bounded(context, Chain { tenant, stream }, event, AUDIT_CROSS_TENANT_KEPT_MAX)
}
