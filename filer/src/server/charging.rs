//! Background job that closes the usage meters at the end of each day and apportions the charges for shared
//! contents, plus the usage queries. Only the leader runs the job. Each step stores its progress, so a new
//! leader can resume.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::audit::Action as Deed;
use hay_common::charging::Charging;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, TenantId};
use hay_namespace::apply::{Refusal, log_time};
use hay_namespace::charging::contents::{ContentReport, content};
use hay_namespace::charging::reckon::{Page, page};
use hay_namespace::charging::report::{Period, UsageReport, charging, report};
use hay_namespace::charging::shared::{SharedContent, SharedQuery, contents};
use hay_namespace::charging::{Metering, Next, Reckoned, SINCE, behind, is_due, state};
use hay_namespace::command::{Caller, Op, Reply, TokenHash};
use hay_namespace::rows::Rows;
use hay_namespace::schema::charging::{ChargingRow, Place};

use super::agreement::look;
use super::background::not_leading;
use super::core::{Core, unexpected};
use crate::limits::{
    CHANGES_FORGETS_MAX, METERS_AT_ONCE, RECKON_EVERY, RECKON_LOOK_MAX, RECKON_NOTED_EVERY,
    RECKON_REST_FACTOR, USAGE_FORGOTTEN_MAX, USAGE_LOOK_EVERY,
};
use crate::store::Effort;

const DAY_MS: u64 = 24 * 3600 * 1000;

/// The day and the charging run for which this filer has updated all meters.
type Ran = Option<(u64, u64)>;

/// Runs the job while this filer is the leader.
pub(super) async fn attend(core: Arc<Core>) {
    let mut leading = core.group.leading();
    while leading.wait_for(Option::is_some).await.is_ok() {
        let mut ran = None;
        while leading.borrow().is_some() {
            if let Err(failure) = core.keep_accounts(&mut ran).await
                && !not_leading(&failure)
            {
                tracing::warn!(%failure, "what tenants use was not accounted for; it will be later");
            }
            tokio::time::sleep(USAGE_LOOK_EVERY).await;
        }
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Core {
    /// Does the metering and charging work that is due. `ran` tracks what has been done.
    pub(super) async fn keep_accounts(&self, ran: &mut Ran) -> Result<(), Failure> {
        if self.reader.query(Effort::Small, look(self.state_version)).await? < SINCE {
            return Ok(());
        }
        let (state, now_ms) = self.charging_state().await?;
        let due = Some((now_ms / DAY_MS, state.done));
        if *ran != due {
            self.run_meters().await?;
            self.forget_usage().await?;
            *ran = due;
        }
        let is_old = now_ms >= state.done_ms.saturating_add(ms(RECKON_EVERY));
        if state.mode != Charging::Full && (state.at.is_some() || is_old) {
            self.reckon().await?;
        }
        Ok(())
    }

    async fn charging_state(&self) -> Result<(ChargingRow, u64), Failure> {
        let look = |rows: &dyn Rows| Ok((state(rows)?, log_time(rows)?));
        self.reader.query(Effort::Small, look).await
    }

    async fn meter(&self, wanted: Metering) -> Result<(u64, bool), Failure> {
        match self.propose(Op::Meter(wanted)).await? {
            Reply::Swept { done, more } => Ok((done, more)),
            _ => Err(unexpected()),
        }
    }

    /// Updates the meters that have not run today or do not reflect the latest charging run.
    async fn run_meters(&self) -> Result<(), Failure> {
        let mut after = None;
        loop {
            let look = move |rows: &dyn Rows| behind(rows, after, METERS_AT_ONCE).map_err(Refusal::from);
            let (tenants, next) = self.reader.query(Effort::Large, look).await?;
            if !tenants.is_empty() {
                self.meter(Metering::Run { tenants }).await?;
            }
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Expires daily records older than the retention period. A large backlog is left for the next day.
    async fn forget_usage(&self) -> Result<(), Failure> {
        let kept_ms = ms(self.usage_kept);
        let is_due = move |rows: &dyn Rows| is_due(rows, kept_ms).map_err(Refusal::from);
        for _ in 0..CHANGES_FORGETS_MAX {
            if !self.reader.query(Effort::Small, is_due).await? {
                break;
            }
            self.meter(Metering::Forget { kept_ms, max: USAGE_FORGOTTEN_MAX }).await?;
        }
        Ok(())
    }

    /// Scans all contents to compute the charges, resuming from the saved position.
    async fn reckon(&self) -> Result<(), Failure> {
        let (ChargingRow { mode: by, mut at, .. }, _) = self.charging_state().await?;
        if at.is_some_and(|at| at.part > 0) {
            // The previous run saved its last results for only some tenants. Resuming would charge those
            // twice, so start over.
            let anew = Reckoned { by, at, found: Vec::new(), next: Next::Anew };
            if self.meter(Metering::Reckon(anew)).await?.0 == 0 {
                return Ok(());
            }
            at = self.charging_state().await?.0.at;
        }
        let (mut found, mut noted) = (BTreeMap::new(), self.clock.monotonic());
        let mut from = at.map_or(ContentHash([0; 32]), |at| at.from);
        loop {
            let begun = self.clock.monotonic();
            let look = move |rows: &dyn Rows| page(rows, by, &from, RECKON_LOOK_MAX).map_err(Refusal::from);
            let Page { found: more, next } = self.reader.query(Effort::Large, look).await?;
            for (tenant, bytes) in more {
                *found.entry(tenant).or_insert(0) += bytes;
            }
            let now = self.clock.monotonic();
            if next.is_none() || now.saturating_sub(noted) >= RECKON_NOTED_EVERY {
                let end = next.map_or(Next::End, Next::From);
                at = self.note_reckoned((by, at), std::mem::take(&mut found), end).await?;
                noted = now;
                if at.is_none() {
                    return Ok(());
                }
            }
            from = next.unwrap_or(from);
            tokio::time::sleep(now.saturating_sub(begun) * RECKON_REST_FACTOR).await;
        }
    }

    /// Saves the results in batches of tenants and returns the new position. Returns `None` if the run is
    /// complete or has been superseded.
    async fn note_reckoned(
        &self,
        (by, mut at): (Charging, Option<Place>),
        found: BTreeMap<TenantId, u64>,
        end: Next,
    ) -> Result<Option<Place>, Failure> {
        let found: Vec<(TenantId, u64)> = found.into_iter().collect();
        let mut parts = found.chunks(METERS_AT_ONCE).peekable();
        loop {
            let found = parts.next().unwrap_or_default().to_vec();
            let is_last = parts.peek().is_none();
            let next = if is_last { end } else { Next::Same };
            if self.meter(Metering::Reckon(Reckoned { by, at, found, next })).await?.0 == 0 {
                return Ok(None);
            }
            // A run that was restarted in the meantime is back at the first content.
            let goes_on = |at: &Place| if is_last { next == Next::From(at.from) } else { at.part > 0 };
            at = self.charging_state().await?.0.at.filter(goes_on);
            if is_last || at.is_none() {
                return Ok(at);
            }
        }
    }

    /// Returns a tenant's usage report.
    pub async fn usage_report(&self, token: TokenHash, wanted: Period) -> Result<UsageReport, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| report(rows, &token, wanted)).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Returns the charging mode and the state of the charging job.
    pub async fn charging(&self, token: TokenHash) -> Result<ChargingRow, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Small, move |rows| charging(rows, &token)).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Returns the tenants that reference a content, and its copies.
    pub async fn content(&self, token: TokenHash, hash: ContentHash) -> Result<ContentReport, Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| content(rows, &token, &hash)).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Returns a page of the contents that a tenant has in common with others through shares, and the cursor
    /// of the next page.
    pub async fn shared_contents(
        &self,
        caller: Caller,
        wanted: SharedQuery,
    ) -> Result<(Vec<SharedContent>, Option<Vec<u8>>), Failure> {
        self.group.read_barrier().await?;
        let found = self.reader.query(Effort::Large, move |rows| contents(rows, caller, &wanted)).await;
        self.auditing.note(caller.token, (Deed::Read, ""), &found);
        found
    }
}
