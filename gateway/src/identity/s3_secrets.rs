//! Caches the secrets with which S3 requests are signed.

use std::collections::HashMap;
use std::sync::Arc;

use hay_common::ids::KeyId;
use hay_s3::signature::SigningKey;
use parking_lot::Mutex;

use crate::identity::access_keys::StoredSecret;
use crate::limits::CALLER_CACHE_ENTRIES_MAX;

/// An access key's secret, with the signing key of its latest request.
pub(crate) struct Secret {
    pub(crate) stored: StoredSecret,
    pub(crate) signing_key: SigningKey,
}

/// The secrets of the access keys that have signed requests.
#[derive(Default)]
pub(crate) struct SecretCache(Mutex<HashMap<KeyId, Arc<Secret>>>);

impl SecretCache {
    pub(crate) fn get(&self, id: KeyId) -> Option<Arc<Secret>> {
        self.0.lock().get(&id).cloned()
    }

    pub(crate) fn insert(&self, id: KeyId, secret: Secret) {
        let mut cache = self.0.lock();
        if cache.len() >= CALLER_CACHE_ENTRIES_MAX {
            cache.clear();
        }
        cache.insert(id, Arc::new(secret));
    }
}
