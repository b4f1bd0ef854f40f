//! Routes that list buckets with their sizes.

use hay_api as api;
use hay_cluster_client::filer::buckets::{BucketSize, BucketSummaries, BucketSummary, BucketsQuery};
use hay_cluster_client::filer::s3::Versioning;
use hay_common::error::{ErrorCode, Failure};

use super::call::Call;
use super::table::{Operation, serve};
use super::{directory_quota, tree};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_BUCKETS, list(call)), serve!(GET_BUCKET, show(call))]
}

async fn list(call: Call<'_>) -> Result<api::BucketPage, HttpError> {
    let limit = u32::try_from(call.query.number(api::LIMIT)).unwrap_or(u32::MAX);
    let after = call.query.text(api::AFTER).to_owned();
    let wanted = BucketsQuery { name: None, after, limit };
    let page = fetch(call.app, call.caller, call.query.optional(api::TENANT), wanted).await?;
    let buckets = page.buckets.into_iter().map(to_json).collect();
    Ok(api::BucketPage { buckets, next: page.next })
}

async fn show(call: Call<'_>) -> Result<api::Bucket, HttpError> {
    let name = call.name;
    let (tenant, bucket) = match name.rsplit_once(':') {
        Some((tenant, bucket)) => (Some(tenant), bucket),
        None => (None, name),
    };
    let wanted = BucketsQuery { name: Some(bucket.to_owned()), after: String::new(), limit: 1 };
    let Some(found) = fetch(call.app, call.caller, tenant, wanted).await?.buckets.pop() else {
        let message = format!("bucket {name:?} not found; `hay bucket list` shows the buckets");
        return Err(HttpError::new(ErrorCode::NotFound, message));
    };
    Ok(to_json(found))
}

async fn fetch(
    app: &App,
    caller: Authenticated,
    tenant: Option<&str>,
    query: BucketsQuery,
) -> Result<BucketSummaries, Failure> {
    let identity = app.whoami(&caller).await?;
    let is_own = |name: &str| name == identity.tenant_name || name == identity.principal.tenant.to_string();
    let caller = match tenant.filter(|name| !is_own(name)) {
        Some(name) => caller.in_tree(tree::find_tenant(app, &caller, name).await?.usage.tenant),
        None => caller,
    };
    app.deps.filer.call(token(&caller), query).await
}

fn to_json(summary: BucketSummary) -> api::Bucket {
    api::Bucket {
        name: summary.name,
        created: api::Timestamp::from_unix_ms(summary.created_ms),
        versioning: versioning_json(summary.versioning),
        public: summary.is_public,
        size: summary.size.map(size_json),
        quota: summary.quota.map(directory_quota::to_json),
    }
}

pub(super) fn versioning_json(versioning: Versioning) -> api::Versioning {
    match versioning {
        Versioning::Off => api::Versioning::Off,
        Versioning::Enabled => api::Versioning::Enabled,
        Versioning::Suspended => api::Versioning::Suspended,
    }
}

fn size_json(scanned: BucketSize) -> api::BucketSize {
    api::BucketSize {
        bytes: scanned.bytes.saturating_add(scanned.noncurrent_bytes),
        objects: scanned.objects,
        noncurrent_bytes: scanned.noncurrent_bytes,
        noncurrent_versions: scanned.noncurrent_versions,
        measured: api::Timestamp::from_unix_ms(scanned.measured_ms),
    }
}
