//! The background job that compacts a sealed volume, fetching corrupt needles from its other replicas.

use std::collections::BTreeSet;

use super::{Turn, Undone};
use crate::grpc::copy::{self, Name, Page};
use crate::limits::COMPACT_DAMAGED_MAX;
use crate::store::{CompactError, Compacted, Lacking, Next, Store, StoreError};

/// Returns a description of the result.
pub(super) async fn run(turn: &Turn<'_>) -> Result<String, Undone> {
    let ended = compact(turn).await;
    metrics::counter!("hay_volume_compactions_total").increment(1);
    if ended.is_err() {
        metrics::counter!("hay_volume_compactions_failed_total").increment(1);
    }
    ended
}

async fn compact(turn: &Turn<'_>) -> Result<String, Undone> {
    let id = turn.volume;
    if !turn.is_wanted && turn.replication().others(id).is_empty() {
        // The compaction would fail, and each retry would copy the whole volume on a disk that is already
        // failing.
        let damaged = turn.blocking(move |store| store.damaged_needles(id)).await?;
        if damaged > 0 {
            return Err(format!(
                "{damaged} needles are damaged, and no other server has the volume: the old file stays"
            )
            .into());
        }
    }
    turn.blocking(move |store| store.begin_compaction(id)).await?.map_err(undone)?;
    let mut is_mended = false;
    loop {
        let began = turn.now();
        let step = turn.blocking(|store| store.compact()).await?;
        let Compacted { moved_bytes, done_bytes, of_bytes, next } = step.map_err(|error| {
            // A step's size says nothing about which other volumes would fit.
            let undone = undone(error);
            Undone { no_room_for: undone.no_room_for.map(|_| u64::MAX), ..undone }
        })?;
        match next {
            Next::Step => {}
            Next::Over(freed_bytes) => {
                let own = turn.replication().clone();
                if let Err(error) = turn.blocking(move |_| own.remove_gone(id)).await? {
                    let reason = error.in_words();
                    tracing::warn!(volume = %id, reason, "what is left of a volume that is gone stays for now");
                }
                // The next compaction may need the space that this one has freed.
                turn.blocking(Store::refresh_space).await?;
                return Ok(format!("{freed_bytes} bytes are free again"));
            }
            Next::Mend(lacking) if !is_mended => {
                is_mended = true;
                turn.has_met(lacking.damaged.len().max(usize::from(lacking.and_unnamed)));
                mend(turn, lacking, (done_bytes, of_bytes)).await?;
                continue;
            }
            Next::Mend(lacking) => {
                turn.blocking(|store| store.abort_compaction()).await?;
                return Err(unmended(&lacking).into());
            }
        }
        turn.rest(began, moved_bytes, done_bytes, of_bytes).await;
    }
}

fn in_words(error: CompactError) -> String {
    error.in_words()
}

fn undone(error: CompactError) -> Undone {
    let no_room_for = match &error {
        CompactError::Store(StoreError::NoRoom { lacking, .. }) => Some(*lacking),
        _ => None,
    };
    Undone { reason: error.in_words(), no_room_for }
}

/// The error message for needles that no other replica could supply.
fn unmended(lacking: &Lacking) -> String {
    let first = lacking.damaged.first().map(|(key, cookie, _)| format!("{key}/{:08x}", cookie.0));
    let (count, first) = (lacking.damaged.len(), first.unwrap_or_else(|| "not known by name".to_owned()));
    let places = if lacking.and_unnamed { " and places without a name" } else { "" };
    format!(
        "{count} damaged needles{places} could not be had from another replica, the first: {first}; the old file stays"
    )
}

/// Fetches as many missing needles as possible. The compaction's next comparison finds any that remain.
/// `done` is the progress to report.
async fn mend(turn: &Turn<'_>, lacking: Lacking, done: (u64, u64)) -> Result<(), String> {
    let id = turn.volume;
    let mut names: BTreeSet<Name> = lacking.damaged.into_iter().collect();
    if lacking.and_unnamed {
        names.extend(unnamed(turn, done).await?);
    }
    for name in names {
        let began = turn.now();
        let Some(needle) = turn.replication().ask_others(id, name).await else { continue };
        let mended = turn.blocking(move |store| store.mend_compaction(vec![needle])).await?;
        mended.map_err(in_words)?;
        turn.rest(began, u64::from(name.2), done.0, done.1).await;
    }
    Ok(())
}

/// Finds the needles that may have been in unreadable ranges: those that other replicas list and this one
/// does not know.
async fn unnamed(turn: &Turn<'_>, done: (u64, u64)) -> Result<Vec<Name>, String> {
    let id = turn.volume;
    let mut found = Vec::new();
    for server in turn.replication().others(id) {
        let mut from = None;
        loop {
            let began = turn.now();
            let Ok(Page { names, next, .. }) = copy::list(&server, id, from).await else { break };
            // A lower bound on the bytes that the replica scanned for this page.
            let passed_bytes = names.iter().map(|name| u64::from(name.2)).sum();
            found.extend(turn.blocking(move |store| store.lost_in_compaction(names)).await?);
            if found.len() > COMPACT_DAMAGED_MAX {
                turn.blocking(|store| store.abort_compaction()).await?;
                return Err(CompactError::TooMuchDamage(id).in_words());
            }
            let Some(place) = next else { break };
            from = Some(place);
            turn.rest(began, passed_bytes, done.0, done.1).await;
        }
    }
    Ok(found)
}
