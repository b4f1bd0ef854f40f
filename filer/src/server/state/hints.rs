//! The queue of location hints to correct.

use std::collections::BTreeSet;
use std::sync::Arc;

use hay_namespace::command::Op;
use hay_namespace::limits::HINT_BATCH_MAX;
use hay_namespace::schema::hints::FilePath;
use parking_lot::Mutex;

use crate::limits::HINT_QUEUE_MAX;

/// The files whose hint this filer's reads found missing or stale. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct HintQueue(Arc<Mutex<BTreeSet<FilePath>>>);

impl HintQueue {
    /// Drops the file if the queue is full. Its next read reports it again.
    pub fn push(&self, file: FilePath) {
        let mut files = self.0.lock();
        if files.len() < HINT_QUEUE_MAX {
            files.insert(file);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Removes a batch of any tenants' files.
    pub(crate) fn pop_files(&self) -> Vec<FilePath> {
        let mut files = self.0.lock();
        std::iter::from_fn(|| files.pop_first()).take(HINT_BATCH_MAX).collect()
    }

    /// Removes a batch of one tenant's files, and returns the command that corrects their hints.
    pub(crate) fn pop_batch(&self) -> Option<Op> {
        let mut files = self.0.lock();
        let (tenant, mut paths) = (files.first()?.tenant, Vec::new());
        while paths.len() < HINT_BATCH_MAX && files.first().is_some_and(|file| file.tenant == tenant) {
            paths.extend(files.pop_first().map(|file| file.path));
        }
        Some(Op::RefreshHints { tenant, paths, scan: None })
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::TenantId;

    use super::*;

    #[test]
    fn queue_is_bounded_and_batches_by_tenant() {
        let queue = HintQueue::default();
        let file =
            |tenant: u128, n: usize| FilePath { tenant: TenantId::from_random(tenant), path: format!("{n}") };
        for _ in 0..2 {
            queue.push(file(1, 0));
        }
        (0..2 * HINT_QUEUE_MAX).for_each(|n| queue.push(file(2, n)));
        let size = |op| match op {
            Op::RefreshHints { paths, .. } => paths.len(),
            other => panic!("{other:?}"),
        };
        let sizes: Vec<usize> = std::iter::from_fn(|| queue.pop_batch()).map(size).collect();
        assert_eq!((sizes[0], sizes[1], sizes.iter().sum()), (1, HINT_BATCH_MAX, HINT_QUEUE_MAX));
    }
}
