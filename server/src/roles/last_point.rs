//! Keeps the roles of a stopping process running until the off-site copy has the acknowledged writes.
//!
//! The leading filer ships the point, and needs a quorum and the volumes for it. A process cannot know whether the others
//! are about to stop too, so each asks for a point and waits.

use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::{LastPoint, LastPointStep, NO_CALLER};
use hay_cluster_client::group::{Members, filers};
use hay_filer::OFFSITE_LAST_POINT_TIMEOUT;
use hay_rpc::Role;
use tokio::time::timeout;

use super::start::Environment;
use crate::limits::LAST_POINT_ANSWER_TIMEOUT;

/// Returns at once without `filer_addresses`. `role` is that of `env`.
pub(crate) async fn wait(filer_addresses: &[String], env: &Environment, role: Role) {
    let Ok(members) = Members::from_addresses(filer_addresses) else { return };
    let credentials = env.credentials(role, env.new_node());
    let group = filers(members, &credentials, env.clock.clone(), env.random.clone());
    let client = FilerClient::remote(group, env.clock.clone(), env.random.clone());
    let shipped = timeout(OFFSITE_LAST_POINT_TIMEOUT, Box::pin(request(&client))).await;
    if let Err(reason) = shipped.unwrap_or_else(|_| Err("the deadline has passed".to_owned())) {
        tracing::warn!(
            reason,
            "stopping without a last recovery point; the off-site copy may lack the latest writes"
        );
    }
}

async fn request(client: &FilerClient) -> Result<(), String> {
    let mut step = LastPointStep::Request;
    loop {
        let answer = timeout(LAST_POINT_ANSWER_TIMEOUT, client.call(NO_CALLER, step)).await;
        let answer = answer.map_err(|_| "the filers have no leader".to_owned())?;
        match answer.map_err(|failure| failure.message)? {
            LastPoint::Shipped => return Ok(()),
            LastPoint::Failed(reason) => return Err(reason),
            LastPoint::Pending => step = LastPointStep::Poll,
        }
    }
}
