//! Cluster administration: status, volumes and membership.

use hay_common::limits::LIST_PAGE_DEFAULT;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;

impl Client {
    /// Returns the cluster's status.
    pub async fn cluster(&self) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, routes::CLUSTER).await
    }

    /// Returns the page of volumes after id `after`. With `lacking`, only sealed volumes that need repair.
    pub async fn volumes(&self, after: u64, lacking: bool) -> Result<serde_json::Value, ApiError> {
        let only = if lacking { "&lacking=true" } else { "" };
        let route = format!("{}?after={after}&limit={}{only}", routes::VOLUMES, LIST_PAGE_DEFAULT);
        self.json(Method::GET, &route).await
    }

    /// Returns one volume.
    pub async fn volume(&self, id: u32) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, &format!("{}/{id}", routes::VOLUMES)).await
    }

    /// Starts or cancels (`give_up`) the repair of a volume, or reports what would be done (`dry_run`).
    /// `lost` names a permanently lost volume server.
    pub async fn volume_repair(
        &self,
        id: u32,
        (dry_run, give_up): (bool, bool),
        lost: Option<&str>,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::repair(u64::from(id), dry_run, give_up, lost)).await
    }

    /// Starts the repair of a volume without retrying, for callers that work through many volumes.
    pub async fn volume_repair_once(
        &self,
        id: u64,
        dry_run: bool,
        lost: Option<&str>,
    ) -> Result<serde_json::Value, ApiError> {
        self.json_once(Method::POST, &routes::repair(id, dry_run, false, lost)).await
    }

    /// Creates volumes of a class, `small` or `large`. Does not retry, because that could create twice as
    /// many.
    pub async fn create_volumes(&self, class: &str, count: u32) -> Result<serde_json::Value, ApiError> {
        self.json_once(Method::POST, &routes::create_volumes(class, count)).await
    }

    /// Seals a volume, or with `dry_run` checks that it can be sealed.
    pub async fn seal_volume(&self, id: u32, dry_run: bool) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::seal(id, dry_run)).await
    }

    /// Starts the background job `chore` (`verify` or `compact`) on a volume's replicas. Without `begin`,
    /// only returns its status.
    pub async fn volume_chore(
        &self,
        id: u64,
        chore: &str,
        begin: bool,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(if begin { Method::POST } else { Method::GET }, &routes::chore(id, chore)).await
    }

    /// Compares one page of a volume's needles with the metadata. With `remove`, deletes the orphans.
    pub async fn volume_records(
        &self,
        id: u64,
        from: Option<&str>,
        remove: bool,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(if remove { Method::POST } else { Method::GET }, &routes::records(id, from)).await
    }

    /// Checks that one page of referenced contents is readable.
    pub async fn contents(&self, after: Option<&str>) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, &routes::contents(after)).await
    }

    /// Unregisters a volume server, or with `dry_run` only identifies it.
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::forget_server(name, dry_run)).await
    }

    /// Adds volumes that exist on volume servers to the masters' map, or with `dry_run` only lists them.
    pub async fn adopt_volumes(&self, dry_run: bool, merge: bool) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::adopt_volumes(dry_run, merge)).await
    }

    /// Adds or removes a member, or with `dry_run` reports the effect. `kind` is `master` or `filer`.
    pub async fn members_change(
        &self,
        kind: &str,
        change: &str,
        name: &str,
        dry_run: bool,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::members(kind, change, name, dry_run)).await
    }
}
