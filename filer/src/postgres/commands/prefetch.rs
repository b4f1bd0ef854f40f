//! Predicts the rows that a transaction will read, for prefetching. See [`hay_namespace::prefetch`].

use std::collections::BTreeSet;

use hay_common::ids::TenantId;

use hay_namespace::command::{Action, ChunkRef, ClientCommand, client_command};
use hay_namespace::prefetch::{add_action_keys, add_fence_keys};
use hay_namespace::schema::keys::{self, Key};

use super::proposal::TenantProposal;

/// Returns the keys that the commands are expected to read.
pub(crate) fn predicted_keys(items: &[TenantProposal]) -> BTreeSet<Key> {
    let mut predicted = vec![keys::log_time()];
    for item in items {
        let Some(command) = client_command(&item.proposal) else { continue };
        predicted.push(keys::token(&command.token));
        let Some(tree) = item.tree() else { continue };
        predicted.extend([keys::tenant(tree), keys::usage(tree), keys::feed(tree)]);
        add_fence_keys(&command.action, &mut predicted);
        match (&command.action, &item.bucket) {
            (Action::S3(command), Some(bucket)) => bucket.add_command_keys(&command.op, &mut predicted),
            (action, _) => add_action_keys(action, tree, &mut predicted),
        }
    }
    predicted.into_iter().collect()
}

/// Returns the key of each new copy in a command, paired with the key of the row that counts the tenant's
/// references to that content.
pub(crate) fn new_copies(command: &ClientCommand, tenant: TenantId) -> Vec<(Key, Key)> {
    let keys = |chunk: &ChunkRef| {
        let hash = &chunk.chunk.hash;
        Some((keys::copy(hash, chunk.new_copy?.id), keys::content_ref(tenant, hash)))
    };
    command.action.chunks().iter().filter_map(keys).collect()
}
