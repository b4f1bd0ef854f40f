//! Makes a commit take effect at most once.
//!
//! An *attempt* is the requests that share one idempotency key. If its response is lost, the attempt is *settled*
//! before the next one starts: the server reports whether it was applied, and refuses it from then on.

use hay_common::ids::ContentHash;
use hay_http_client::api::SettleRequest;

use super::plan::Plan;
use crate::draft::{Attempt, Draft};
use crate::server::{Result, Server};
use crate::version::parse_etag;

/// The file that an earlier attempt has stored.
pub struct Applied {
    pub id: String,
    pub etag: Option<ContentHash>,
    pub size: u64,
}

/// Returns `None` if the attempt was not applied. It then never will be.
pub async fn settle(server: &Server, plan: &Plan, attempt: &Attempt) -> Result<Option<Applied>> {
    let request = SettleRequest { path: plan.real_path.clone(), idempotency_key: attempt.key.clone() };
    let result = server.call(|| server.client.settle_write(&request)).await?;
    Ok(result.applied.then(|| Applied {
        id: result.id.unwrap_or_default(),
        etag: result.etag.as_deref().and_then(parse_etag),
        size: result.size.unwrap_or_default(),
    }))
}

pub fn new_attempt(server: &Server, draft: &Draft) -> Attempt {
    Attempt {
        key: server.client.idempotency_key(),
        started_ms: server.clock.wall_ms(),
        size: draft.extents.size(),
        is_outdated: false,
    }
}
