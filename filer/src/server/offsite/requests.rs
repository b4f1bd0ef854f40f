//! Passes an administrator's requests to the jobs.

use std::sync::atomic::Ordering;

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::offsite::{Healing, OffsiteReply, OffsiteRequest};
use hay_namespace::offsite::shipper_row;

use super::query;
use super::session::{advance, retargeted};
use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    /// The caller has checked that an administrator asks.
    pub(crate) async fn request_offsite(&self, request: OffsiteRequest) -> Result<OffsiteReply, Failure> {
        self.backend.check_leader()?;
        if self.offsite.config.target.is_none() && request != OffsiteRequest::End {
            let text = "the store makes no off-site copy; set offsite.url on every filer";
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        let requests = &self.offsite.requests;
        let time_ms = self.clock.wall_ms();
        match request {
            OffsiteRequest::Point => drop(requests.request_point()),
            OffsiteRequest::Audit => {
                requests.is_audit_requested.store(true, Ordering::SeqCst);
                requests.shipper_wakeup.notify_one();
            }
            OffsiteRequest::Heal => self.start_healing().await?,
            OffsiteRequest::Progress => {}
            OffsiteRequest::End => self.end_copy().await?,
        }
        Ok(OffsiteReply { time_ms, healing: requests.healing.lock().clone() })
    }

    /// Changes only the metadata, so a drill or a copied store can run it. Repeating it changes nothing.
    async fn end_copy(&self) -> Result<(), Failure> {
        if self.offsite.config.target.is_some() {
            let text = "the leading filer would start the off-site copy again; first remove offsite.url from every \
                        filer, and restart them";
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        let row = query(self, Effort::Small, shipper_row).await?;
        if let Some(url) = &row.url {
            advance(self, retargeted(&row, None)).await?;
            tracing::info!(url, "off-site copy ended");
        }
        Ok(())
    }

    async fn start_healing(&self) -> Result<(), Failure> {
        let mut healing = self.offsite.requests.healing.lock();
        if healing.as_ref().is_none_or(|healing| healing.is_finished) {
            *healing = Some(Healing::default());
            self.offsite.requests.healer_wakeup.notify_one();
        }
        Ok(())
    }
}
