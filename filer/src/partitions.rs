//! Divides background work into partitions, which the filers of a distributed database lease
//! (docs/design/partitioning.md). With the other backends, the leader holds all of them.
//!
//! In the distributed mode, most of the leader's own jobs rely on sharing a process: for example, the collector
//! lengthens its grace period when `log-time` sees a clock jump. Webhooks stay there because each change of filer
//! could repeat events.

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_namespace::command::Op;
use hay_namespace::rows::{Order, Rows, RowsError, Visit, Walk};
use hay_namespace::schema::jobs::Partition;
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};

/// The release of references is not divided. It runs on the holder of this partition.
pub(crate) const REFERENCE_RELEASE: Partition = Partition(15);
/// Likewise for metering and charging.
pub(crate) const CHARGING: Partition = Partition(7);

/// The families from which jobs take tenants' work, each with the offset of the tenant in its keys.
const WORK_FAMILIES: [(Family, usize); 6] = [
    (Family::QuotaScan, 1),
    (Family::PendingRenames, 1),
    (Family::LeafDedup, 1),
    (Family::BucketLifecycle, 1),
    (Family::SavedTask, 1 + size_of::<u64>()),
    (Family::ChangeExpiry, 1 + size_of::<u64>()),
];

/// Returns the partition whose holder may apply a background command, or `None` for one of the leader's.
pub(crate) fn partition_of(op: &Op) -> Option<Partition> {
    match op {
        Op::MoveEntries { tenant, .. }
        | Op::SweepSaved { tenant, .. }
        | Op::CountQuota { tenant, .. }
        | Op::DedupLeaf { tenant, .. }
        | Op::ExpireFeed { tenant, .. } => Some(Partition::of_tenant(*tenant)),
        Op::Lifecycle(expiry) => Some(Partition::of_tenant(expiry.tenant)),
        Op::Merge(merge) => Some(Partition::of_content(&merge.hash)),
        Op::UpdateMergeQueue { copies, .. } => copies.first().map(|copy| Partition::of_content(&copy.0)),
        Op::SaveCursor { partition, .. } => Some(*partition),
        Op::Drain | Op::ClearTenants => Some(REFERENCE_RELEASE),
        Op::Meter(_) => Some(CHARGING),
        _ => None,
    }
}

/// A set of partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Partitions(u16);

impl FromIterator<Partition> for Partitions {
    fn from_iter<I: IntoIterator<Item = Partition>>(partitions: I) -> Self {
        Self(partitions.into_iter().fold(0, |bits, partition| bits | (1 << partition.0)))
    }
}

impl Partitions {
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn contains(self, partition: Partition) -> bool {
        self.0 & (1 << partition.0) != 0
    }

    /// Hides the work of tenants in other partitions from scans.
    pub fn filter(self, rows: &dyn Rows) -> impl Rows {
        FilteredRows { rows, held: self }
    }
}

struct FilteredRows<'r> {
    rows: &'r dyn Rows,
    held: Partitions,
}

impl Rows for FilteredRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.rows.get(key)
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.rows.prefetch(keys)
    }

    fn clock_ms(&self) -> u64 {
        self.rows.clock_ms()
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let family = WORK_FAMILIES.iter().find(|family| range.start.first() == Some(&(family.0 as u8)));
        let (Some(&(_, offset)), Order::Forward) = (family, order) else {
            return self.rows.walk(range, order, visit);
        };
        let mut skipped = Key::new();
        self.rows.walk(range, order, &mut |key, value| {
            let prefix = key.get(..offset + ID_BYTES).unwrap_or_default();
            let tenant = prefix.get(offset..).and_then(TenantId::from_slice);
            if tenant.is_none_or(|tenant| self.held.contains(Partition::of_tenant(tenant))) {
                return visit(key, value);
            }
            // Seek only past a run of rows, because a scan that seeks reads small pages.
            let is_run = std::mem::replace(&mut skipped, prefix.to_vec()) == prefix;
            Ok(if is_run { Walk::Seek(keys::under(prefix.to_vec()).end) } else { Walk::Continue })
        })
    }
}

/// Gives each filer in `live` an equal number of partitions, and moves as few as possible.
pub(crate) fn rebalance(holders: &mut [i64; Partition::COUNT], live: &[i64]) {
    loop {
        let load = |filer: &i64| holders.iter().filter(|holder| *holder == filer).count();
        let Some(idlest) = live.iter().copied().min_by_key(load) else { return };
        let busiest = live.iter().copied().max_by_key(load).filter(|filer| load(filer) > load(&idlest) + 1);
        let from = holders.iter().copied().find(|holder| !live.contains(holder)).or(busiest);
        let Some(holder) = holders.iter_mut().rfind(|holder| Some(**holder) == from) else { return };
        *holder = idlest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_partitions_of_a_joining_or_leaving_filer_move() {
        let (mut holders, mut live) = ([0; Partition::COUNT], Vec::new());
        for filer in (1..=20).chain(1..20) {
            if live.contains(&filer) {
                live.retain(|other| *other != filer)
            } else {
                live.push(filer)
            }
            let before = holders;
            rebalance(&mut holders, &live);
            for (old, new) in before.into_iter().zip(holders) {
                assert!(live.contains(&new) && (old == new || old == filer || new == filer));
            }
            let loads = live.iter().map(|filer| holders.iter().filter(|holder| *holder == filer).count());
            assert!(loads.clone().max().unwrap() <= loads.min().unwrap() + 1, "{holders:?}");
        }
    }
}
