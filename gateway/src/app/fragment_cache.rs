//! Copies of the fragments that sequential uploads have just stored, so that merging them needs no read.
//!
//! The cache may hold a quarter of the chunk budget, in addition to that budget. It keeps only fragments that need no
//! encryption, and they are used only if they are the ones that the filer lists.

use bytes::Bytes;
use hay_common::ids::UploadId;
use hay_common::model::Chunk;
use lru::LruCache;
use parking_lot::Mutex;

use crate::limits::FRAGMENT_CHARGE_BYTES_MIN;

type Fragments = Vec<(Chunk, Bytes)>;

pub(crate) struct FragmentCache(Mutex<State>);

struct State {
    uploads: LruCache<UploadId, Fragments>,
    charged_bytes: usize,
    bytes_max: usize,
}

fn charge(fragments: &[(Chunk, Bytes)]) -> usize {
    fragments.iter().map(|(_, data)| data.len().max(FRAGMENT_CHARGE_BYTES_MIN)).sum()
}

impl FragmentCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(State { uploads: LruCache::unbounded(), charged_bytes: 0, bytes_max }))
    }

    /// Adds an upload's next fragment. `data` must not keep a larger buffer alive.
    pub(crate) fn push(&self, upload: UploadId, chunk: Chunk, data: Bytes) {
        let fragment = [(chunk, data)];
        let mut state = self.0.lock();
        state.charged_bytes += charge(&fragment);
        state.uploads.get_or_insert_mut(upload, Vec::new).extend(fragment);
        while state.charged_bytes > state.bytes_max
            && let Some((_, evicted)) = state.uploads.pop_lru()
        {
            state.charged_bytes -= charge(&evicted);
        }
    }

    /// Removes an upload's fragments, and returns their data if they are exactly those that the filer has `listed`.
    pub(crate) fn take(&self, upload: UploadId, listed: impl Iterator<Item = Chunk>) -> Option<Vec<Bytes>> {
        let mut state = self.0.lock();
        let fragments = state.uploads.pop(&upload)?;
        state.charged_bytes -= charge(&fragments);
        drop(state);
        let is_current = fragments.iter().map(|(chunk, _)| *chunk).eq(listed);
        is_current.then(|| fragments.into_iter().map(|(_, data)| data).collect())
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::ContentHash;

    use super::*;

    #[test]
    fn only_the_listed_fragments_are_returned_and_old_uploads_are_evicted() {
        let bytes_max = 4 * FRAGMENT_CHARGE_BYTES_MIN;
        let (cache, upload) = (FragmentCache::new(bytes_max), UploadId::from_random);
        let chunk = |byte| Chunk { hash: ContentHash([byte; 32]), size: 1 };
        for (listed, is_hit) in [(&[1, 2][..], true), (&[1], false), (&[1, 3], false), (&[1, 2, 3], false)] {
            cache.push(upload(1), chunk(1), Bytes::from_static(b"a"));
            cache.push(upload(1), chunk(2), Bytes::from_static(b"b"));
            let taken = cache.take(upload(1), listed.iter().copied().map(chunk));
            assert_eq!(taken.map(|parts| parts.concat()), is_hit.then(|| b"ab".to_vec()), "{listed:?}");
        }
        let half = Bytes::from(vec![0; bytes_max / 2]);
        (1..=3).for_each(|id| cache.push(upload(id), chunk(1), half.clone()));
        let kept = [1, 2, 3].map(|id| cache.take(upload(id), [chunk(1)].into_iter()).is_some());
        assert_eq!((kept, cache.0.lock().charged_bytes), ([false, true, true], 0));
    }
}
