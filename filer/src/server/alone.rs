//! Forced single-node recovery after a Raft group has permanently lost its quorum. See
//! [`hay_consensus::go_on_alone`].

use std::path::Path;

use hay_common::clock::Clock;
use hay_common::disk::SharedDisk;
use hay_common::limits::MIB;
use hay_common::random::Random;
use hay_consensus::{GoingOn, Survivor};
use hay_namespace::apply::{Refusal, log_time};
use hay_namespace::command::{Op, Proposal, encode};

use super::restored::begun_anew;
use super::{CACHE_SIZE_MB_DEFAULT, StartError};
use crate::store::{self, Effort};

/// Makes the stopped filer in `dir` the only member of its group. `going_on` supplies randomness and the
/// clock; without it, this is a dry run. The operation can be repeated.
///
/// The filer then starts like one that was [restored](crate::store::restore). Commands that only other
/// members had are lost.
pub async fn go_on_alone(
    dir: &Path,
    disk: &SharedDisk,
    going_on: Option<(&dyn Random, &dyn Clock)>,
) -> Result<Survivor, StartError> {
    let failed = |what: String| hay_consensus::StartError::Raft { group: "filer".to_owned(), what };
    let mode = store::mode_of(dir, disk.as_ref()).map_err(store::OpenStoreError::from)?;
    let none = || hay_consensus::StartError::Config(format!("{} holds no metadata", dir.display()));
    let (mode, on, at) = (mode.ok_or_else(none)?, disk.clone(), dir.to_owned());
    let opened = hay_blocking::blocking(disk.as_ref(), move || {
        store::open(&at, mode, CACHE_SIZE_MB_DEFAULT * MIB, on)
    })
    .await;
    let (machine, reader) = opened.map_err(|error| failed(error.to_string()))??;
    let going_on = match going_on {
        None => None,
        Some((random, clock)) => {
            let since_ms = reader.query(Effort::Small, |rows| log_time(rows).map_err(Refusal::from)).await;
            let since_ms = since_ms.map_err(|failure| failed(failure.message))?;
            let (_, rows) = begun_anew(since_ms, random, clock);
            let commands = vec![encode(&Proposal { wall_ms: clock.wall_ms(), op: Op::Load { rows } })];
            Some(GoingOn { random, commands })
        }
    };
    drop(reader);
    let group = (&*dir.join("raft"), "filer");
    Ok(hay_consensus::go_on_alone(group, Box::new(machine), disk, going_on).await?)
}
