//! Index of idle buffers, in the order in which their memory is reclaimed.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Holder, HolderId, Pool};

type TimeOrdered = BTreeSet<(Duration, HolderId)>;

/// Maintained alongside the holders, so that choosing among thousands needs no scan.
#[derive(Debug, Default)]
pub(super) struct IdleIndex {
    small: Queues,
    growing: Queues,
    slot: Queues,
}

#[derive(Debug, Default)]
struct Queues {
    /// Ordered by when they became idle.
    idle: TimeOrdered,
    /// The subset that only trickles, ordered by when they became slow.
    slow: TimeOrdered,
}

impl IdleIndex {
    pub(super) fn insert(&mut self, id: HolderId, holder: &Holder) {
        let Some(since) = holder.reclaimable_since() else { return };
        let queues = self.queues_mut(holder.pool);
        queues.idle.insert((since, id));
        if let Some(slow) = holder.slow_since {
            queues.slow.insert((slow, id));
        }
    }

    pub(super) fn remove(&mut self, id: HolderId, holder: &Holder) {
        let Some(since) = holder.reclaimable_since() else { return };
        let queues = self.queues_mut(holder.pool);
        queues.idle.remove(&(since, id));
        if let Some(slow) = holder.slow_since {
            queues.slow.remove(&(slow, id));
        }
    }

    /// Returns the candidates in these pools: first slow buffers, longest slow first, and then those idle
    /// since `idle_cutoff` or earlier, longest idle first.
    pub(super) fn reclaimable(
        &self,
        pools: &'static [Pool],
        idle_cutoff: Option<Duration>,
    ) -> impl Iterator<Item = HolderId> {
        let slow = pools.iter().flat_map(|p| self.queues(*p).slow.iter().copied());
        let mut slow: Vec<_> = slow.take(CANDIDATES_MAX).collect();
        slow.sort_unstable();
        let idle = pools.iter().flat_map(|p| {
            let is_idle_long_enough =
                |(since, _): &&(Duration, HolderId)| idle_cutoff.is_some_and(|u| *since <= u);
            self.queues(*p).idle.iter().take_while(is_idle_long_enough).take(CANDIDATES_MAX).copied()
        });
        let mut idle: Vec<_> = idle.collect();
        idle.sort_unstable();
        slow.into_iter().chain(idle).map(|(_, id)| id)
    }

    /// Returns the buffers in one pool that have been idle since `idle_cutoff` or earlier.
    pub(super) fn idle_in(&self, pool: Pool, idle_cutoff: Duration) -> impl Iterator<Item = HolderId> {
        self.queues(pool).idle.iter().take_while(move |(since, _)| *since <= idle_cutoff).map(|(_, id)| *id)
    }

    /// Whether no buffer is idle.
    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let all = [&self.small, &self.growing, &self.slot];
        all.iter().all(|q| q.idle.is_empty() && q.slow.is_empty())
    }

    fn queues(&self, pool: Pool) -> &Queues {
        match pool {
            Pool::Small => &self.small,
            Pool::Growing => &self.growing,
            Pool::Slot => &self.slot,
        }
    }

    fn queues_mut(&mut self, pool: Pool) -> &mut Queues {
        match pool {
            Pool::Small => &mut self.small,
            Pool::Growing => &mut self.growing,
            Pool::Slot => &mut self.slot,
        }
    }
}

/// Maximum candidates taken from each queue.
const CANDIDATES_MAX: usize = 8;
