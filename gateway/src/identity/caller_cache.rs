//! A bounded cache of facts about callers. Entries do not expire.

use std::hash::Hash;
use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;

use crate::limits::CALLER_CACHE_ENTRIES_MAX;

pub(crate) struct CallerCache<K, V>(Mutex<LruCache<K, V>>);

impl<K: Hash + Eq, V: Clone> CallerCache<K, V> {
    pub(crate) fn new() -> Self {
        let capacity = NonZeroUsize::new(CALLER_CACHE_ENTRIES_MAX).unwrap_or(NonZeroUsize::MIN);
        Self(Mutex::new(LruCache::sparse(capacity)))
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        self.0.lock().get(key).cloned()
    }

    pub(crate) fn insert(&self, key: K, value: V) {
        self.0.lock().put(key, value);
    }
}
