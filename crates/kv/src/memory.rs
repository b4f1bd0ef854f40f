//! In-memory engine. Its rows are lost when the process exits.

use std::collections::BTreeMap;
use std::ops::Bound;

use parking_lot::RwLock;

use crate::{Batch, Engine, KvError, Row};

/// An engine backed by a `BTreeMap`.
#[derive(Debug, Default)]
pub struct Memory(RwLock<BTreeMap<Vec<u8>, Vec<u8>>>);

impl Engine for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.0.read().get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        if from >= to {
            // `BTreeMap::range` panics on an inverted range.
            return Ok(Vec::new());
        }
        let rows = self.0.read();
        let found = rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))).take(limit);
        Ok(found.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn write(&self, batch: Batch, _synced: bool) -> Result<(), KvError> {
        let mut rows = self.0.write();
        for (key, value) in batch.0 {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        Ok(())
    }

    fn delete_range(&self, from: &[u8], to: &[u8]) -> Result<(), KvError> {
        self.0.write().retain(|key, _| !(from..to).contains(&key.as_slice()));
        Ok(())
    }

    fn memory_bytes(&self) -> u64 {
        self.0.read().iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}
