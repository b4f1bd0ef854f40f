//! The two directories of a mirror, and what all its rounds share.

use hay_common::clock::SharedClock;
use hay_transfer_types::Error;

use super::claim::Claim;
use super::fence::Refusal;
use super::labels;
use super::listings::Listings;
use super::site::{Site, write_options};
use crate::file::copy::Copier;
use crate::plan::filter::Filter;
use crate::plan::sync::{self, Direction, Options, Plan};

#[derive(Debug, Clone)]
pub struct Settings {
    pub filter: Filter,
    /// Whether to delete what the source lacks.
    pub delete: bool,
    pub jobs: usize,
    /// The clients' limit in bytes per second, which sizes the batches.
    pub bandwidth: Option<u64>,
    pub is_dry_run: bool,
}

pub struct Mirror {
    pub source: Site,
    pub target: Site,
    /// Without a claim, a single run writes like any other client.
    pub(super) claim: Result<Claim, Refusal>,
    pub(super) options: Options,
    pub(super) copier: Copier,
    pub(super) jobs: usize,
    pub(super) bandwidth: Option<u64>,
    pub(super) is_dry_run: bool,
    pub(super) clock: SharedClock,
}

impl Mirror {
    /// Finds the real paths of both directories, and checks that the mirror would not change its own source.
    pub async fn connect(
        mut source: Site,
        mut target: Site,
        settings: Settings,
        clock: SharedClock,
    ) -> Result<Self, Error> {
        let Settings { filter, delete, jobs, bandwidth, is_dry_run } = settings;
        if target.is_saved() {
            return Err(Error::usage("a snapshot is read-only; name a directory").about(&target.label));
        }
        tokio::try_join!(source.resolve(), target.resolve())?;
        source.check_root().await?;
        if source.overlaps(&target).await? {
            return Err(Error::usage(format!(
                "{} and {} overlap in one store; choose a target outside the source, or check both profiles",
                source.label, target.label
            )));
        }
        let claim = Claim::prepare(&source, &target, &filter).await?;
        target.run = claim.as_ref().ok().map(Claim::run);
        target.client = target.client.with_write_options(write_options(&target));
        let options =
            Options { direction: Direction::Mirror, filter, delete, checksum: false, preserve: true };
        let copier = Copier::new(&source.client, &target.client, jobs, bandwidth, &clock);
        Ok(Self { source, target, claim, options, copier, jobs, bandwidth, is_dry_run, clock })
    }

    /// Lists both directories completely.
    pub async fn list(&self) -> Result<Listings, Error> {
        let mut listings = Listings::of_everything(&self.source, &self.target, &self.options.filter).await?;
        self.compare_labels(&mut listings).await?;
        self.source.check_root().await?;
        Ok(listings)
    }

    /// Completes listings, which do not show headers and tags.
    pub(super) async fn compare_labels(&self, listings: &mut Listings) -> Result<(), Error> {
        labels::compare(&self.source, &self.target, &self.options.filter, self.jobs, listings).await
    }

    /// Why a single run must not start: it is the fence's mirror, and would change paths that others write. The store
    /// cannot tell it from those writers.
    pub fn single_run_refusal(&self) -> Option<Refusal> {
        let refusal = self.claim.as_ref().err();
        refusal.filter(|refusal| matches!(refusal, Refusal::Promoted | Refusal::OtherPatterns)).cloned()
    }

    /// Lets a single run write a target whose fence admits it. That stops the following mirror, which a run without
    /// changes must not do.
    pub async fn claim_fence(&self, plan: &Plan<'_>) -> Result<(), Error> {
        match &self.claim {
            Ok(claim) if plan.has_changes() && !self.is_dry_run => claim.send(&self.target).await,
            _ => Ok(()),
        }
    }

    pub fn plan<'a>(&self, listings: &'a Listings) -> Plan<'a> {
        sync::plan(&listings.source, &listings.target, &self.options)
    }
}
