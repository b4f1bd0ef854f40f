//! Predicts the rows that a transaction will read, for prefetching. See [`hay_namespace::prefetch`].

use std::collections::BTreeSet;

use hay_common::ids::TenantId;

use hay_namespace::command::{ChunkRef, ClientCommand, Proposal};
use hay_namespace::prefetch::add_action_keys;
pub(super) use hay_namespace::prefetch::client_command;
use hay_namespace::schema::keys::{self, Key};

/// Returns the keys that the commands are expected to read. Each command comes with its tenant, if known.
pub(super) fn predicted_keys<'p>(
    commands: impl Iterator<Item = (&'p Proposal, Option<TenantId>)>,
) -> BTreeSet<Key> {
    let mut predicted = vec![keys::log_time()];
    for (proposal, tenant) in commands {
        let Some(command) = client_command(proposal) else { continue };
        predicted.push(keys::token(&command.token));
        if let Some(tenant) = tenant {
            predicted.extend([keys::tenant(tenant), keys::usage(tenant), keys::feed(tenant)]);
            add_action_keys(&command.action, tenant, &mut predicted);
        }
    }
    predicted.into_iter().collect()
}

/// Returns the key of each new copy in a command, paired with the key of the row that counts the tenant's
/// references to that content.
pub(super) fn new_copies(command: &ClientCommand, tenant: TenantId) -> Vec<(Key, Key)> {
    let keys = |chunk: &ChunkRef| {
        let hash = &chunk.chunk.hash;
        Some((keys::copy(hash, chunk.new_copy?.id), keys::content_ref(tenant, hash)))
    };
    command.action.chunks().iter().filter_map(keys).collect()
}
