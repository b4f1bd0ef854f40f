//! Buckets and their settings. Only an administrator may name another tenant than its own.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes::BUCKETS;
use crate::remote::encode_query;

fn route(tenant: &str, bucket: &str, setting: &str) -> String {
    format!("{BUCKETS}/{}/{}", encode_query(&format!("{tenant}:{bucket}")), encode_query(setting))
}

impl Client {
    /// Returns a page of the buckets of a tenant, by default the caller's. `after` is empty for the first page.
    pub async fn buckets(&self, tenant: Option<&str>, after: &str) -> Result<api::BucketPage, ApiError> {
        let tenant = tenant.map(|name| format!("&tenant={}", encode_query(name))).unwrap_or_default();
        self.json(Method::GET, &format!("{BUCKETS}?after={}{tenant}", encode_query(after))).await
    }

    /// Returns a bucket of a tenant, by default the caller's.
    pub async fn bucket(&self, tenant: Option<&str>, name: &str) -> Result<api::Bucket, ApiError> {
        let name = tenant.map_or_else(|| name.to_owned(), |tenant| format!("{tenant}:{name}"));
        self.json(Method::GET, &format!("{BUCKETS}/{}", encode_query(&name))).await
    }

    /// Returns `versioning`, `policy`, `lifecycle`, `object-lock`, `notification` or `cors`.
    pub async fn bucket_setting(
        &self,
        tenant: &str,
        bucket: &str,
        setting: &str,
    ) -> Result<api::BucketSetting, ApiError> {
        self.json(Method::GET, &route(tenant, bucket, setting)).await
    }

    /// Replaces a setting with S3's document for it. `None` removes the setting.
    pub async fn set_bucket_setting(
        &self,
        tenant: &str,
        bucket: &str,
        setting: &str,
        document: Option<&str>,
    ) -> Result<(), ApiError> {
        let route = route(tenant, bucket, setting);
        let Some(document) = document else { return self.delete(&route).await };
        let request = api::SetBucketSettingRequest { document: document.to_owned() };
        self.mutate_with(Method::PUT, &route, &request).await
    }
}
