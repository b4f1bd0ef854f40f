//! Finds the masters, and asks them for their protocol number.

use std::path::Path;

use futures::future::join_all;
use hay_common::disk::SharedDisk;
use hay_common::error::ErrorCode;
use hay_common::ids::MemberId;
use hay_consensus::check::MemberDirectory;
use hay_rpc::protocol::Protocol;
use hay_rpc::v1::ClusterStatusRequest;
use hay_rpc::{Credentials, Role, remote_master, to_failure};
use tonic::{Request, Status};

use super::decide::{Answer, Answers, Masters};
use crate::limits::UPGRADE_CALL_TIMEOUT;

/// The voters' addresses according to the stopped master in `dir`, which now has the address `own`. Returns `None`
/// if it has no readable membership, and leaves the damage for its start to find. Blocks.
pub(super) fn recorded_voters(disk: SharedDisk, dir: &Path, own: &str) -> Option<Vec<String>> {
    // Locking would create this file in a directory that was lost.
    disk.file_len(&dir.join("lock")).ok()??;
    let report = MemberDirectory::open(disk, dir).ok()?.check(None, &|_| Ok(Vec::new()), |_| None).ok()?;
    let member = report.member?;
    // Another id at this address is one that the member had before it lost its files. It will never vote again.
    let address = |(id, recorded): (MemberId, String)| match id == member {
        true => own.to_owned(),
        false if recorded == own => String::new(),
        false => recorded,
    };
    Some(report.voters.into_iter().map(address).collect::<Vec<_>>()).filter(|voters| !voters.is_empty())
}

/// Asks all masters at once. `own` is the address of this process's master.
pub(super) async fn ask_all(masters: &Masters, own: Option<&str>, credentials: &Credentials) -> Answers {
    let mut addresses = Vec::from_iter(masters.listed.iter().chain(&masters.voters));
    addresses.retain(|address| !address.is_empty());
    addresses.sort();
    addresses.dedup();
    let answers = addresses.into_iter().map(async |address| {
        let is_own = own == Some(address.as_str());
        (address.clone(), if is_own { Answer::SameProtocol } else { ask(address, credentials).await })
    });
    join_all(answers).await.into_iter().collect()
}

async fn ask(address: &str, credentials: &Credentials) -> Answer {
    let master = match credentials.channels(address, Role::Master) {
        Ok(channels) => remote_master(channels, credentials.clone()),
        Err(error) => return Answer::Unknown(error.to_string()),
    };
    let call = master.cluster_status(Request::new(ClusterStatusRequest {}));
    match tokio::time::timeout(UPGRADE_CALL_TIMEOUT, call).await {
        Ok(Ok(reply)) if reply.get_ref().servers_unknown => Answer::SameProtocol,
        Ok(Ok(_)) => Answer::HasLeader,
        Ok(Err(status)) => answer_of(&status),
        Err(_) => Answer::Unknown("timed out".to_owned()),
    }
}

fn answer_of(status: &Status) -> Answer {
    let failure = to_failure(status);
    match (failure.code, Protocol::stated_in(status)) {
        (_, Some(protocol)) if protocol != Protocol::OWN => Answer::OtherProtocol(protocol),
        // A master gives this answer only if it knows the leader.
        (ErrorCode::NotLeader, _) => Answer::HasLeader,
        (ErrorCode::Unavailable, Some(_)) => Answer::SameProtocol,
        _ => Answer::Unknown(failure.message),
    }
}
