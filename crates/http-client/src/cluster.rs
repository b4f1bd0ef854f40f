//! What administrators ask: how the cluster is, and what is to be done with its volumes and members.

use hay_common::limits::LIST_PAGE_DEFAULT;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;

impl Client {
    /// The state of the cluster.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn cluster(&self) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, routes::CLUSTER).await
    }

    /// A page of volumes, after the one with id `after`; of all, or of the sealed ones that lack copies.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn volumes(&self, after: u64, lacking: bool) -> Result<serde_json::Value, ApiError> {
        let only = if lacking { "&lacking=true" } else { "" };
        let route = format!("{}?after={after}&limit={}{only}", routes::VOLUMES, LIST_PAGE_DEFAULT);
        self.json(Method::GET, &route).await
    }

    /// One volume.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn volume(&self, id: u32) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, &format!("{}/{id}", routes::VOLUMES)).await
    }

    /// Begins to repair a volume, or gives its repair up; or says what would be done. `lost` is a volume server that will not come back.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn volume_repair(
        &self,
        id: u32,
        (dry_run, give_up): (bool, bool),
        lost: Option<&str>,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::repair(u64::from(id), dry_run, give_up, lost)).await
    }

    /// The same, asked once: for whoever has others to go on with.
    ///
    /// # Errors
    /// What the server or the connection says.
    pub async fn volume_repair_once(
        &self,
        id: u64,
        dry_run: bool,
        lost: Option<&str>,
    ) -> Result<serde_json::Value, ApiError> {
        self.json_once(Method::POST, &routes::repair(id, dry_run, false, lost)).await
    }

    /// Makes further volumes of a class, `small` or `large`. Asked once: twice would make twice as many.
    ///
    /// # Errors
    /// What the server or the connection says.
    pub async fn create_volumes(&self, class: &str, count: u32) -> Result<serde_json::Value, ApiError> {
        self.json_once(Method::POST, &routes::create_volumes(class, count)).await
    }

    /// Seals a volume, or says whether it could be done.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn seal_volume(&self, id: u32, dry_run: bool) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::seal(id, dry_run)).await
    }

    /// Has a volume's servers `verify` or `compact` it, or asks them how that goes.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn volume_chore(
        &self,
        id: u64,
        chore: &str,
        begin: bool,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(if begin { Method::POST } else { Method::GET }, &routes::chore(id, chore)).await
    }

    /// Compares a page of a volume's needles with the records, and has those deleted that nothing names, where that is asked for.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn volume_records(
        &self,
        id: u64,
        from: Option<&str>,
        remove: bool,
    ) -> Result<serde_json::Value, ApiError> {
        self.json(if remove { Method::POST } else { Method::GET }, &routes::records(id, from)).await
    }

    /// Tries whether some contents can be read.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn contents(&self, after: Option<&str>) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, &routes::contents(after)).await
    }

    /// Takes a volume server out of the registry, or says which that would be.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::forget_server(name, dry_run)).await
    }

    /// Enters volumes in the map that servers have and the masters know nothing of, or says which those are.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn adopt_volumes(&self, dry_run: bool, merge: bool) -> Result<serde_json::Value, ApiError> {
        self.json(Method::POST, &routes::adopt_volumes(dry_run, merge)).await
    }

    /// Adds or removes a master or filer (`kind`: `master`, `filer`), or says what that would do.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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
