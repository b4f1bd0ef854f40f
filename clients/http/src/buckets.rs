//! Buckets and their settings. Only an administrator may name another tenant than its own.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns a page of the buckets of a tenant, by default the caller's. `after` is empty for the first page.
    pub async fn buckets(&self, tenant: Option<&str>, after: &str) -> Result<api::BucketPage, ApiError> {
        self.call(route(&api::LIST_BUCKETS).query("after", after).optional("tenant", tenant)).await
    }

    /// Returns a bucket of a tenant, by default the caller's.
    pub async fn bucket(&self, tenant: Option<&str>, name: &str) -> Result<api::Bucket, ApiError> {
        let name = tenant.map_or_else(|| name.to_owned(), |tenant| format!("{tenant}:{name}"));
        self.call(route(&api::GET_BUCKET).at(name)).await
    }

    /// Returns `versioning`, `policy`, `lifecycle`, `object-lock`, `notification` or `cors`.
    pub async fn bucket_setting(
        &self,
        tenant: &str,
        bucket: &str,
        setting: &str,
    ) -> Result<api::BucketSetting, ApiError> {
        self.call(route(&api::GET_BUCKET_SETTING).at(format!("{tenant}:{bucket}")).at(setting)).await
    }

    /// Replaces a setting with S3's document for it. `None` removes the setting.
    pub async fn set_bucket_setting(
        &self,
        tenant: &str,
        bucket: &str,
        setting: &str,
        document: Option<&str>,
    ) -> Result<(), ApiError> {
        let bucket = format!("{tenant}:{bucket}");
        let Some(document) = document else {
            return self.mutate(route(&api::DELETE_BUCKET_SETTING).at(bucket).at(setting)).await;
        };
        let request = api::SetBucketSettingRequest { document: document.to_owned() };
        self.mutate(route(&api::SET_BUCKET_SETTING).at(bucket).at(setting).json(&request)).await
    }
}
