//! The buffers that wait for one kind of memory. Each tenant has a queue of its own.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::{HolderId, Tenant};

#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    by_tenant: BTreeMap<Tenant, VecDeque<(u64, HolderId)>>,
    len: usize,
    next_ticket: u64,
    /// The waiter that could last not be served, and since when.
    blocked: Option<(HolderId, Duration)>,
}

impl WaitQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, tenant: Tenant, id: HolderId) {
        self.by_tenant.entry(tenant).or_default().push_back((self.next_ticket, id));
        self.next_ticket += 1;
        self.len += 1;
    }

    pub(super) fn remove(&mut self, tenant: Tenant, id: HolderId) {
        let Some(queue) = self.by_tenant.get_mut(&tenant) else { return };
        let Some(position) = queue.iter().position(|(_, waiter)| *waiter == id) else { return };
        queue.remove(position);
        self.len -= 1;
        self.blocked.take_if(|(blocked, _)| *blocked == id);
        if queue.is_empty() {
            self.by_tenant.remove(&tenant);
        }
    }

    /// Returns the earliest waiter of the tenant that holds least.
    pub(super) fn next(&self, held_bytes: impl Fn(Tenant) -> usize) -> Option<(Tenant, HolderId)> {
        let heads = self.by_tenant.iter().filter_map(|(tenant, queue)| Some((*tenant, *queue.front()?)));
        let next = heads.min_by_key(|(tenant, (ticket, _))| (held_bytes(*tenant), *ticket));
        next.map(|(tenant, (_, id))| (tenant, id))
    }

    /// Records that it is the turn of `id`, but no memory is free for it.
    pub(super) fn mark_blocked(&mut self, id: HolderId, now: Duration) {
        if self.blocked.is_none_or(|(blocked, _)| blocked != id) {
            self.blocked = Some((id, now));
        }
    }

    /// Returns the blocked waiter, and for how long it has been first in line.
    pub(super) fn blocked(&self, now: Duration) -> Option<(HolderId, Duration)> {
        self.blocked.map(|(id, since)| (id, now.saturating_sub(since)))
    }
}
