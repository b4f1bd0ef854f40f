//! Lists and reads needles on the first replica that answers, for consistency checks and background jobs.

use bytes::Bytes;
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::replicas::{ListCursor, ListedPage};
use hay_cluster_client::volume::NeedleRange;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::model::{Copy, CopyState, Location};
use hay_namespace::schema::values::CopyRow;

use super::clients::ReadReplicas;

/// Whether a failure of [`probe`] shows that the copy is gone, and not merely unavailable.
pub(crate) fn is_lost(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::NotFound | ErrorCode::Corrupt | ErrorCode::VolumeNotFound)
}

/// Checks that a replica serves a copy. Scrubbing verifies the data, so reading one byte is enough, unless the
/// copy or its volume is known to be damaged.
///
/// # Errors
/// As for [`read_copy`].
pub(crate) async fn probe(
    replicas: &dyn ReadReplicas,
    info: &VolumeInfo,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<(), Failure> {
    let is_damaged = copy.state != CopyState::Live
        || info.read_only_reason.is_some()
        || info.members.iter().any(|member| member.damaged > 0);
    let length = if is_damaged { copy.stored_bytes } else { 1 };
    read_start(replicas, info, hash, copy, length).await.map(drop)
}

/// Reads a whole copy from the first replica that serves it.
///
/// # Errors
/// `corrupt` or `not_found` only if every replica reported one of those.
pub(crate) async fn read_copy(
    replicas: &dyn ReadReplicas,
    info: &VolumeInfo,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<Bytes, Failure> {
    read_start(replicas, info, hash, copy, copy.stored_bytes).await
}

/// Reads small copies of one volume in one call to one replica, and returns a result for each. A failure shows nothing
/// about the other replicas.
pub(crate) async fn read_copies(
    replicas: &dyn ReadReplicas,
    info: &VolumeInfo,
    copies: &[(ContentHash, CopyRow)],
) -> Result<Vec<Result<Bytes, Failure>>, Failure> {
    let member = info.members.iter().find(|member| member.alive && !member.filling);
    let member = member.ok_or_else(|| no_replica(info))?;
    let mut ranges = Vec::with_capacity(copies.len());
    for (hash, CopyRow { copy, .. }) in copies {
        let Location::Volume { volume, cookie } = copy.location else {
            return Err(Failure::new(ErrorCode::Internal, "a copy of the batch is in no volume"));
        };
        let key = copy.codec.needle_key(hash);
        ranges.push(NeedleRange { volume, key, cookie, offset: 0, length: copy.stored_bytes });
    }
    replicas.read_batch(&member.address, &ranges).await
}

fn no_replica(volume: &VolumeInfo) -> Failure {
    Failure::new(ErrorCode::Unavailable, format!("volume {} has no available replica", volume.id))
}

async fn read_start(
    replicas: &dyn ReadReplicas,
    info: &VolumeInfo,
    hash: &ContentHash,
    copy: &Copy,
    length: u32,
) -> Result<Bytes, Failure> {
    let Location::Volume { volume, cookie } = copy.location else { return Ok(Bytes::new()) };
    let range = NeedleRange { volume, key: copy.codec.needle_key(hash), cookie, offset: 0, length };
    let mut reported: Option<Failure> = None;
    for member in &info.members {
        let read = match member.alive {
            true => replicas.read(&member.address, range).await,
            // Do not contact a dead server, which would cost a timeout for every content.
            false => Err(Failure::new(ErrorCode::Unavailable, "the volume server is down")),
        };
        let Err(failure) = read else { return read };
        // A server without the volume's file may get it back.
        let code =
            if failure.code == ErrorCode::VolumeNotFound { ErrorCode::Unavailable } else { failure.code };
        // A failure that leaves open whether the needle exists takes precedence, and then `corrupt`.
        if reported.as_ref().is_none_or(|earlier| is_lost(earlier) && code != ErrorCode::NotFound) {
            reported = Some(Failure::new(code, format!("{}: {}", member.address, failure.message)));
        }
    }
    Err(reported.unwrap_or_else(|| Failure::new(ErrorCode::Unavailable, "the volume has no replicas")))
}

/// Lists a page of needles from the first replica that answers.
pub(crate) async fn list_needles(
    replicas: &dyn ReadReplicas,
    volume: &VolumeInfo,
    from: Option<ListCursor>,
) -> Result<ListedPage, Failure> {
    let mut problem = no_replica(volume);
    for member in volume.members.iter().filter(|member| member.alive && !member.filling) {
        match replicas.list(&member.address, volume.id, from).await {
            Ok(page) => return Ok(page),
            Err(failure) => problem = failure,
        }
    }
    Err(problem)
}
