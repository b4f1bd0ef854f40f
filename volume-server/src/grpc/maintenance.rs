//! The handler for requests to compact or scrub a volume. The protocol calls such a maintenance task a *chore*.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_proto::rpc::Peer;
use hay_proto::v1;
use tonic::Request;

use crate::maintenance::{TaskError, TaskKind, TaskState, TaskStatus};
use crate::server::VolumeServer;

impl VolumeServer {
    /// Requests the task, unless only its status is queried, and returns its status.
    pub(super) fn request_maintenance(
        &self,
        request: Request<v1::ChoreRequest>,
    ) -> Result<v1::ChoreReply, Failure> {
        let requester = request.extensions().get::<Peer>().map(|peer| format!("{} {}", peer.role, peer.node));
        let request = request.into_inner();
        let volume = VolumeId(request.volume);
        let kind = match request.kind() {
            v1::ChoreKind::Verify => TaskKind::Scrub,
            v1::ChoreKind::Compact => TaskKind::Compact,
            v1::ChoreKind::Unspecified => {
                let text = "unknown kind of maintenance task; upgrade this volume server";
                return Err(Failure::new(ErrorCode::InvalidArgument, text));
            }
        };
        let is_status_query = request.only_look;
        if !is_status_query {
            let requested = match kind {
                TaskKind::Scrub => self.maintenance().scrub(volume),
                TaskKind::Compact => self.maintenance().compact(volume),
            };
            requested.map_err(to_failure)?;
            tracing::info!(%volume, requester, "{kind} requested");
        }
        let statuses = self.maintenance().status();
        let status = statuses.into_iter().find(|status| status.volume == volume && status.kind == kind);
        Ok(status.map(reply).unwrap_or_default())
    }
}

fn to_failure(error: TaskError) -> Failure {
    let code = match &error {
        TaskError::NoVolume(_) => ErrorCode::VolumeNotFound,
        TaskError::NotSealed(_) | TaskError::Filling(_) => ErrorCode::PreconditionFailed,
    };
    Failure::new(code, error.to_string())
}

fn reply(status: TaskStatus) -> v1::ChoreReply {
    let state = match status.state {
        TaskState::Idle => v1::ChoreState::Waiting,
        TaskState::Busy | TaskState::Throttled => v1::ChoreState::Running,
        TaskState::Done => v1::ChoreState::Done,
        TaskState::Failed => v1::ChoreState::Failed,
    };
    v1::ChoreReply {
        state: state.into(),
        done_bytes: status.done_bytes,
        // The wire name of the total.
        of_bytes: status.total_bytes,
        ended_ms: status.ended_ms.unwrap_or(0),
        result: status.result,
        damaged: status.damaged,
    }
}
