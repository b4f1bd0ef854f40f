//! The steps by which the data of an object or part is stored before its final command.
//!
//! Each step is authorised for the key that will be written. A caller that only a bucket policy or ACL admits
//! can therefore finish a large upload, and gains no rights in the native API.
//!
//! S3 has its own filer calls for these steps, because the native ones name no path, and would have to admit everyone
//! whom any policy might allow.

use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_common::limits::RPC_BATCH_ITEMS_MAX;
use hay_metadata::files::{AddReferences, Discard};
use hay_metadata::lookup::{IncomingBytes, OwnedContents};
use hay_metadata::s3::{
    NewObject, ObjectData, ObjectEncryption, PutObject, RequestContext, S3Action, S3Code, S3Command, S3Write,
    UploadRef, Versioning, WriteCheck, WriteCondition, WriteTarget, Written,
};

use super::data::required_mode;
use super::{multipart, objects};
use crate::access::buckets::Bucket;
use crate::command::{Context, TokenHash};
use crate::contents::encryption::{self, query as encryption_query};
use crate::contents::loans::{self, Borrower};
use crate::contents::{chunking, cross_tenant, directory_quota, manifest, quota, references, reuse};
use crate::features::refused;
use crate::rows::{OpResult, Refusal, Rows, TreeView, entry_at, read, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::s3::multipart::{MultipartRow, PartRow, part};
use crate::schema::values::{ManifestRow, UsageRow};
use crate::tree::mirror_fences;

/// A [`WriteTarget`] that the caller may write.
struct Transfer {
    path: String,
    /// Set for a part.
    upload: Option<MultipartRow>,
    /// The weakest encryption that the data may have.
    required: Encryption,
}

impl Transfer {
    fn authorize(rows: &dyn Rows, bucket: &Bucket, target: &WriteTarget) -> OpResult<Self> {
        let upload = match target.upload {
            Some(id) => {
                Some(multipart::upload_for(rows, bucket, &UploadRef { key: target.key.clone(), id })?)
            }
            None => {
                bucket.authorize(rows, S3Action::PutObject, Some(&target.key), None)?;
                None
            }
        };
        let path = bucket.path(&target.key)?;
        let wants_encryption = match &upload {
            Some(upload) => upload.settings.encryption == ObjectEncryption::Server,
            None => target.wants_encryption,
        };
        Ok(Self { required: required_mode(rows, bucket, &path, wants_encryption)?, path, upload })
    }

    /// A part of this size may borrow quota, unlike a whole object.
    fn borrower(&self, bytes: u64) -> Option<Borrower<'_>> {
        self.upload.is_some().then_some(Borrower { path: &self.path, bytes, is_new: false })
    }

    /// The early check of `size` bytes. A part may replace the one with its number.
    fn check_directory_quota(
        &self,
        rows: &dyn Rows,
        bucket: &Bucket,
        target: &WriteTarget,
        size: u64,
    ) -> OpResult<()> {
        let Some(upload) = target.upload else {
            return directory_quota::admit_put(rows, bucket.tenant, &self.path, Some(size));
        };
        let admit = |growth| {
            directory_quota::admit_growth(rows, bucket.tenant, &self.path, growth, self.borrower(growth))
        };
        if unless_refused(admit(size))?.is_some() {
            return Ok(());
        }
        let number = bucket.values.iter().find(|(key, _)| *key == RequestContext::part_number());
        let replaced = match number.and_then(|(_, number)| number.parse().ok()) {
            Some(number) => read::<PartRow>(rows, &part(bucket.tenant, upload, number))?,
            None => None,
        };
        admit(size.saturating_sub(replaced.map_or(0, |row| row.content.size())))
    }

    /// Whether the data must be encrypted with a secret that the tenant does not have yet.
    fn needs_secret(&self, rows: &dyn Rows, bucket: &Bucket) -> OpResult<bool> {
        Ok(self.required == Encryption::Tenant && !encryption::has_own_secret(rows, bucket.tenant)?)
    }
}

/// Checks a write of `size` bytes before they are received. The filer fills in the staging limit.
pub(super) fn check_write(
    rows: &dyn Rows,
    bucket: &Bucket,
    target: &WriteTarget,
    object: Option<&NewObject>,
    size: Option<u64>,
) -> OpResult<WriteCheck> {
    let checked = object.map(|object| objects::check_new_object(rows, bucket, object)).transpose()?;
    let transfer = Transfer::authorize(rows, bucket, target)?;
    mirror_fences::admit(rows, bucket.tenant, &transfer.path, None)?;
    let chunking = chunking::policy_for(rows, bucket.tenant, &transfer.path, size)?;
    transfer.check_directory_quota(rows, bucket, target, size.unwrap_or_default())?;
    let usage_after = match checked {
        Some(checked) => checked.admit(rows, bucket.tenant, (size, chunking))?,
        None => usage_with(rows, bucket, &transfer, 0, size.unwrap_or_default())?,
    };
    if size != Some(0) {
        check_refused_limit(rows, bucket, usage_after)?;
    }
    let needs_secret = transfer.needs_secret(rows, bucket)?;
    let mode = if needs_secret { Encryption::None } else { transfer.required };
    Ok(WriteCheck {
        required_encryption: encryption::upload_encryption(rows, bucket.tenant, mode, None)?,
        needs_secret,
        chunking,
        stage_bytes_max: 0,
        upload_encryption: transfer.upload.as_ref().map(|row| row.settings.encryption).unwrap_or_default(),
        upload_checksum: transfer.upload.and_then(|row| row.checksum),
    })
}

/// Returns the tenant's usage after `added` bytes replace `freed` ones, if the quota allows that.
fn usage_with(
    rows: &dyn Rows,
    bucket: &Bucket,
    transfer: &Transfer,
    freed: u64,
    added: u64,
) -> OpResult<UsageRow> {
    let usage_before = quota::usage(rows, bucket.tenant)?;
    let usage_after = quota::with_upload(usage_before, freed, added);
    quota::check_hard_limits(rows, bucket.tenant, &usage_before, &usage_after, transfer.borrower(added))?;
    Ok(usage_after)
}

/// An anonymous caller has no tenant, so its refused bytes count against the bucket's.
fn check_refused_limit(rows: &dyn Rows, bucket: &Bucket, usage_after: UsageRow) -> OpResult<()> {
    let mut requester = bucket.requester();
    requester.restricted_home = requester.restricted_home.filter(|_| !bucket.is_anonymous());
    refused::check_refused_limit(rows, &requester, usage_after)
}

/// Returns which chunks need not be stored, and how to encrypt the others. A restricted caller must store all
/// of them, so that it cannot learn what the tenant has.
pub(super) fn find_owned(
    rows: &dyn Rows,
    bucket: &Bucket,
    target: &WriteTarget,
    hashes: &[ContentHash],
    incoming: IncomingBytes,
    across_tenants: bool,
) -> OpResult<OwnedContents> {
    if hashes.len() > RPC_BATCH_ITEMS_MAX {
        let text = format!("batch of {} hashes exceeds the limit of {RPC_BATCH_ITEMS_MAX}", hashes.len());
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let (tenant, transfer) = (bucket.tenant, Transfer::authorize(rows, bucket, target)?);
    if transfer.needs_secret(rows, bucket)? {
        return encryption::policy_changed();
    }
    transfer.check_directory_quota(rows, bucket, target, incoming.bytes)?;
    let may_free = incoming.replaces
        && transfer.upload.is_none()
        && bucket.settings.versioning != Versioning::Enabled
        && quota::usage(rows, tenant)?.quota.hard_bytes.is_some();
    let replaced = if may_free { entry_at(rows, tenant, &transfer.path)? } else { None };
    let freed = replaced.map_or(0, |entry| entry.content.size());
    check_refused_limit(rows, bucket, usage_with(rows, bucket, &transfer, freed, incoming.bytes)?)?;
    let exists = |hash: &ContentHash| -> OpResult<_> {
        let exists = !bucket.is_restricted()
            && !bucket.is_narrowed()
            && (references::live_reference(rows, tenant, hash)?.is_some()
                || (across_tenants && cross_tenant::find_shareable_copy(rows, hash)?.is_some()));
        Ok((*hash, exists))
    };
    let found = hashes.iter().map(exists).collect::<OpResult<_>>()?;
    let (owned, required_encryption) =
        encryption_query::filter_by_mode(rows, tenant, transfer.required, found)?;
    let relied_on = hashes.iter().zip(&owned).filter(|(_, is_owned)| **is_owned).map(|(hash, _)| *hash);
    let (copies, required_secrets) = reuse::copies_and_secrets_of(rows, tenant, relied_on)?;
    Ok(OwnedContents { owned, required_encryption, required_secrets, copies })
}

/// Adds chunks to an unpublished manifest. One that is not encrypted as required ends the transfer early.
pub(super) fn add_chunks(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    target: &WriteTarget,
    request: &AddReferences,
) -> OpResult<Written> {
    let Transfer { path, required, .. } = Transfer::authorize(context.batch, bucket, target)?;
    if let Some(id) = target.upload {
        let upload = bucket.upload_key(&UploadRef { key: target.key.clone(), id });
        loans::take(context, bucket.tenant, &upload, &path, Some(request.manifest))?;
    }
    manifest::add(context, bucket.tenant, request, None)?;
    let row: Option<ManifestRow> = context.read(&keys::manifest(bucket.tenant, request.manifest))?;
    if row.is_some_and(|row| row.min_encryption < required) {
        return encryption::policy_changed();
    }
    Ok(Written::default())
}

/// Queues the data of a failed write for garbage collection. The write's upload may have ended.
pub(super) fn discard(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    target: &WriteTarget,
    request: &Discard,
) -> OpResult<Written> {
    match Transfer::authorize(context.batch, bucket, target) {
        Err(Refusal::Failure(failure)) if S3Code::of(&failure).0 == S3Code::NoSuchUpload => {
            bucket.authorize(context.batch, S3Action::PutObject, Some(&target.key), None)?;
        }
        result => drop(result?),
    }
    let bytes = refused::queue_discarded(context, &bucket.auth(), request)?;
    match bucket.is_anonymous() {
        true => refused::count_against(context, bucket.tenant, bytes)?,
        false => refused::count_refused(context, &bucket.token(), bytes)?,
    }
    Ok(Written::default())
}

/// Gives the tenant the secret for SSE-S3, unless it has one. An empty key stands for the request that makes
/// SSE-S3 the bucket's default.
pub(super) fn create_secret(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    target: &WriteTarget,
    secret: &WrappedKey,
) -> OpResult<Written> {
    if target.key.is_empty() {
        bucket.authorize(context.batch, S3Action::PutEncryptionConfiguration, None, None)?;
    } else if Transfer::authorize(context.batch, bucket, target)?.required != Encryption::Tenant {
        return S3Code::InvalidRequest.fail("the write is not encrypted, so it needs no secret");
    }
    encryption::ensure_own_secret(context, bucket.tenant, secret)?;
    Ok(Written::default())
}

/// Checks a put whose bytes are staged, before they enter the log. Returns whether they are encrypted as
/// required.
///
/// # Errors
/// Most of those with which the command would fail.
pub fn admit_staged(rows: &dyn Rows, token: &TokenHash, command: &S3Command) -> OpResult<bool> {
    let S3Write::PutObject(PutObject { object, data: ObjectData::Staged(staged), .. }) = &command.op else {
        return Ok(false);
    };
    let bucket = &Bucket::open(rows, token, command)?;
    let rows = &TreeView::new(rows, bucket.tenant)?;
    let path = bucket.path(&object.key)?;
    let (bytes, objects) = (staged.chunk.size.into(), 1 + path.matches('/').count() as u64);
    if object.condition == WriteCondition::default() && quota::fits(rows, bucket.tenant, bytes, objects)? {
        bucket.authorize(rows, S3Action::PutObject, Some(&object.key), None)?;
    } else {
        let size = (Some(staged.chunk.size.into()), Chunking::Fixed);
        objects::check_new_object(rows, bucket, object)?.admit(rows, bucket.tenant, size)?;
    }
    let wants_encryption = object.settings.encryption == ObjectEncryption::Server;
    Ok(required_mode(rows, bucket, &path, wants_encryption)? <= staged.codec.encryption())
}
