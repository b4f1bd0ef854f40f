//! The handler that deletes unreferenced needles.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::RPC_BATCH_ITEMS_MAX;
use hay_rpc::convert::WireId;
use hay_rpc::v1;

use crate::failure;
use crate::replicate::Replication;
use crate::server::VolumeServer;
use crate::store::{AppendError, DeleteError};

type Name = (NeedleKey, Cookie);

impl VolumeServer {
    /// Returns one result per needle, in request order. `Ok` means that this server no longer has the needle.
    pub(super) async fn delete_needles(
        &self,
        request: v1::DeleteBatchRequest,
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        if request.needles.len() > RPC_BATCH_ITEMS_MAX {
            let text = format!("the batch exceeds the limit of {RPC_BATCH_ITEMS_MAX} items");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        let name = |name: &v1::NeedleName| -> Result<Name, Failure> {
            Ok((NeedleKey::from_wire("delete_batch.key", &name.key)?, Cookie(name.cookie)))
        };
        let names: Vec<Name> = request.needles.iter().map(name).collect::<Result<_, _>>()?;
        let (volume, replication) = (VolumeId(request.volume), self.replication.clone());
        let stubs = self.tiers.measure_stubs(volume, &names).await;
        let deleting = self.store.blocking(move || {
            let mut results = Vec::with_capacity(names.len());
            delete(&replication, volume, &names, &mut results);
            (names, results)
        });
        let (names, results) = deleting.await.map_err(|_| {
            Failure::new(ErrorCode::Internal, "internal error: the thread that deletes needles panicked")
        })?;
        if results.iter().all(Result::is_ok) {
            self.tiers.subtract_stubs(volume, stubs);
        }
        // After a failure or a crash, the caller repeats the request.
        self.tiers.erase_promoted(volume, &names).await.map_err(|cause| {
            let text = format!("cannot erase needles of volume {volume} from the hot tier's cache: {cause}");
            Failure::new(ErrorCode::Unavailable, text)
        })?;
        Ok(results)
    }
}

/// Deletes `names` and appends a result for each. A needle that causes a read error does not prevent the
/// deletion of the others. Blocks.
fn delete(
    replication: &Replication,
    volume: VolumeId,
    names: &[Name],
    results: &mut Vec<Result<(), Failure>>,
) {
    let failure_of_all = match delete_together(replication, volume, names) {
        Ok(()) => return results.extend(names.iter().map(|_| Ok(()))),
        Err(DeleteError::Io { .. }) if names.len() > 1 => {
            // Usually a corrupt record, which could be any needle with that hash. Bisect to isolate the
            // affected names.
            let (first_half, second_half) = names.split_at(names.len() / 2);
            delete(replication, volume, first_half, results);
            return delete(replication, volume, second_half, results);
        }
        Err(error) => failure::delete(error),
    };
    results.extend(names.iter().map(|_| Err(failure_of_all.clone())));
}

fn delete_together(replication: &Replication, volume: VolumeId, names: &[Name]) -> Result<(), DeleteError> {
    // The caller forgets a needle once every replica reports it deleted. A stale or filling replica must not
    // report that, because a needle missing here may still be copied in.
    let check_confirmed = || match replication.store().state(volume) {
        Some(_) if !replication.may_report_absent(volume) => Err(AppendError::Unconfirmed(volume)),
        _ => Ok(()),
    };
    check_confirmed()?;
    match replication.store().delete(volume, names.to_vec()) {
        // `Lost` means that the needle is not among the readable records. If it becomes readable again, it is
        // an orphan and is collected as one.
        Ok(_) | Err(DeleteError::Lost { .. }) => Ok(check_confirmed()?),
        Err(error) => Err(error),
    }
}
