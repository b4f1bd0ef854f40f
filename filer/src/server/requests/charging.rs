//! Records each tenant's usage at the end of each day, apportions the charges for shared contents, and serves
//! the usage queries. Each step stores its progress, so a new leader can resume.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::charging::Charging;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, TenantId};
use hay_jobs::Progress;
use hay_namespace::charging::apportion::{Page, page};
use hay_namespace::charging::contents::{ContentReport, content};
use hay_namespace::charging::report::{Period, UsageReport, charging, report};
use hay_namespace::charging::shared::{SharedContent, SharedQuery, contents};
use hay_namespace::charging::{is_due, stale_meters};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::metering::{ChargeBatch, Metering, Next};
use hay_namespace::command::{Caller, Op, TokenHash};
use hay_namespace::log_state::log_time;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_namespace::rows::meter::charging_state;
use hay_namespace::schema::charging::{ChargingRow, RoundCursor};

use crate::limits::{
    CHARGING_CHECKPOINT_INTERVAL, CHARGING_INTERVAL, CHARGING_PAGE_ROWS_MAX, CHARGING_THROTTLE_FACTOR,
    EXPIRE_COMMANDS_MAX, METER_BATCH_MAX, USAGE_EXPIRE_BATCH_MAX,
};
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

const DAY_MS: u64 = 24 * 3600 * 1000;

/// The day and the charging run for which this filer has updated the usage meters of all tenants.
pub(crate) type MeteredUpTo = Option<(u64, u64)>;

/// Tenants per command on a distributed database, where the command conflicts with the writes of each.
const DISTRIBUTED_METER_BATCH_MAX: usize = 8;

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Core {
    /// Does the metering and charging work that is due. `metered` tracks how far the meters are up to date.
    pub(crate) async fn update_accounts(
        &self,
        metered: &mut MeteredUpTo,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let (state, now_ms) = self.charging_state().await?;
        let due = Some((now_ms / DAY_MS, state.effective_round));
        if *metered != due {
            self.run_meters().await?;
            self.expire_usage().await?;
            *metered = due;
        }
        let is_stale = now_ms >= state.effective_since_ms.saturating_add(millis(CHARGING_INTERVAL));
        if state.mode != Charging::Full && (state.cursor.is_some() || is_stale) {
            self.compute_charges(progress).await?;
        }
        Ok(())
    }

    fn meter_batch_max(&self) -> usize {
        match &self.backend {
            Backend::Postgres(postgres) if postgres.is_distributed() => DISTRIBUTED_METER_BATCH_MAX,
            _ => METER_BATCH_MAX,
        }
    }

    async fn charging_state(&self) -> Result<(ChargingRow, u64), Failure> {
        let query = |rows: &dyn Rows| Ok((charging_state(rows)?, log_time(rows)?));
        self.reader.query(Effort::Small, query).await
    }

    /// Updates the meters that have not run today or do not reflect the latest charging run.
    async fn run_meters(&self) -> Result<(), Failure> {
        let mut after = None;
        loop {
            let query =
                move |rows: &dyn Rows| stale_meters(rows, after, METER_BATCH_MAX).map_err(Refusal::from);
            let (tenants, next) = self.reader.query(Effort::Large, query).await?;
            for tenants in tenants.chunks(self.meter_batch_max()).map(<[_]>::to_vec) {
                self.propose_step(Op::Meter(Metering::Run { tenants })).await?;
            }
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Expires daily records older than the retention period. A large backlog is left for the next day.
    async fn expire_usage(&self) -> Result<(), Failure> {
        let kept_ms = millis(self.usage_retention);
        let is_due = move |rows: &dyn Rows| is_due(rows, kept_ms).map_err(Refusal::from);
        for _ in 0..EXPIRE_COMMANDS_MAX {
            if !self.reader.query(Effort::Small, is_due).await? {
                break;
            }
            self.propose_step(Op::Meter(Metering::Expire { kept_ms, max: USAGE_EXPIRE_BATCH_MAX })).await?;
        }
        Ok(())
    }

    /// Scans all contents to compute the charges, resuming from the saved position.
    async fn compute_charges(&self, progress: &Progress) -> Result<(), Failure> {
        progress.set_detail("apportioning the charges for shared contents");
        let (ChargingRow { mode, mut cursor, .. }, _) = self.charging_state().await?;
        if cursor.is_some_and(|cursor| cursor.part > 0) {
            // The previous run saved its last results for only some tenants. Resuming would charge those
            // twice, so start over.
            let restart = ChargeBatch { mode, cursor, charges: Vec::new(), next: Next::Restart };
            if self.propose_step(Op::Meter(Metering::Apportion(restart))).await?.done == 0 {
                return Ok(());
            }
            cursor = self.charging_state().await?.0.cursor;
        }
        let (mut charges, mut saved_at) = (BTreeMap::new(), self.clock.monotonic());
        let mut from = cursor.map_or(ContentHash([0; 32]), |cursor| cursor.from);
        loop {
            let started = self.clock.monotonic();
            let query =
                move |rows: &dyn Rows| page(rows, mode, &from, CHARGING_PAGE_ROWS_MAX).map_err(Refusal::from);
            let Page { charges: page_charges, next } = self.reader.query(Effort::Large, query).await?;
            for (tenant, bytes) in page_charges {
                *charges.entry(tenant).or_insert(0) += bytes;
            }
            let now = self.clock.monotonic();
            if next.is_none() || now.saturating_sub(saved_at) >= CHARGING_CHECKPOINT_INTERVAL {
                let end = next.map_or(Next::End, Next::From);
                cursor = self.save_charges(mode, cursor, std::mem::take(&mut charges), end).await?;
                saved_at = now;
                if cursor.is_none() {
                    return Ok(());
                }
            }
            from = next.unwrap_or(from);
            progress.throttle(now.saturating_sub(started) * CHARGING_THROTTLE_FACTOR).await;
        }
    }

    /// Saves the results in batches of tenants and returns the new position. Returns `None` if the run is
    /// complete or has been superseded.
    async fn save_charges(
        &self,
        mode: Charging,
        mut cursor: Option<RoundCursor>,
        charges: BTreeMap<TenantId, u64>,
        end: Next,
    ) -> Result<Option<RoundCursor>, Failure> {
        let charges: Vec<(TenantId, u64)> = charges.into_iter().collect();
        let mut parts = charges.chunks(self.meter_batch_max()).peekable();
        loop {
            let charges = parts.next().unwrap_or_default().to_vec();
            let is_last = parts.peek().is_none();
            let next = if is_last { end } else { Next::Same };
            let batch = ChargeBatch { mode, cursor, charges, next };
            if self.propose_step(Op::Meter(Metering::Apportion(batch))).await?.done == 0 {
                return Ok(None);
            }
            // A run that was restarted in the meantime is back at the first content.
            let is_same_run = |cursor: &RoundCursor| {
                if is_last { next == Next::From(cursor.from) } else { cursor.part > 0 }
            };
            cursor = self.charging_state().await?.0.cursor.filter(is_same_run);
            if is_last || cursor.is_none() {
                return Ok(cursor);
            }
        }
    }

    /// Returns a tenant's usage report.
    pub async fn usage_report(&self, token: TokenHash, request: Period) -> Result<UsageReport, Failure> {
        self.admin_read(token, Effort::Large, move |rows| report(rows, &token, request)).await
    }

    /// Returns the charging mode and the state of the charging job.
    pub async fn charging(&self, token: TokenHash) -> Result<ChargingRow, Failure> {
        self.admin_read(token, Effort::Small, move |rows| charging(rows, &token)).await
    }

    /// Returns the tenants that reference a content, and its copies.
    pub async fn content(&self, token: TokenHash, hash: ContentHash) -> Result<ContentReport, Failure> {
        self.admin_read(token, Effort::Large, move |rows| content(rows, &token, &hash)).await
    }

    /// Returns a page of the contents that a tenant has in common with others through shares, and the cursor
    /// of the next page.
    pub async fn shared_contents(
        &self,
        caller: Caller,
        request: SharedQuery,
    ) -> Result<(Vec<SharedContent>, Option<Vec<u8>>), Failure> {
        let list = move |rows: &dyn Rows| contents(rows, caller, &request);
        self.read_as(Caller::from(&caller.token), Attempt::READ, Effort::Large, list).await
    }
}
