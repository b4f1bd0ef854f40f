//! Records the creation and the uses of presigned URLs in the audit log (docs/design/sharing.md).

use hay_common::audit::{Action, Chain, Event, Stream};
use hay_common::date::rfc3339;
use hay_common::error::ErrorCode;
use hay_common::ids::EntryId;
use hay_metadata::undo::Address;

use crate::access::audit::{attribute_to, foreign_caller_tenant, new_event, record_bounded};
use crate::command::Context;
use crate::limits::AUDIT_CROSS_TENANT_KEPT_MAX;
use crate::rows::{OpResult, RowsError, entry_at, refuse};
use crate::schema::path::EntryPath;
use crate::schema::public_links;
use crate::schema::values::{Answer, TokenRow};
use crate::tree::directory::missing_parents;
use crate::tree::follow::check_no_link;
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
    // Old logs must replay to the same records, which had no stream or action of their own.
    let (stream, verb) = match method {
        PresignedMethod::Download => (Stream::CrossTenantReads, "download"),
        PresignedMethod::Upload => (Stream::CrossTenantChanges, "upload"),
    };
    let kind = match context.exists(&public_links::link(tenant, *id))? {
        true => format!("public {verb} link"),
        false => format!("presigned {verb} URL"),
    };
    let detail = format!("{kind} {id:016x} until {}{detail_suffix}", rfc3339(*expires_ms));
    let event = Event { entry, detail, ..new_event(action, path.clone()) };
    let (_, event) = attribute_to(context, Some(auth), tenant, event);
    let event = Event { other: foreign_caller_tenant(context, tenant)?, ..event };
    record_bounded(context, Chain { tenant, stream }, event, AUDIT_CROSS_TENANT_KEPT_MAX)
}
