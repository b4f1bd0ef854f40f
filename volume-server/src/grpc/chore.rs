//! The handler for requests to run a background job.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_proto::rpc::Peer;
use hay_proto::v1;
use tonic::Request;

use crate::chores::{Chore, ChoreError, ChoreState, ChoreStatus};
use crate::server::VolumeServer;

impl VolumeServer {
    /// Requests the job, unless `only_look` is set, and returns its status.
    pub(super) fn ask_for_chore(
        &self,
        request: Request<v1::ChoreRequest>,
    ) -> Result<v1::ChoreReply, Failure> {
        let by = request.extensions().get::<Peer>().map(|peer| format!("{} {}", peer.role, peer.node));
        let request = request.into_inner();
        let volume = VolumeId(request.volume);
        let chore = match request.kind() {
            v1::ChoreKind::Verify => Chore::Verify,
            v1::ChoreKind::Compact => Chore::Compact,
            v1::ChoreKind::Unspecified => {
                let text = "this volume server does not know such work: is the caller newer?";
                return Err(Failure::new(ErrorCode::InvalidArgument, text));
            }
        };
        if !request.only_look {
            let wanted = match chore {
                Chore::Verify => self.chores().verify(volume),
                Chore::Compact => self.chores().compact(volume),
            };
            wanted.map_err(refusal)?;
            tracing::info!(%volume, ?chore, by, "somebody asks for background work");
        }
        let known = self.chores().status();
        let status = known.into_iter().find(|status| status.volume == volume && status.chore == chore);
        Ok(status.map(reply).unwrap_or_default())
    }
}

fn refusal(error: ChoreError) -> Failure {
    let code = match &error {
        ChoreError::NoVolume(_) => ErrorCode::VolumeNotFound,
        ChoreError::NotSealed(_) | ChoreError::Filling(_) => ErrorCode::PreconditionFailed,
    };
    Failure::new(code, error.to_string())
}

fn reply(status: ChoreStatus) -> v1::ChoreReply {
    let state = match status.state {
        ChoreState::Idle => v1::ChoreState::Waiting,
        ChoreState::Busy | ChoreState::Throttled => v1::ChoreState::Running,
        ChoreState::Done => v1::ChoreState::Done,
        ChoreState::Failed => v1::ChoreState::Failed,
    };
    v1::ChoreReply {
        state: state.into(),
        done_bytes: status.done_bytes,
        of_bytes: status.of_bytes,
        ended_ms: status.ended_ms.unwrap_or(0),
        result: status.result,
        damaged: status.damaged,
    }
}
