//! Usage reports, directory quotas, charging modes and content references.

use hay_api as api;
use hay_common::charging::Charging;
use hay_common::error::ErrorCode;

use super::client::Client;
use super::error::ApiError;
use super::routes::{Route, route};
use crate::remote::RemotePath;

fn report_route(
    tenant: Option<&str>,
    from: Option<&str>,
    to: Option<&str>,
    format: &str,
) -> Route<(), api::UsageReport> {
    let report = route(&api::GET_USAGE_REPORT).query("format", format);
    report.optional("tenant", tenant).optional("from", from).optional("to", to)
}

/// Whether a CSV report ends with its row of totals. A proxy may drop `Content-Length`, so HTTP alone
/// does not reveal a truncated report.
fn is_complete(csv: &str) -> bool {
    csv.ends_with('\n') && csv.lines().next_back().and_then(|row| row.split(',').nth(1)) == Some("total")
}

/// The usage and hard quota of a tenant or shared namespace. A value that the caller may not see is `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TreeSpace {
    /// The bytes that count against the quota.
    pub used_bytes: Option<u64>,
    /// Also `None` if there is no quota.
    pub quota_bytes: Option<u64>,
    /// The number of files and directories.
    pub files: Option<u64>,
}

fn space_of(usage: &api::TreeUsage, distinct_bytes: Option<u64>) -> TreeSpace {
    TreeSpace {
        used_bytes: Some(distinct_bytes.unwrap_or(usage.logical_bytes.saturating_add(usage.uploading_bytes))),
        quota_bytes: usage.quota.hard_bytes,
        files: Some(usage.files.saturating_add(usage.directories)),
    }
}

/// The space of a directory with a quota. Its free bytes never exceed those of its tree.
fn space_within(quota: api::DirectoryQuota, tree: TreeSpace) -> TreeSpace {
    let tree_free = tree.quota_bytes.unwrap_or(u64::MAX).saturating_sub(tree.used_bytes.unwrap_or(0));
    let reachable = quota.used_bytes.unwrap_or(0).saturating_add(tree_free);
    TreeSpace { used_bytes: quota.used_bytes, quota_bytes: Some(quota.limit_bytes.min(reachable)), ..tree }
}

impl Client {
    /// Returns the quota of a bucket or another directory, if it has one.
    pub async fn directory_quota(&self, path: &RemotePath) -> Result<Option<api::DirectoryQuota>, ApiError> {
        Ok(self.call(route(&api::GET_DIRECTORY_QUOTA).query("path", path.absolute())).await?.quota)
    }

    /// Sets a directory's quota, or with `None` removes it. The server counts existing data in the background.
    pub async fn set_directory_quota(
        &self,
        path: &RemotePath,
        limit_bytes: Option<u64>,
    ) -> Result<(), ApiError> {
        let request = api::SetDirectoryQuotaRequest { limit_bytes };
        self.mutate(route(&api::SET_DIRECTORY_QUOTA).query("path", path.absolute()).json(&request)).await
    }

    /// Like [`Client::space`], but limited by a visible quota on or above the directory.
    pub async fn directory_space(&self, path: &RemotePath) -> Result<TreeSpace, ApiError> {
        let tree = self.space(path).await?;
        if path.is_root() {
            return Ok(tree);
        }
        let route = route(&api::GET_DIRECTORY_QUOTA).query("path", path.absolute());
        match self.call(route.query("enclosing", true)).await {
            Ok(status) => Ok(status.quota.map_or(tree, |quota| space_within(quota, tree))),
            // A snapshot has no quota, and the caller may not be able to open the directory's tree.
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::InvalidPath | ErrorCode::NotFound | ErrorCode::Forbidden)
                ) =>
            {
                Ok(tree)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the space of the tree that contains `path`. Ordinary users see only its quota, and other
    /// tenants nothing.
    pub async fn space(&self, path: &RemotePath) -> Result<TreeSpace, ApiError> {
        let (identity, mut segments) = (self.whoami().await?, path.original().split('/'));
        // Asking for the usage would add a denial to the audit log.
        let is_ordinary_user = identity.user.is_some() && !identity.manager;
        if is_ordinary_user || path.tenant().is_some_and(|name| name != identity.tenant_name) {
            let route = route(&api::GET_ENTRY).at(path.as_str()).query("quota", true);
            let api::EntryDetails { quota_bytes, .. } = self.call(route).await?;
            return Ok(TreeSpace { quota_bytes, ..TreeSpace::default() });
        }
        if let (Some("shared"), Some(name)) =
            (segments.nth(usize::from(path.tenant().is_some())), segments.next())
            && !name.is_empty()
        {
            match self.namespace(name).await {
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {}
                namespace => return Ok(space_of(&namespace?.usage, None)),
            }
        }
        let tenant = self.usage().await?;
        Ok(space_of(&tenant.usage, tenant.distinct_bytes))
    }

    /// Returns the usage and quota of the caller's tenant.
    pub async fn usage(&self) -> Result<api::TenantUsage, ApiError> {
        self.call(route(&api::GET_USAGE)).await
    }

    /// Like [`Client::usage_report`], as CSV.
    pub async fn usage_report_csv(
        &self,
        tenant: Option<&str>,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<String, ApiError> {
        let route = report_route(tenant, from, to, "csv");
        let csv = String::from_utf8_lossy(&self.bytes(&route).await?).into_owned();
        if !is_complete(&csv) {
            return Err(ApiError::InvalidResponse {
                request: route.to_string(),
                cause: "the report is incomplete; try again".into(),
            });
        }
        Ok(csv)
    }

    /// Returns a tenant's usage report. `from` and `to` are dates such as 2026-12-31.
    pub async fn usage_report(
        &self,
        tenant: Option<&str>,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<api::UsageReport, ApiError> {
        self.call(report_route(tenant, from, to, "json")).await
    }

    /// Returns a page of the usage of all tenants and shared namespaces. Pass a page's `from`, `to` and `next` to get
    /// the following one.
    pub async fn export_usage(
        &self,
        from: Option<&str>,
        to: Option<&str>,
        after: Option<&str>,
    ) -> Result<api::UsageExport, ApiError> {
        self.call(
            route(&api::EXPORT_USAGE).optional("from", from).optional("to", to).optional("after", after),
        )
        .await
    }

    /// Returns the charging policy.
    pub async fn charging(&self) -> Result<api::ChargingStatus, ApiError> {
        self.call(route(&api::GET_CHARGING)).await
    }

    /// Sets the charging policy.
    pub async fn set_charging(&self, charging: Charging) -> Result<api::ChargingStatus, ApiError> {
        self.mutate(route(&api::SET_CHARGING).json(&api::SetChargingRequest { charging })).await
    }

    /// Returns a page of the content hashes of a file.
    pub async fn file_contents(&self, path: &str, after: &str) -> Result<api::ContentHashPage, ApiError> {
        self.call(route(&api::LIST_CONTENTS_OF_FILE).query("path", path).query("after", after)).await
    }

    /// Returns the tenants that reference a content.
    pub async fn content(&self, hash: &str) -> Result<api::Content, ApiError> {
        self.call(route(&api::GET_CONTENT).at(hash)).await
    }

    /// Returns a page of the contents that a tenant imported, or with `to_others` that others imported from
    /// it. Empty strings select the caller's tenant, all hashes and the first page.
    pub async fn shared_contents(
        &self,
        tenant: &str,
        to_others: bool,
        hash: &str,
        after: &str,
    ) -> Result<api::SharedContentPage, ApiError> {
        let route = route(&api::LIST_SHARED_CONTENTS).query("tenant", tenant).query("to_others", to_others);
        self.call(route.query("hash", hash).query("after", after)).await
    }
}
