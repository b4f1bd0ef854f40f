//! The handler that pins needles.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::LIST_NEEDLES_PAGE_MAX;
use hay_rpc::convert::WireId;
use hay_rpc::v1;

use crate::server::VolumeServer;

impl VolumeServer {
    pub(super) async fn serve_pin(
        &self,
        request: v1::PinNeedlesRequest,
    ) -> Result<v1::PinNeedlesReply, Failure> {
        let v1::PinNeedlesRequest { volume, needles, duration_ms } = request;
        if needles.len() > LIST_NEEDLES_PAGE_MAX {
            let text = format!("the call exceeds the limit of {LIST_NEEDLES_PAGE_MAX} needles");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        let mut names = Vec::with_capacity(needles.len());
        for name in needles {
            names.push((NeedleKey::from_wire("needle_name.key", &name.key)?, Cookie(name.cookie)));
        }
        let outcomes = self.tiers.pin(VolumeId(volume), names, Duration::from_millis(duration_ms)).await?;
        let outcomes = outcomes.into_iter().map(|outcome| v1::PinOutcome::from(outcome).into());
        Ok(v1::PinNeedlesReply { outcomes: outcomes.collect() })
    }
}
