//! The requests with which a mirror claims the fence of its target.

use hay_api::{self as api, FenceRole};
use hay_transfer_types::Error;

use super::fence::{Applicant, Refusal};
use super::site::Site;
use crate::plan::filter::Filter;

/// A fence that admits a mirror, and the request that claims it.
pub struct Claim {
    pub role: FenceRole,
    request: api::ClaimFenceRequest,
}

impl Claim {
    /// Changes nothing, because a claim stops the mirror that holds the fence.
    pub async fn prepare(
        source: &Site,
        target: &Site,
        filter: &Filter,
    ) -> Result<Result<Self, Refusal>, Error> {
        let Some(fence) = target.found(target.client.fence(&target.root).await)?.flatten() else {
            return Ok(Err(Refusal::NotFenced));
        };
        let role = fence.settings.role;
        let caller = target.client.whoami().await.map_err(|error| target.error(error))?;
        let source_id = source.id().await?;
        let applicant = Applicant { user: caller.user.as_deref(), source_id: &source_id, filter };
        let admitted = applicant.check(&fence.settings);
        let run = target.client.random().u64();
        let request = api::ClaimFenceRequest { revision: fence.revision, source: source_id, run };
        Ok(admitted.map(|()| Self { role, request }))
    }

    pub fn run(&self) -> u64 {
        self.request.run
    }

    pub async fn send(&self, target: &Site) -> Result<(), Error> {
        target.client.claim_fence(&target.root, &self.request).await.map_err(|error| target.error(error))
    }
}
