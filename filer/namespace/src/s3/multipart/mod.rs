//! Multipart uploads (docs/design/gateway.md).
//!
//! A part holds references to its content, as an entry does. Completion gives the object references of its
//! own, so releasing or replacing a part can never affect an object. Closing an upload takes its bytes off
//! the quota at once and leaves its parts to [`crate::s3::multipart::cleanup`].

mod cleanup;
mod complete;
mod parts;
mod rechunk;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{
    Acl, BATCH_CHUNKS_MAX, ConditionKey, CreateUpload, MultipartRead, MultipartReply, MultipartWrite,
    NewObject, ObjectEncryption, OpenUpload, PartPage, PartSource, S3Action, S3Code, UploadRef,
    WriteCondition, Written, storage_class,
};

use super::{AGREEMENT_SINCE, objects};
use crate::access::buckets::{Bucket, Route};
use crate::command::Context;
use crate::contents::open_uploads;
use crate::limits::{
    MULTIPART_CONDITION_BYTES_MAX, MULTIPART_IDLE_MAX, MULTIPART_PAGE_MAX, MULTIPART_UPLOADS_MAX,
};
use crate::rows::log_state::is_agreement_active;
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::keys::Key;
use crate::schema::s3::multipart::{self as schema, MultipartCountRow, MultipartResultRow, MultipartRow};
use crate::schema::s3::objects::ObjectAttributes;
use crate::schema::tenants::UploadUsage;
use crate::schema::values::EmptyValue;

pub(crate) use cleanup::{abort_upload, clear, expire, on_manifest_removed};
pub(crate) use parts::{parts_of, put_part};

/// Applies a command.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    write: &MultipartWrite,
) -> OpResult<Written> {
    if context.version < AGREEMENT_SINCE && !write.is_known_to_all_versions() {
        return refuse(
            ErrorCode::Overloaded,
            "this operation is unavailable until all filers have been upgraded",
        );
    }
    match write {
        MultipartWrite::Create(request) => create(context, bucket, request),
        MultipartWrite::Assemble(manifest, batch) => complete::assemble(context, bucket, *manifest, batch),
        MultipartWrite::Complete(request) => complete::complete(context, bucket, request, None),
        MultipartWrite::AddRechunked(upload, add) => rechunk::add(context, bucket, upload, add),
        MultipartWrite::CompleteRechunked(request, content) => {
            complete::complete(context, bucket, request, Some(*content))
        }
        MultipartWrite::InheritShare(upload, source) => inherit_share(context, bucket, upload, source),
        MultipartWrite::Abort(upload) => {
            let open = Upload::open(context.batch, bucket, upload, S3Action::AbortMultipartUpload)?;
            cleanup::close(context, &open.key, &open.row)?;
            Ok(Written::default())
        }
    }
}

/// Answers a query.
pub(crate) fn query(rows: &dyn Rows, bucket: &Bucket, request: &MultipartRead) -> OpResult<MultipartReply> {
    match request {
        MultipartRead::ListParts { upload, after, limit } => {
            let Upload { row, .. } = Upload::open(rows, bucket, upload, S3Action::ListMultipartUploadParts)?;
            let limit = MULTIPART_PAGE_MAX.min(*limit as usize);
            let (parts, is_truncated) = parts::page(rows, bucket.tenant, upload.id, *after, limit)?;
            let (checksum, owner) = (row.checksum, bucket.owner_name(rows)?);
            let initiator = bucket.visible_initiator(row.initiator);
            let page = PartPage { parts, is_truncated, checksum, owner, initiator };
            Ok(match storage_class(&row.settings.headers) {
                Some(class) => MultipartReply::PageInClass(page, class.to_owned()),
                None => MultipartReply::Page(page),
            })
        }
        MultipartRead::Prepare { upload, parts } => {
            let result_key = schema::result_of(&bucket.upload_key(upload));
            if let Some(row) = read::<MultipartResultRow>(rows, &result_key)? {
                let bucket = with_conditions(bucket, &row.conditions);
                // The object at the key is the upload's own by now, so its tags must not deny the retry.
                let untagged = ObjectAttributes::default();
                bucket.authorize(rows, S3Action::PutObject, Some(&upload.key), Some(&untagged))?;
                return Ok(MultipartReply::Completed(row.result));
            }
            let row = upload_for(rows, bucket, upload)?;
            let parts = parts::select(rows, bucket.tenant, upload.id, parts, row.revision)?;
            Ok(MultipartReply::Open(OpenUpload {
                revision: row.revision,
                checksum: row.checksum,
                encryption: row.settings.encryption,
                parts: parts.into_iter().map(|(number, row)| parts::describe(number, row)).collect(),
            }))
        }
        MultipartRead::Chunks(batch) => {
            upload_for(rows, bucket, &batch.upload)?;
            let parts = parts::select(rows, bucket.tenant, batch.upload.id, &batch.parts, batch.revision)?;
            Ok(MultipartReply::Chunks(parts::chunks(
                rows,
                bucket.tenant,
                &parts,
                batch.skip,
                BATCH_CHUNKS_MAX,
            )?))
        }
        MultipartRead::Plan { upload, condition } => {
            rechunk::plan(rows, bucket, upload, condition).map(MultipartReply::Plan)
        }
        MultipartRead::Locate(batch) => rechunk::locate(rows, bucket, batch).map(MultipartReply::Located),
    }
}

/// Returns an open upload, if the caller may write its object.
pub(crate) fn upload_for(rows: &dyn Rows, bucket: &Bucket, upload: &UploadRef) -> OpResult<MultipartRow> {
    Ok(Upload::open(rows, bucket, upload, S3Action::PutObject)?.row)
}

impl Bucket {
    /// The directory under which uploads are stored. Through a link it is the owner's bucket, so that the owner
    /// can list, abort and expire them.
    pub(super) fn uploads_id(&self) -> EntryId {
        if self.route == Route::Mount { self.id } else { self.settings_id }
    }

    pub(super) fn upload_key(&self, upload: &UploadRef) -> Key {
        let upload =
            UploadRef { key: self.stored_key(&self.settings_key(&upload.key)).into_owned(), id: upload.id };
        schema::upload(self.tenant, self.uploads_id(), &upload)
    }

    /// Whether the caller may add to, complete or abort an upload. A link gives no right to delete, so it reaches
    /// only the caller's own uploads. A tenant's own key also reaches those of its users.
    fn may_change_upload(&self, rows: &dyn Rows, upload: &MultipartRow) -> Result<bool, RowsError> {
        if !matches!(self.route, Route::Link { .. }) || !is_agreement_active(rows)? {
            return Ok(true);
        }
        let rest = upload.initiator.strip_prefix(&self.caller_id(rows)?);
        Ok(rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    }

    /// An upload's initiator as the caller may see it. Callers from outside do not learn the names of users.
    pub(super) fn visible_initiator(&self, mut initiator: String) -> String {
        if let Some(end) = initiator.find('/').filter(|_| self.is_foreign()) {
            initiator.truncate(end);
        }
        initiator
    }
}

/// An open upload.
struct Upload {
    key: Key,
    row: MultipartRow,
}

impl Upload {
    /// Authorises `action` first, so that a caller without access does not learn whether the upload exists.
    fn open(rows: &dyn Rows, bucket: &Bucket, upload: &UploadRef, action: S3Action) -> OpResult<Self> {
        bucket.path(&upload.key)?;
        let key = bucket.upload_key(upload);
        let row: Option<MultipartRow> = read(rows, &key)?;
        let conditions = row.as_ref().map(|row| row.conditions.as_slice()).unwrap_or_default();
        with_conditions(bucket, conditions).authorize(rows, action, Some(&upload.key), None)?;
        match row {
            Some(row)
                if action != S3Action::ListMultipartUploadParts
                    && !bucket.may_change_upload(rows, &row)? =>
            {
                S3Code::AccessDenied.fail(format_args!(
                    "upload {} was started by another caller; through a link, use only your own uploads",
                    upload.id
                ))
            }
            Some(row) => Ok(Self { key, row }),
            None => S3Code::NoSuchUpload.fail(format_args!(
                "upload {} of key {:?} was completed or aborted, has expired, or never existed",
                upload.id, upload.key
            )),
        }
    }

    /// Stores the row with a new expiry.
    fn renew(mut self, context: &mut Context<'_, '_>) {
        self.row.expires_ms = context.expiry_after(MULTIPART_IDLE_MAX);
        context.batch.put(schema::expiry(self.row.expires_ms, &self.key), &EmptyValue);
        context.batch.put(self.key, &self.row);
    }
}

/// Whether a condition key describes the new object instead of one request.
fn describes_object(key: &ConditionKey) -> bool {
    use ConditionKey as Key;
    matches!(
        key,
        Key::CannedAcl
            | Key::GrantRead
            | Key::GrantWrite
            | Key::GrantReadAcp
            | Key::GrantWriteAcp
            | Key::GrantFullControl
            | Key::ServerSideEncryption
            | Key::CustomerAlgorithm
            | Key::StorageClass
            | Key::RequestObjectTag(_)
    )
}

/// Returns the bucket as if the request had the headers that started the upload. Otherwise a policy that
/// requires encryption or an ACL would refuse every part.
fn with_conditions(bucket: &Bucket, conditions: &[(ConditionKey, String)]) -> Bucket {
    let of_request = bucket.values.iter().filter(|(key, _)| !describes_object(key));
    bucket.with_values(of_request.chain(conditions).cloned().collect())
}

fn create(context: &mut Context<'_, '_>, bucket: &Bucket, request: &CreateUpload) -> OpResult<Written> {
    let mut object = NewObject {
        key: request.upload.key.clone(),
        settings: request.settings.clone(),
        condition: WriteCondition::default(),
        entry_id: bucket.id,
        directory_seed: 0,
    };
    let may_replace = objects::check_new_object(context.batch, bucket, &object)?.replaced().is_some();
    if bucket.drops_acl(context.batch, &object.settings.acl, &object.key)? {
        object.settings.acl = Acl::default();
    }
    if object.key.ends_with('/') {
        let text = "a key that ends in a slash is a folder marker and cannot have data; use another key";
        return S3Code::InvalidArgument.fail(text);
    }
    let key = bucket.upload_key(&request.upload);
    if context.exists(&key)? || context.exists(&schema::result_of(&key))? {
        return S3Code::InvalidArgument.fail(format_args!("id {} has already been used", request.upload.id));
    }
    let conditions: Vec<_> = bucket.values.iter().filter(|(key, _)| describes_object(key)).cloned().collect();
    if postcard::to_vec(&conditions).unwrap_or_default().len() > MULTIPART_CONDITION_BYTES_MAX {
        return S3Code::RequestHeaderSectionTooLarge.fail(format_args!(
            "the grant and tagging headers of an upload are limited to {MULTIPART_CONDITION_BYTES_MAX} bytes"
        ));
    }
    if change_count(context, bucket.tenant, 1)? > MULTIPART_UPLOADS_MAX {
        return S3Code::QuotaExceeded.fail(format_args!(
            "limit of {MULTIPART_UPLOADS_MAX} open multipart uploads per tenant reached; complete or abort some"
        ));
    }
    if object.settings.encryption == ObjectEncryption::None && bucket.settings.is_encrypted {
        object.settings.encryption = ObjectEncryption::Server;
    }
    let mut row = MultipartRow {
        initiator: bucket.caller_id(context.batch)?,
        created_ms: context.wall_ms,
        checksum: request.checksum,
        settings: object.settings,
        conditions,
        expires_ms: 0,
        bytes: 0,
        revision: 0,
        source_share: None,
        counted: UploadUsage::default(),
    };
    row.counted = open_uploads::open(context, bucket.tenant, &key, &row, may_replace)?;
    let written = written(context, &row);
    Upload { key, row }.renew(context);
    Ok(written)
}

/// Precedes the copy of a part, so no completion can include the part without the share.
fn inherit_share(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    upload: &UploadRef,
    source: &PartSource,
) -> OpResult<Written> {
    let Upload { key, row } = Upload::open(context.batch, bucket, upload, S3Action::PutObject)?;
    let from = bucket.open_source(context, &source.bucket, source.owner.as_deref(), source.object.version)?;
    if from.tenant != bucket.tenant {
        return S3Code::AccessDenied
            .fail("the source was imported from a revocable share; copy it only within its tenant");
    }
    let entry =
        objects::unchanged_source(context.batch, &from, &source.object, source.hash, source.modified_ms)?;
    match (row.source_share, entry.source_share()) {
        (Some(earlier), Some(share)) if earlier != share => {
            return S3Code::AccessDenied.fail(
                "the parts' sources were imported from different revocable shares; use files from only one share",
            );
        }
        (None, source_share @ Some(_)) => context.batch.put(key, &MultipartRow { source_share, ..row }),
        _ => {}
    }
    Ok(Written::default())
}

/// The result of a command that leaves the upload open.
fn written(context: &Context<'_, '_>, row: &MultipartRow) -> Written {
    let is_encrypted = row.settings.encryption == ObjectEncryption::Server;
    Written { modified_ms: context.wall_ms, is_encrypted, ..Written::default() }
}

/// Changes the number of a tenant's open uploads, and returns the new number.
fn change_count(context: &mut Context<'_, '_>, tenant: TenantId, change: i32) -> Result<u32, RowsError> {
    let key = schema::upload_count(tenant);
    let count = context.read::<MultipartCountRow>(&key)?.map_or(0, |row| row.0).saturating_add_signed(change);
    match count {
        0 => context.batch.remove(key),
        _ => context.batch.put(key, &MultipartCountRow(count)),
    }
    Ok(count)
}
