//! Advisory locks that determine which transactions run concurrently.
//!
//! Before it reads any rows, every transaction takes these locks in order:
//!
//! 1. The global lock, which is shared unless the transaction is exclusive.
//!
//! 2. For tenant commands, the tenant's lock, so that they queue instead of aborting each other. Tenants of one
//!    *lane* can share a transaction, which takes their locks in ascending order. A background command takes
//!    those of its [`ContendedTenants`].
//!
//! 3. Unless it is exclusive, the lock of a counter stripe that no other transaction uses.
//!
//! Correctness comes mostly from serializable isolation (docs/design/partitioning.md), and the locks avoid
//! wasted work. Only sessions and exclusive commands depend on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use hay_common::ids::TenantId;
use hay_namespace::schema::keys::{Family, ID_BYTES, Key};
use parking_lot::Mutex;

use crate::limits::POSTGRES_CONTENDED_TENANTS_MAX;
use crate::postgres::sql::tables::{TENANT, table_of};

/// Number of lanes. The last byte of a tenant's id selects its lane.
const LANES: u8 = 16;

/// Key of the global advisory lock. Advisory locks are scoped to one database.
const GLOBAL_LOCK_KEY: i64 = 0x6861_7973_746f_7265;
/// First half of a tenant's lock key. The second half is the last 31 bits of the tenant's id.
const TENANT_LOCK_KEY: i32 = 0x6861_7974;
/// First half of a counter stripe's lock key. The second half is the stripe number.
const STRIPE_LOCK_KEY: i32 = 0x6861_7975;

/// The tenant whose lock a command with an unknown token takes.
pub(crate) const UNKNOWN_TENANT: TenantId = TenantId(uuid::Uuid::nil());

/// The concurrency mode of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum LockMode {
    /// Concurrent with transactions of other tenants.
    Tenant(TenantId),
    /// Concurrent with all tenants.
    Background,
    /// Like `Background`, for opening sessions, which depends on their number.
    Sessions,
    /// No other write is in progress.
    Exclusive,
}

impl LockMode {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tenant(_) => "tenant",
            Self::Background => "background",
            Self::Sessions => "sessions",
            Self::Exclusive => "exclusive",
        }
    }

    /// Returns the tenant's lane.
    pub fn lane(self) -> Option<u8> {
        let Self::Tenant(tenant) = self else { return None };
        tenant.as_bytes().last().map(|last| last % LANES)
    }

    /// Returns the SQL that takes the locks.
    pub fn lock(self) -> String {
        self.lock_with([])
    }

    /// Like [`LockMode::lock`], and also locks `others`.
    pub fn lock_with(self, others: impl IntoIterator<Item = TenantId>) -> String {
        let tenant = match self {
            Self::Tenant(tenant) => Some(tenant),
            Self::Background | Self::Sessions => None,
            Self::Exclusive => return format!("SELECT pg_advisory_lock({GLOBAL_LOCK_KEY})"),
        };
        let id = |tenant: TenantId| {
            let [.., a, b, c, d] = *tenant.as_bytes();
            u32::from_be_bytes([a & 0x7f, b, c, d])
        };
        let ids: BTreeSet<u32> = others.into_iter().chain(tenant).map(id).collect();
        let mut sql = format!("SELECT pg_advisory_lock_shared({GLOBAL_LOCK_KEY})");
        sql.extend(ids.iter().map(|id| format!("; SELECT pg_advisory_lock({TENANT_LOCK_KEY}, {id})")));
        sql
    }

    /// Returns the query that locks and returns the counter stripe that the transaction writes. It must run
    /// before the transaction begins, so that the snapshot includes the stripe's last update.
    pub fn lock_stripe(self) -> String {
        match self {
            // The stripes up to `LANES` keep the values of older releases. The series is produced lazily,
            // so this locks only the first free number, and there are never more stripes than concurrent
            // transactions.
            Self::Tenant(_) | Self::Background | Self::Sessions => format!(
                "SELECT n FROM (SELECT generate_series({LANES} + 1, 1000000) AS n) AS stripes \
                 WHERE pg_try_advisory_lock({STRIPE_LOCK_KEY}, n) LIMIT 1"
            ),
            Self::Exclusive => "SELECT 0".to_owned(),
        }
    }
}

/// The tenants whose rows the earlier attempts of a background command have used. The next attempt takes their
/// locks, because it would otherwise always lose to the short transactions of a busy tenant.
#[derive(Clone, Default)]
pub(crate) struct ContendedTenants(Arc<Mutex<BTreeSet<TenantId>>>);

impl ContendedTenants {
    pub fn add_owners<'k>(&self, keys: impl Iterator<Item = &'k Key>) {
        let has_owner =
            |family: &u8| table_of(*family).first_key == TENANT || *family == Family::AuditChain as u8;
        let mut tenants = self.0.lock();
        for key in keys.filter(|key| key.first().is_some_and(has_owner)) {
            if tenants.len() < POSTGRES_CONTENDED_TENANTS_MAX {
                tenants.extend(key.get(1..=ID_BYTES).and_then(TenantId::from_slice));
            }
        }
    }

    pub fn get(&self) -> BTreeSet<TenantId> {
        self.0.lock().clone()
    }
}

/// Returns the SQL that makes a reader wait for writers, for databases without a common snapshot.
pub(crate) fn reader_lock() -> String {
    format!("SELECT pg_advisory_lock_shared({GLOBAL_LOCK_KEY})")
}

/// Releases all advisory locks of the connection.
pub(crate) const UNLOCK: &str = "SELECT pg_advisory_unlock_all()";

/// Selects the isolation level for this database.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Isolation {
    /// True if the database distributes tables over nodes that have no common snapshot.
    pub is_citus: bool,
}

impl Isolation {
    pub fn begin(self) -> &'static str {
        match self.is_citus {
            false => "BEGIN ISOLATION LEVEL SERIALIZABLE",
            // On Citus, all transactions are exclusive, and each statement sees all earlier
            // commits.
            true => "BEGIN ISOLATION LEVEL READ COMMITTED",
        }
    }
}
