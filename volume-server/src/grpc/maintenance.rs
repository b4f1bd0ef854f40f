//! The handler for requests to compact or scrub a volume.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_rpc::Peer;
use hay_rpc::v1;
use tonic::Request;

use crate::maintenance::{TaskError, TaskKind, TaskState, TaskStatus};
use crate::server::VolumeServer;

impl VolumeServer {
    /// Requests the task, unless only its status is queried, and returns its status.
    pub(super) fn request_maintenance(
        &self,
        request: Request<v1::VolumeJobRequest>,
    ) -> Result<v1::VolumeJobReply, Failure> {
        let requester = request.extensions().get::<Peer>().map(|peer| format!("{} {}", peer.role, peer.node));
        let request = request.into_inner();
        let volume = VolumeId(request.volume);
        let kind = match request.kind() {
            v1::VolumeJobKind::Verify => TaskKind::Scrub,
            v1::VolumeJobKind::Compact => TaskKind::Compact,
            v1::VolumeJobKind::Unspecified => {
                let text = "unknown kind of maintenance task; upgrade this volume server";
                return Err(Failure::new(ErrorCode::InvalidArgument, text));
            }
        };
        if !request.status_only {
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

fn reply(status: TaskStatus) -> v1::VolumeJobReply {
    let state = match status.state {
        TaskState::Idle => v1::VolumeJobState::Waiting,
        TaskState::Busy | TaskState::Throttled => v1::VolumeJobState::Running,
        TaskState::Done => v1::VolumeJobState::Done,
        TaskState::Failed => v1::VolumeJobState::Failed,
    };
    v1::VolumeJobReply {
        state: state.into(),
        done_bytes: status.done_bytes,
        total_bytes: status.total_bytes,
        ended_ms: status.ended_ms.unwrap_or(0),
        result: status.result,
        damaged: status.damaged,
    }
}
