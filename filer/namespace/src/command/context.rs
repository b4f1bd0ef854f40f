//! The state that an operation works on while a command is applied.

use std::net::IpAddr;
use std::time::Duration;

use hay_common::ids::TenantId;
use hay_metadata::labels::NewLabels;
use hay_metadata::leases::WriteOptions;
use hay_metadata::scope::Scope;
use hay_metadata::tenants::Quota;

use crate::command::{Caller, Details, TokenHash};
use crate::limits::{LOG_TIME_LEAD_MAX, TIMESTAMP_LEAD_MAX};
use crate::rows::meter::{self, apply_round, charging_state};
use crate::rows::{Batch, Rows, RowsError, read};
use crate::schema::charging::usage_day;
use crate::schema::keys;
use crate::schema::values::{
    Actor, Content, Counters, LogTimeRow, ObjectOperation, Row, TenantRow, UsageRow,
};

/// The state-machine version from which timestamps may lead the log time by [`TIMESTAMP_LEAD_MAX`].
pub(crate) const LONG_LEAD_SINCE: u8 = 10;

/// The batch to which a command is applied, with the command's time and caller.
pub(crate) struct Context<'c, 'b> {
    pub batch: &'c mut Batch<'b>,
    /// The proposer's wall-clock time.
    pub wall_ms: u64,
    /// When another store wrote the version that the command creates.
    pub original_ms: Option<u64>,
    /// The log time: a replicated clock that never decreases, in ms since the Unix epoch.
    pub log_ms: u64,
    /// The active state-machine version. A change in behaviour applies only from the version that
    /// introduced it.
    pub version: u8,
    /// See [`LogTimeRow::ship_epoch`].
    pub ship_epoch: Option<u64>,
    /// See [`LogTimeRow::rules_epoch`].
    pub rules_epoch: u64,
    /// The caller's token and request id, for commands that are audited.
    pub audited_caller: Option<(TokenHash, Option<u64>)>,
    /// Whether the command may reference other tenants' copies. See [`crate::contents::cross_tenant`].
    pub across_tenants: bool,
    pub details: Details,
    pub options: WriteOptions,
    /// For the file that a native command writes.
    pub labels: Option<NewLabels>,
    /// See [`super::Op::WithOptions`].
    pub suggested_type: Option<String>,
    /// For the change feed, which shortens a principal of the changed tree to [`Actor::Local`].
    pub actor: Actor,
    /// For the change feed.
    pub client_address: Option<IpAddr>,
    /// Whether the command comes from the holder of a link that the caller created.
    pub is_link: bool,
    /// See [`super::Op::Scoped`].
    pub scope: Option<Scope>,
    /// See [`super::Op::FromMirror`].
    pub mirror_run: Option<u64>,
    /// The event of the objects that the command creates.
    pub operation: ObjectOperation,
    /// The counters as updated so far. Cached because one command may update them several times.
    pub counters: Option<Counters>,
    /// The contents to release when the command finishes, because a snapshot may need them first.
    pub deferred_releases: Vec<(TenantId, Content)>,
    /// The trees that may have crossed a limit, each with its quota before the command.
    pub changed_quotas: Vec<(TenantId, Quota)>,
}

impl Context<'_, '_> {
    /// The caller of the native command that is being applied.
    pub fn caller(&self, token: TokenHash, tree: Option<TenantId>) -> Caller {
        Caller { connection: self.details.connection, scope: self.scope, ..Caller::new(token, tree) }
    }

    pub fn log_row(&self) -> LogTimeRow {
        let Self { log_ms: ms, version, ship_epoch, rules_epoch, .. } = *self;
        LogTimeRow { ms, version, ship_epoch, rules_epoch }
    }

    pub fn read<R: Row>(&self, key: &[u8]) -> Result<Option<R>, RowsError> {
        read(self.batch, key)
    }

    pub fn exists(&self, key: &[u8]) -> Result<bool, RowsError> {
        Ok(self.batch.get(key)?.is_some())
    }

    /// Whether a snapshot of the tree is being created.
    pub fn is_capturing(&self, tenant: TenantId) -> Result<bool, RowsError> {
        Ok(self.read::<TenantRow>(&keys::tenant(tenant))?.is_some_and(|row| row.is_capturing))
    }

    /// Undoes what the command has done so far.
    pub fn rollback(&mut self) {
        self.counters = None;
        self.deferred_releases.clear();
        self.changed_quotas.clear();
        self.batch.rollback();
    }

    /// The modification time of the versions that the command creates.
    pub fn modified_ms(&self) -> u64 {
        self.original_ms.unwrap_or(self.wall_ms)
    }

    /// The timestamp shown to users: the proposer's clock, but never before the log time. It is capped, so that
    /// a briefly wrong clock cannot date records or extend locks by decades.
    pub fn timestamp_ms(&self) -> u64 {
        self.clock_within(if self.version < LONG_LEAD_SINCE { LOG_TIME_LEAD_MAX } else { TIMESTAMP_LEAD_MAX })
    }

    /// Returns the log time at which `lifetime` ends. Log time runs fast while it catches up with the wall
    /// clock, so the lifetime starts at the timestamp.
    pub fn expiry_after(&self, lifetime: Duration) -> u64 {
        self.timestamp_ms().saturating_add(lifetime.as_millis() as u64)
    }

    /// Like `expiry_after`, for a lifetime of at most a day whose end is never compared with a wall clock. Even
    /// at its fastest, log time takes more than a day to cover the shorter lead.
    pub fn internal_expiry_after(&self, lifetime: Duration) -> u64 {
        self.clock_within(LOG_TIME_LEAD_MAX).saturating_add(lifetime.as_millis() as u64)
    }

    fn clock_within(&self, lead_max: Duration) -> u64 {
        self.wall_ms.clamp(self.log_ms, self.log_ms.saturating_add(lead_max.as_millis() as u64))
    }

    pub fn counters(&self) -> Result<Counters, RowsError> {
        match self.counters {
            Some(counters) => Ok(counters),
            None => Ok(self.read(&keys::counters())?.unwrap_or_default()),
        }
    }

    /// Updates the counters. They are written when the command finishes.
    pub fn update_counters(&mut self, change: impl FnOnce(&mut Counters)) -> Result<(), RowsError> {
        let mut counters = self.counters()?;
        change(&mut counters);
        self.counters = Some(counters);
        Ok(())
    }

    /// Accrues the tenant's storage use up to now, then applies `change` to its usage row.
    pub fn update_usage(
        &mut self,
        tenant: TenantId,
        change: impl FnOnce(&mut UsageRow),
    ) -> Result<(), RowsError> {
        let key = keys::usage(tenant);
        let mut usage: UsageRow = self.read(&key)?.unwrap_or_default();
        advance_meter(self, tenant, &mut usage)?;
        let quota = usage.quota;
        change(&mut usage);
        let has_limits = quota != Quota::default() || usage.quota != quota;
        if has_limits && self.changed_quotas.iter().all(|(tree, _)| *tree != tenant) {
            self.changed_quotas.push((tenant, quota));
        }
        self.batch.put(key, &usage);
        Ok(())
    }
}

/// Advances a tenant's meter. Call this before changing the usage. A new meter starts at the last completed
/// round, so that its tenant's data is charged from the next round on, like other tenants' new data.
pub(crate) fn advance_meter(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    usage: &mut UsageRow,
) -> Result<(), RowsError> {
    let (now_ms, is_new) = (context.log_ms, usage.meter.is_none());
    if context.version < meter::SINCE || usage.meter.is_some_and(|meter| meter.until_ms == now_ms) {
        return Ok(());
    }
    meter::run(usage, now_ms, |day_ms, day| context.batch.put(usage_day(day_ms, tenant), &day));
    if let Some(meter) = usage.meter.as_mut().filter(|_| is_new) {
        apply_round(&charging_state(context.batch)?, meter);
    }
    Ok(())
}
