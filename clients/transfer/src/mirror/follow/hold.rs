//! Takes the target's fence for a following mirror, and stops the mirror once it no longer holds it.

use hay_common::error::ErrorCode;

use crate::mirror::claim::Claim;
use crate::mirror::events::Stop;
use crate::mirror::fence::{Refusal, refusal_of};
use crate::mirror::site::Site;

pub async fn take<E>(claim: &Claim, target: &Site) -> Result<(), Stop<E>> {
    if let Some(refusal) = refusal_of(claim.role) {
        return Err(Stop::Refused(refusal));
    }
    match claim.send(target).await {
        Err(error) if error.is(ErrorCode::PreconditionFailed) => Err(Stop::Refused(Refusal::Displaced)),
        sent => Ok(sent?),
    }
}

/// This only finds the cause. Without the fence, the store refuses the mirror's writes in any case.
pub async fn check<E>(target: &Site) -> Result<(), Stop<E>> {
    let fence = target.found(target.client.fence(&target.root).await)?.ok_or_else(|| target.missing())?;
    let refusal = match fence {
        None => Refusal::NotFenced,
        Some(fence) if fence.run == target.run => return Ok(()),
        Some(fence) => refusal_of(fence.settings.role).unwrap_or(Refusal::Displaced),
    };
    Err(Stop::Refused(refusal))
}
