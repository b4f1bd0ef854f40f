//! The S3 API's view of the trees (docs/design/gateway.md).
//!
//! Each command and query opens its [`Bucket`], and the operation then asks it for each permission that it
//! needs.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, KeyId, TenantId};
use hay_metadata::s3::{
    ObjectUpdate, RequestContext, S3Action, S3Code, S3Command, S3Query, S3Read, S3Reply, S3Write, Written,
};

use self::lookup::look_up;
use crate::access::authentication::authenticate;
use crate::access::buckets::{Bucket, scope};
use crate::command::description::describe;
use crate::command::{Caller, ClientCommand, Context, TokenHash};
use crate::features::session::{self, Admission};
use crate::limits::ORIGINAL_TIME_LEAD_MAX;
use crate::rows::entry_cache::EntryCache;
use crate::rows::{OpResult, RenameOverlay, Rows, RowsError, TreeView, read, refuse, unless_refused};
use crate::schema::values::{AccessKeyRow, Answer, access_key};
use crate::tree::versioning::history;

mod audit;
pub(crate) mod bucket_list;
mod buckets;
mod data;
mod host;
pub mod lifecycle;
mod listing;
mod lookup;
pub(crate) mod multipart;
mod objects;
pub mod other_uploads;
pub mod prefetch;
mod rules;
mod settings;
pub mod sizes;
mod store;
pub mod summaries;
mod transfer;

pub use host::QueryHost;
pub use store::bucket_testing_connections;
pub use transfer::admit_staged;

pub use crate::schema::s3::{AGREEMENT_SINCE, SINCE};
pub use crate::schema::values::{ADMINISTERED_BUCKETS_SINCE, MIGRATION_SINCE};

/// Applies an S3 command at most once.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    request: &S3Command,
) -> OpResult<Answer> {
    if context.version < SINCE {
        return refuse(
            ErrorCode::Overloaded,
            "the S3 API is unavailable until all filers have been upgraded",
        );
    }
    let caller = scope::identify(context.batch, &command.token)?;
    // Look for a stored reply before the bucket, which the first attempt may have deleted.
    let mut admitted = match session::admit(context, command, &caller)? {
        Admission::Answered(answer) | Admission::Idempotent(answer) => return Ok(answer),
        Admission::New(admitted) => admitted,
    };
    let written = match &request.op {
        S3Write::CreateBucket(create) => buckets::create(context, (command.token, caller), request, create)?,
        S3Write::SetStore(change) => store::change(context, &caller, *change)?,
        write => {
            let bucket = match write {
                S3Write::SetBucket(_) if context.version >= ADMINISTERED_BUCKETS_SINCE => {
                    Bucket::open_for_settings(context.batch, &command.token, request)?
                }
                _ => Bucket::open(context.batch, &command.token, request)?,
            };
            let bucket = bucket.at_version(context.version);
            if bucket.snapshot.is_some() && describe(&command.action).changes_tree {
                return S3Code::AccessDenied.fail("a snapshot is read-only");
            }
            let overlay = RenameOverlay::load(context.batch, bucket.tenant)?;
            context.batch.set_overlay(overlay);
            context.original_ms = original_time(context, &request.context)?;
            apply_and_audit(context, &bucket, write)?
        }
    };
    let answer = Answer::S3(written);
    session::record(context, command, &caller, &mut admitted, answer)?;
    Ok(answer)
}

/// Returns the modification time that an administrator has stated for the new version.
fn original_time(context: &Context<'_, '_>, request: &RequestContext) -> OpResult<Option<u64>> {
    let Some((modified_ms, token)) = request.original_time() else { return Ok(None) };
    if !unless_refused(authenticate(context.batch, &token))?.is_some_and(|auth| auth.administrator) {
        return S3Code::AccessDenied.fail("setting an object's original time needs an administrator's token");
    }
    if modified_ms > context.expiry_after(ORIGINAL_TIME_LEAD_MAX) {
        return S3Code::InvalidArgument
            .fail("the object's original time is in the future; check both stores' clocks");
    }
    Ok(Some(modified_ms))
}

fn apply_and_audit(context: &mut Context<'_, '_>, bucket: &Bucket, write: &S3Write) -> OpResult<Written> {
    if let S3Write::UpdateObject(object, ObjectUpdate::Acl(acl)) = write
        && let Some(unchanged) = objects::confirm_acl(context, bucket, object, acl)?
    {
        return Ok(unchanged);
    }
    let written = bucket.requester().redact(apply_write(context, bucket, write))?;
    audit::record(context, bucket, write)?;
    Ok(written)
}

fn apply_write(context: &mut Context<'_, '_>, bucket: &Bucket, write: &S3Write) -> OpResult<Written> {
    match write {
        S3Write::CreateBucket(_) | S3Write::SetStore(_) => {
            refuse(ErrorCode::Internal, "the command does not apply to an existing bucket")
        }
        S3Write::DeleteBucket => buckets::delete(context, bucket),
        S3Write::SetBucket(setting) => settings::set(context, bucket, setting).map(|_| Written::default()),
        S3Write::PutObject(put) => objects::put(context, bucket, put),
        S3Write::CopyObject(copy) => {
            let source = bucket.open_source(
                context,
                &copy.source_bucket,
                copy.source_owner.as_deref(),
                copy.source.version,
            )?;
            objects::copy(context, bucket, &source, copy)
        }
        S3Write::DeleteObject(delete) => objects::delete(context, bucket, delete),
        S3Write::UpdateObject(object, update) => objects::update(context, bucket, object, update),
        S3Write::PutPart(part) => multipart::put_part(context, bucket, part),
        S3Write::Multipart(write) => multipart::apply(context, bucket, write),
        S3Write::AddChunks(target, add) => transfer::add_chunks(context, bucket, target, add),
        S3Write::Discard(target, discard) => transfer::discard(context, bucket, target, discard),
        S3Write::CreateSecret(target, key) => transfer::create_secret(context, bucket, target, key),
        S3Write::ReportDamaged(object, hash, copy) => {
            objects::report_damaged(context, bucket, object, hash, *copy)
        }
    }
}

/// Answers an S3 query from one snapshot.
///
/// # Errors
/// Failures carry an [`S3Code`], or map to the closest one.
pub fn query(
    rows: &dyn Rows,
    token: &TokenHash,
    request: &S3Query,
    host: &dyn QueryHost,
) -> OpResult<S3Reply> {
    let caller = || scope::identify(rows, token).map(|row| (*token, row));
    let open = |run: &dyn Fn(&TreeView<'_>, &Bucket) -> OpResult<S3Reply>| {
        let bucket = match request.op {
            S3Read::Setting(_) => Bucket::open_for_settings(rows, token, request)?,
            _ => Bucket::open(rows, token, request)?,
        };
        // The permission checks of a restricted caller read the same entries as the query itself.
        let cache = EntryCache::new(rows);
        let rows: &dyn Rows = if bucket.is_restricted() { &cache } else { rows };
        bucket.requester().redact(run(&TreeView::new(rows, bucket.tenant)?, &bucket))
    };
    match &request.op {
        S3Read::AccessKey(id) => secret_of(rows, *id),
        S3Read::ListBuckets { prefix, after, limit } => {
            let scope =
                Bucket::new(rows, caller()?, "", EntryId::from_random(0)).for_request(&request.context);
            Ok(bucket_list::list(rows, &scope, prefix, after, *limit)?.into())
        }
        S3Read::StoreSettings => Ok(store::report(rows, &caller()?.1)?.into()),
        S3Read::AccessRules { tree, path } => {
            Ok(rules::list(rows, Caller::new(*token, *tree), path.as_deref())?.into())
        }
        S3Read::CorsRules => Ok(settings::cors_rules(rows, caller()?, request)?.into()),
        S3Read::HeadBucket => {
            open(&|tree, bucket| Ok(bucket.authorize(tree, S3Action::ListBucket, None, None)?.into()))
        }
        S3Read::BucketLocation => {
            open(&|tree, bucket| Ok(bucket.authorize(tree, S3Action::GetBucketLocation, None, None)?.into()))
        }
        S3Read::CheckDelete => open(&|_, bucket| Ok(bucket.check_possible(S3Action::DeleteObject)?.into())),
        S3Read::Setting(kind) => open(&|tree, bucket| Ok(settings::get(tree, bucket, *kind)?.into())),
        S3Read::PolicyStatus => open(&|tree, bucket| Ok(settings::is_public(tree, bucket)?.into())),
        S3Read::Object(object) => open(&|tree, bucket| Ok(look_up(tree, bucket, object, host)?.into())),
        S3Read::Chunks(object, chunks) => {
            open(&|tree, bucket| Ok(objects::chunks(tree, bucket, object, chunks)?.into()))
        }
        S3Read::CheckWrite { target, object, size } => open(&|tree, bucket| {
            Ok(transfer::check_write(tree, bucket, target, object.as_deref(), *size)?.into())
        }),
        S3Read::FindOwned { target, hashes, incoming } => open(&|tree, bucket| {
            let across_tenants = host.dedup_across_tenants();
            Ok(transfer::find_owned(tree, bucket, target, hashes, *incoming, across_tenants)?.into())
        }),
        S3Read::Listing(read) => open(&|tree, bucket| Ok(listing::query(tree, bucket, read)?.into())),
        S3Read::Multipart(read) => open(&|tree, bucket| Ok(multipart::query(tree, bucket, read)?.into())),
    }
}

/// Returns the encrypted secret of an access key. Whether the key is still valid is checked with each request
/// that it signs.
fn secret_of(rows: &dyn Rows, id: KeyId) -> OpResult<S3Reply> {
    match read::<AccessKeyRow>(rows, &access_key(id))? {
        Some(row) => Ok(row.encrypted.into()),
        None => S3Code::InvalidAccessKeyId.fail("the access key id is unknown or was revoked"),
    }
}

/// Removes up to `max` S3 rows of a deleted tenant whose entries are gone. Returns the number removed. Bucket
/// settings were removed with their directories.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    match history::clear(context, tenant, max)? {
        0 => multipart::clear(context, tenant, max),
        done => Ok(done),
    }
}
