//! The holdings and queues of one pool. Time is passed in, and waiters are opaque.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use hay_common::ids::TenantId;

use crate::Owner;
use crate::admission::{Demand, Size};

/// Identifies a waiter. Tickets rise in the order of arrival.
pub(crate) type Ticket = u64;

struct Waiter<W> {
    ticket: Ticket,
    units: usize,
    handle: W,
}

struct Key<W> {
    held: usize,
    /// When the key was last served from its queue, on the scale of tickets.
    served_at: Ticket,
    queue: VecDeque<Waiter<W>>,
}

struct Tenant<W> {
    held: usize,
    waiting: usize,
    /// The sum of units multiplied by the microseconds for which they were held.
    used: u128,
    keys: BTreeMap<u64, Key<W>>,
}

impl<W> Tenant<W> {
    /// Returns the key whose turn it is, and its first waiter.
    fn next_waiter(&self) -> Option<(u64, &Waiter<W>)> {
        let heads = self.keys.iter().filter_map(|(id, key)| Some((*id, key, key.queue.front()?)));
        let next = heads.min_by_key(|(_, key, waiter)| (key.held, key.served_at, waiter.ticket));
        next.map(|(id, _, waiter)| (id, waiter))
    }
}

pub(crate) struct State<W> {
    pub(crate) size: Size,
    pub(crate) held: usize,
    pub(crate) waiting: usize,
    /// Only tenants and keys that hold units or wait have an entry. They are few, so a search costs less than a hash.
    tenants: BTreeMap<Option<TenantId>, Tenant<W>>,
    waiting_tenants: BTreeSet<Option<TenantId>>,
    /// The use at which a tenant starts, so that an idle tenant saves no credit.
    used_floor: u128,
    next_ticket: Ticket,
}

impl<W> State<W> {
    pub(crate) fn new(size: Size) -> Self {
        Self {
            size,
            held: 0,
            waiting: 0,
            tenants: BTreeMap::new(),
            waiting_tenants: BTreeSet::new(),
            used_floor: 0,
            next_ticket: 1,
        }
    }

    pub(crate) fn tenant_count(&self) -> usize {
        self.tenants.len()
    }

    pub(crate) fn waiting_of(&self, tenant: Option<TenantId>) -> usize {
        self.tenants.get(&tenant).map_or(0, |tenant| tenant.waiting)
    }

    /// Returns the tenant that holds most, and how much.
    pub(crate) fn largest_holder(&self) -> Option<(Option<TenantId>, usize)> {
        self.tenants.iter().map(|(id, tenant)| (*id, tenant.held)).max_by_key(|&(id, held)| (held, id))
    }

    /// Takes units without queueing. Free capacity goes to the waiters first.
    pub(crate) fn try_take(&mut self, owner: Owner, units: usize) -> bool {
        let is_free = self.waiting == 0 && self.size.has_free(self.held, units);
        let is_admitted = is_free || self.reserve_covers(owner, units);
        if is_admitted {
            self.add(owner, units);
        }
        is_admitted
    }

    pub(crate) fn enqueue(&mut self, owner: Owner, units: usize, handle: W) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.waiting += 1;
        self.waiting_tenants.insert(owner.tenant);
        let tenant = self.tenant(owner);
        tenant.waiting += 1;
        key_of(tenant, owner).queue.push_back(Waiter { ticket, units, handle });
        ticket
    }

    /// Removes a waiter. Returns `None` if it has already been served.
    pub(crate) fn dequeue(&mut self, owner: Owner, ticket: Ticket) -> Option<W> {
        let tenant = self.tenants.get_mut(&owner.tenant)?;
        let queue = &mut tenant.keys.get_mut(&owner.key)?.queue;
        let waiter = queue.remove(queue.binary_search_by_key(&ticket, |waiter| waiter.ticket).ok()?)?;
        tenant.waiting -= 1;
        self.waiting -= 1;
        if tenant.waiting == 0 {
            self.waiting_tenants.remove(&owner.tenant);
        }
        self.forget_if_idle(owner);
        Some(waiter.handle)
    }

    pub(crate) fn release(&mut self, owner: Owner, units: usize, held_for: Duration) {
        self.held -= units;
        let tenant = self.tenant(owner);
        tenant.held -= units;
        tenant.used += units as u128 * held_for.as_micros();
        key_of(tenant, owner).held -= units;
        self.forget_if_idle(owner);
    }

    /// Gives units to the next waiter that can have them, and returns its handle.
    ///
    /// Free capacity is kept for the tenant that holds least and has used least, so that small requests cannot
    /// starve a large one. The other tenants can still draw on the reserve.
    pub(crate) fn serve_next(&mut self) -> Option<W> {
        let mut candidates: Vec<_> = (self.waiting_tenants.iter())
            .filter_map(|id| {
                let tenant = self.tenants.get(id)?;
                let (key, waiter) = tenant.next_waiter()?;
                Some(((tenant.held, tenant.used, waiter.ticket), Owner { tenant: *id, key }, waiter.units))
            })
            .collect();
        candidates.sort_unstable_by_key(|(rank, ..)| *rank);
        let least_used = candidates.iter().map(|((_, used, _), ..)| *used).min()?;
        let (_, &((.., ticket), owner, units)) =
            candidates.iter().enumerate().find(|(position, candidate)| {
                let (_, owner, units) = **candidate;
                (*position == 0 && self.size.has_free(self.held, units)) || self.reserve_covers(owner, units)
            })?;
        self.used_floor = self.used_floor.max(least_used);
        self.add(owner, units);
        let now = self.next_ticket;
        self.next_ticket += 1;
        key_of(self.tenant(owner), owner).served_at = now;
        self.dequeue(owner, ticket)
    }

    fn reserve_covers(&self, owner: Owner, units: usize) -> bool {
        if self.size.reserve == 0 {
            return false;
        }
        let tenant = self.tenants.get(&owner.tenant);
        let other_keys_held = tenant.and_then(|tenant| {
            let own = tenant.keys.get(&owner.key).map_or(0, |key| key.held);
            let busiest = tenant.keys.values().map(|key| key.held).max()?;
            (own < busiest).then(|| tenant.held - busiest)
        });
        self.size.reserve_covers(Demand {
            units,
            pool_held: self.held,
            tenants: self.tenants.len() + usize::from(tenant.is_none()),
            tenant_held: tenant.map_or(0, |tenant| tenant.held),
            other_keys_held,
        })
    }

    fn add(&mut self, owner: Owner, units: usize) {
        self.held += units;
        let tenant = self.tenant(owner);
        tenant.held += units;
        key_of(tenant, owner).held += units;
    }

    fn tenant(&mut self, owner: Owner) -> &mut Tenant<W> {
        let used = self.used_floor;
        let new = || Tenant { held: 0, waiting: 0, used, keys: BTreeMap::new() };
        self.tenants.entry(owner.tenant).or_insert_with(new)
    }

    fn forget_if_idle(&mut self, owner: Owner) {
        let Some(tenant) = self.tenants.get_mut(&owner.tenant) else { return };
        if tenant.held == 0 && tenant.waiting == 0 {
            self.tenants.remove(&owner.tenant);
        } else if tenant.keys.get(&owner.key).is_some_and(|key| key.held == 0 && key.queue.is_empty()) {
            tenant.keys.remove(&owner.key);
        }
    }
}

fn key_of<W>(tenant: &mut Tenant<W>, owner: Owner) -> &mut Key<W> {
    tenant.keys.entry(owner.key).or_insert_with(|| Key { held: 0, served_at: 0, queue: VecDeque::new() })
}
