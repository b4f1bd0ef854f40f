//! The target tenant, through the native API: its record, the run's key, and the checks before a run.

use std::time::{Duration, UNIX_EPOCH};

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::model::EntryKind;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Attributes, Client, Precondition, api};
use hay_s3::key_file::KeyPair;

use crate::error::{Error, Result};
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::record::Record;
use crate::s3::BucketList;
use crate::settings::is_unset;

const RECORD_FILE: &str = ".hay-migrate.json";
const KEY_PREFIX: &str = "hay-migrate-";

pub(crate) struct Tenant {
    client: Client,
    pub name: String,
    /// `None` until the tenant exists.
    id: Option<TenantId>,
    pub record: Record,
    /// Holds while no other run has written the record.
    is_unchanged: Precondition,
}

/// The target's configuration, as far as it can refuse a part of a migration.
pub(crate) struct Capabilities {
    pub has_master_key: bool,
    pub retention_days_max: Option<u32>,
    /// The names of the webhook targets that the tenant may use.
    pub webhook_targets: Vec<String>,
}

fn found<T>(result: std::result::Result<T, ApiError>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
        result => Ok(Some(result?)),
    }
}

impl Tenant {
    /// Reads the tenant's record. Neither has to exist.
    pub async fn read(client: &Client, name: &str) -> Result<Self> {
        if !client.whoami().await?.administrator {
            return Err(Error::Usage(
                "only an administrator can write original times; use an administrator's token".to_owned(),
            ));
        }
        let existing = found(client.tenant(name).await)?;
        let mut tenant = Self {
            client: client.clone(),
            id: existing.as_ref().map(|tenant| tenant.id),
            name: existing.map_or_else(|| name.to_owned(), |tenant| tenant.usage.name),
            record: Record::default(),
            is_unchanged: Precondition::Absent,
        };
        let path = tenant.path(RECORD_FILE)?;
        if let Some((etag, text)) =
            found(client.read_current_range(&path, 0..DOCUMENT_BYTES_MAX as u64).await)?
        {
            tenant.record = serde_json::from_slice(&text).map_err(|error| {
                Error::Refused(format!("{} is not the record of a migration: {error}", path.display()))
            })?;
            tenant.is_unchanged = etag.map_or(Precondition::Exists, Precondition::Matches);
        }
        Ok(tenant)
    }

    fn path(&self, relative: &str) -> Result<RemotePath> {
        RemotePath::parse(&format!("/tenant:{}/{relative}", self.name))
            .map_err(|error| Error::Usage(error.to_string()))
    }

    pub async fn capabilities(&self) -> Result<Capabilities> {
        let mut targets = self.client.webhook_targets().await?.targets;
        targets.retain(|target| target.tenants.as_ref().is_none_or(|tenants| tenants.contains(&self.name)));
        Ok(Capabilities {
            has_master_key: self.client.encryption_status().await?.has_master_key,
            retention_days_max: self.client.s3_settings().await?.retention_days_max,
            webhook_targets: targets.into_iter().map(|target| target.name).collect(),
        })
    }

    pub async fn create(&self) -> Result<TenantId> {
        match self.id {
            Some(id) => Ok(id),
            None => Ok(self.client.create_tenant(&self.name).await?.id),
        }
    }

    pub async fn save_record(&mut self) -> Result<()> {
        let text = serde_json::json!(self.record).to_string();
        let path = self.path(RECORD_FILE)?;
        match self.client.put_if(&path, text.into(), &Attributes::default(), self.is_unchanged).await {
            Err(error) if error.code() == Some(ErrorCode::PreconditionFailed) => Err(Error::Refused(
                "another run has taken over this tenant's migration; let it continue".to_owned(),
            )),
            result => {
                self.is_unchanged = result?.etag.map_or(Precondition::Exists, Precondition::Matches);
                Ok(())
            }
        }
    }

    /// Creates the run's key, and revokes those of earlier runs. That stops such a run, and its requests in flight.
    pub async fn replace_key(&mut self) -> Result<KeyPair> {
        let name = format!("{KEY_PREFIX}{:016x}", self.client.random().u64());
        let earlier = self.record.keys.clone();
        self.record.keys.push(name.clone());
        self.save_record().await?;
        self.revoke(&earlier).await?;
        self.record.keys = vec![name.clone()];
        let tenant = Some(self.name.clone());
        let request = api::CreateKeyRequest {
            tenant,
            name,
            access: api::Access::Write,
            user: None,
            expires_at: None,
            create_user: false,
        };
        let key = self.client.create_key(&request).await?;
        Ok(KeyPair { id: key.access_key_id, secret: key.token })
    }

    pub async fn revoke(&self, keys: &[String]) -> Result<()> {
        // The tenant's users may be able to edit the record, but not to revoke keys.
        for name in keys.iter().filter(|name| name.starts_with(KEY_PREFIX)) {
            found(self.client.revoke_key(&self.name, name).await)?;
        }
        Ok(())
    }

    /// Refuses a bucket whose objects the migration could harm, or whose settings would act on the copies.
    pub async fn check_bucket(&self, bucket: &str, source: &BucketList) -> Result<()> {
        let refuse =
            |cause: &str| Err(Error::Refused(format!("bucket {bucket} of tenant {} {cause}", self.name)));
        let path = self.path(&format!("{bucket}/"))?;
        let Some((node, link_target)) = found(self.client.resolve_node(&path).await)? else { return Ok(()) };
        let created_ms = source.created_ms.get(bucket).copied().flatten();
        let created = created_ms.map(|ms| UNIX_EPOCH + Duration::from_millis(ms));
        if source.owner_id == self.name && created == Some(node.modified) {
            return refuse("is both the source and the target; check the source's URL and key");
        }
        if link_target.is_some() || node.kind != EntryKind::Directory {
            return refuse("is a link; remove it, or migrate into another tenant");
        }
        if !self.record.buckets.contains_key(bucket)
            && !self.client.list_nodes(&path, None).await?.nodes.is_empty()
        {
            return refuse("already has objects; empty it, or migrate into another tenant");
        }
        for setting in ["lifecycle", "notification", "object-lock"] {
            let Some(document) = self.client.bucket_setting(&self.name, bucket, setting).await?.document
            else {
                continue;
            };
            let is_harmless =
                is_unset(document.as_bytes()) || setting == "object-lock" && !document.contains("<Rule>");
            if !is_harmless {
                return refuse(&format!(
                    "has {setting} rules, which would act on the copies; remove them until the final step"
                ));
            }
        }
        Ok(())
    }

    /// Sets a bucket's quota unless it has one, and returns the limit in force.
    pub async fn add_quota(&self, bucket: &str, limit_bytes: u64) -> Result<u64> {
        let path = self.path(&format!("{bucket}/"))?;
        if let Some(quota) = self.client.directory_quota(&path).await? {
            return Ok(quota.limit_bytes);
        }
        self.client.set_directory_quota(&path, Some(limit_bytes)).await?;
        Ok(limit_bytes)
    }
}
