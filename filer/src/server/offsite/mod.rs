//! Ships the store to its off-site bucket, and serves a store that was restored from one
//! (docs/design/recovery.md). The crate `hay-offsite` defines the terms.

mod audit;
mod capture;
mod claim;
pub(super) mod fetcher;
mod healer;
mod hold;
mod last_point;
mod monitor;
mod original;
mod publish;
mod repair;
mod replica_count;
mod requests;
mod reuse;
mod saved_key;
mod scan;
mod session;
mod shipper;
mod sweep;
mod upload;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::{MasterClient, Writer};
use hay_common::error::Failure;
use hay_metadata::offsite::{OffsiteStatus, PlacedContent};
use hay_namespace::command::Op;
use hay_namespace::command::offsite::{OffsiteOp, Outcome};
use hay_namespace::offsite::shipper_row;
use hay_namespace::rows::{Rows, RowsError, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::offsite::{SourceRow, source};
use hay_namespace::schema::values::RestoredRow;
use hay_offsite::{OffsiteError, Repository, decode_settings};

use super::backend::Backend;
use super::config::{OffsiteConfig, OffsiteTarget};
use super::core::{Core, unexpected_reply};
use super::filer::Filer;
use super::state::offsite::NewestPoint;
use super::volumes::clients::ReadReplicas;
use crate::limits::{OFFSITE_CONFIRMATION_TIMEOUT, OFFSITE_OVERDUE_INTERVALS};
use crate::store::Effort;

impl Filer {
    /// Starts the jobs of the off-site copy. They stop with the filer.
    pub fn ship(&self, masters: MasterClient, replicas: Arc<dyn ReadReplicas>, writer: Writer) {
        original::recall(&self.core, &self.config.dir);
        self.start_job(shipper::Shipper::new(
            self.core.clone(),
            masters.clone(),
            replicas.clone(),
            &self.config,
        ));
        self.start_job(replica_count::CountRestorer::new(self.core.clone(), masters));
        self.start_job(fetcher::Fetcher::new(self.core.clone(), replicas, writer.clone()));
        self.start_job(monitor::Monitor::new(self.core.clone()));
        if let Some(target) = &self.config.offsite.target {
            self.start_job(saved_key::KeyWatcher::new(self.core.clone(), target.repository.clone()));
            self.start_job(original::Presence::new(
                self.core.clone(),
                target.clone(),
                self.config.dir.clone(),
            ));
            self.start_job(healer::Healer::new(self.core.clone(), target.repository.clone(), writer));
        }
    }

    /// Whether the store was restored from an off-site copy, and some contents are not in volumes yet.
    pub async fn has_unfetched_contents(&self) -> Result<bool, Failure> {
        Ok(source_row(&self.core).await?.is_some_and(|row| row.copies > 0))
    }
}

async fn query<T: Send + 'static>(
    core: &Core,
    effort: Effort,
    query: impl Fn(&dyn Rows) -> Result<T, RowsError> + Send + 'static,
) -> Result<T, Failure> {
    core.reader.query(effort, move |rows| Ok(query(rows)?)).await
}

async fn propose(core: &Core, op: OffsiteOp) -> Result<(), OffsiteError> {
    match Outcome::of(&core.propose(Op::Offsite(op)).await?).ok_or_else(unexpected_reply)? {
        Outcome::Applied => Ok(()),
        Outcome::Fenced => Err(OffsiteError::other("another filer has taken over the off-site copy")),
    }
}

async fn source_row(core: &Core) -> Result<Option<SourceRow>, Failure> {
    query(core, Effort::Small, |rows| read(rows, &source())).await
}

/// The random number of the metadata's last restore, or 0.
async fn incarnation(core: &Core) -> Result<u128, Failure> {
    let restored = query(core, Effort::Small, |rows| read::<RestoredRow>(rows, &keys::restored())).await?;
    Ok(restored.map_or(0, |row| row.incarnation))
}

/// The status without the jobs' problems, which only the leader knows.
async fn stored_status(core: &Core) -> Result<OffsiteStatus, Failure> {
    let mut status = OffsiteStatus::default();
    if let Some(source) = source_row(core).await? {
        status.unfetched = source.copies;
        status.unfetched_bytes = source.bytes;
    }
    if core.offsite.config.is_past_state {
        return Ok(status);
    }
    // The report is read first. A repair ends only after the row names a sound point.
    let newest_point = core.offsite.report.borrow().newest_point;
    let row = query(core, Effort::Small, shipper_row).await?;
    let Some(target) = &core.offsite.config.target else {
        let point_ms = row.published.map(|point| point.time_ms);
        return Ok(OffsiteStatus { is_stopped: row.url.is_some(), url: row.url, point_ms, ..status });
    };
    status.is_key_unconfirmed = saved_key::unconfirmed(core).await?.is_some();
    let mut age_max = target.every * OFFSITE_OVERDUE_INTERVALS;
    if matches!(core.backend, Backend::Postgres(_)) {
        age_max += target.base_every;
    }
    status.url = Some(target.repository.config.url.clone());
    status.point_age_ms_max = age_max.as_millis() as u64;
    status.unreadable = row.unreadable;
    status.point_ms = match newest_point {
        NewestPoint::Published if row.url == status.url => row.published.map(|point| point.time_ms),
        NewestPoint::Earlier { time_ms } => Some(time_ms),
        NewestPoint::Published | NewestPoint::None => None,
    };
    Ok(status)
}

impl Core {
    pub(crate) async fn offsite_status(&self) -> Result<OffsiteStatus, Failure> {
        self.backend.read_barrier().await?;
        let mut status = stored_status(self).await?;
        if status != OffsiteStatus::default() {
            self.backend.check_leader()?;
        }
        if let Some(target) = self.offsite.config.target.as_ref().filter(|_| status.is_key_unconfirmed) {
            // The operator who has just verified the copy need not wait for the job.
            let lookup = Box::pin(saved_key::collect_confirmation(self, &target.repository));
            let is_saved = tokio::time::timeout(OFFSITE_CONFIRMATION_TIMEOUT, lookup).await;
            status.is_key_unconfirmed = !matches!(is_saved, Ok(Ok(true)));
        }
        Ok(OffsiteStatus {
            problem: self.offsite.report.borrow().problem.clone(),
            fetch_problem: self.offsite.fetch_problem.lock().clone(),
            ..status
        })
    }

    /// The bucket from which the store was restored. Current settings for it take precedence over the stored ones.
    async fn offsite_source(&self) -> Result<&Repository, OffsiteError> {
        let OffsiteConfig { key, target, source_access, .. } = &self.offsite.config;
        let connect = async || {
            let unknown = || OffsiteError::other("this filer knows no off-site copy to read from");
            let (row, key) = source_row(self).await?.zip(key.clone()).ok_or_else(unknown)?;
            let config = decode_settings(&row.bucket)?;
            if let Some(OffsiteTarget { repository, .. }) = target {
                // A bucket that has the restored point is the source, wherever it has moved.
                let (number, id) = row.point;
                if repository.config.url == config.url
                    || repository.point(number).await.is_ok_and(|point| point.id == id)
                {
                    return Ok(repository.clone());
                }
            }
            Repository::connect(config, *source_access, None, key, self.clock.clone(), self.random.clone())
        };
        self.offsite.source.get_or_try_init(connect).await.inspect(|source| source.expect_objects())
    }

    /// Reads a range of a restored copy that is not in a volume yet.
    pub(crate) async fn read_offsite(
        &self,
        content: &PlacedContent,
        range: Range<u32>,
    ) -> Result<Bytes, Failure> {
        Ok(self.offsite_source().await?.read(content, range).await?)
    }
}
