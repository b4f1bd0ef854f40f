//! Predicts the rows that a transaction will read, for prefetching. See [`hay_namespace::ahead`].

use std::collections::BTreeSet;

use hay_common::ids::TenantId;

pub(super) use hay_namespace::ahead::client;
use hay_namespace::ahead::of_action;
use hay_namespace::command::{ChunkRef, ClientCommand, Proposal};
use hay_namespace::schema::keys::{self, Key};

/// Returns the keys that the commands are expected to read. Each command comes with its tenant, if known.
pub(super) fn wanted<'p>(commands: impl Iterator<Item = (&'p Proposal, Option<TenantId>)>) -> BTreeSet<Key> {
    let mut wanted = vec![keys::log_time()];
    for (proposal, tenant) in commands {
        let Some(command) = client(proposal) else { continue };
        wanted.push(keys::token(&command.token));
        if let Some(tenant) = tenant {
            wanted.extend([keys::tenant(tenant), keys::usage(tenant), keys::feed(tenant)]);
            of_action(&command.action, tenant, &mut wanted);
        }
    }
    wanted.into_iter().collect()
}

/// Returns the key of each new copy in a command, paired with the key of the tenant's ownership row for that
/// content.
pub(super) fn new_copies(command: &ClientCommand, tenant: TenantId) -> Vec<(Key, Key)> {
    let keys = |chunk: &ChunkRef| {
        let hash = &chunk.chunk.hash;
        Some((keys::copy(hash, chunk.new_copy?.id), keys::own(tenant, hash)))
    };
    command.action.chunks().iter().filter_map(keys).collect()
}
