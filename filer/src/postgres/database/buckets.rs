//! Remembers where S3 buckets were last found. This serves only to choose a filer and a lock, and to predict
//! keys: every request opens its bucket again in its own snapshot.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::requests::Route;
use hay_namespace::command::{Caller, TokenHash};
use hay_namespace::rows::Rows;
use hay_namespace::s3::prefetch::{BucketLocation, locate};
use parking_lot::Mutex;

use super::Postgres;
use crate::limits::{HOT_ROWS_MAX, POSTGRES_BUCKET_LOCATION_TTL};
use crate::postgres::Prediction;

/// A bucket's location, and when it expires on the monotonic clock.
type Known = (Arc<BucketLocation>, Duration);

/// Locations by caller and bucket name.
#[derive(Default)]
pub(crate) struct KnownBuckets(Mutex<HashMap<(TokenHash, String), Known>>);

impl Postgres {
    /// Finds the tree that the caller's requests address. `bucket` is empty except for S3.
    pub async fn route(self: &Arc<Self>, caller: Caller, bucket: &str) -> Result<Route, Failure> {
        // A gateway takes `overloaded` for a filer that works, and would not try another.
        let unavailable = |failure: Failure| Failure::new(ErrorCode::Unavailable, failure.message);
        let home = self.tenant_of(caller.token).await.map_err(unavailable)?;
        let owner = self.known_bucket(caller.token, bucket).await.map(|location| location.tenant);
        Ok(owner.or(home.map(|home| caller.tree.unwrap_or(home))).map_or(Route::Any, Route::Tenant))
    }

    /// Returns the location of the caller's bucket `name`, or `None` if it cannot be opened.
    pub async fn known_bucket(self: &Arc<Self>, token: TokenHash, name: &str) -> Option<Arc<BucketLocation>> {
        if name.is_empty() {
            return None;
        }
        let (key, now) = ((token, name.to_owned()), self.clock.monotonic());
        let previous = self.known_buckets.0.lock().get(&key).cloned();
        if let Some((location, _)) = previous.as_ref().filter(|(_, expires)| now < *expires) {
            return Some(location.clone());
        }
        let predict = |prediction: &mut Prediction<'_>| match &previous {
            Some((location, _)) => prediction.bucket(token, Some(location)),
            None => prediction.own_bucket(token, name),
        };
        let name = key.1.clone();
        let found = self.lookup(predict, move |rows: &dyn Rows| locate(rows, &token, &name)).await;
        let mut known = self.known_buckets.0.lock();
        let Ok(location) = found.map(Arc::new) else {
            known.remove(&key);
            return None;
        };
        if known.len() >= HOT_ROWS_MAX {
            known.clear();
        }
        known.insert(key, (location.clone(), now + POSTGRES_BUCKET_LOCATION_TTL));
        Some(location)
    }
}
