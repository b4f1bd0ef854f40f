//! The position that a following mirror keeps in the user metadata of the target directory.
//!
//! It is a cursor of the source's feed, saved before the changes up to it are applied. A source that does not know
//! the cursor is older than the target. Unlike the state file, the position cannot get lost without the target.
//!
//! The mirror saves the position before each group of changes, and once an hour. Saving less often would miss a restore
//! to a time between the last save and the last copy. Each start tests this position against the source, but replays
//! nothing from it. An expired position proves nothing, so without a state file the operator must confirm the source.

use std::collections::BTreeMap;

use hay_http_client::Precondition;
use hay_transfer_types::Error;

use super::events::Stop;
use super::pair::Mirror;
use super::site::{POSITION_KEY, Site};
use super::state::{Endpoint, State};
use crate::store::history::{self, History, Verdict};

/// Reads one name of the directory's user metadata. An empty value counts as none.
pub async fn read(site: &Site, key: &str) -> Result<Option<String>, Error> {
    let node = site.found(site.client.node(&site.root).await)?;
    Ok(node.and_then(|mut node| node.attributes.metadata.remove(key)).filter(|value| !value.is_empty()))
}

pub async fn save(target: &Site, state: &State) -> Result<(), Error> {
    let Some(cursor) = &state.cursor else { return Ok(()) };
    let value = history::position(&state.source.tenant, &state.source.path, cursor);
    let position = BTreeMap::from([(POSITION_KEY.to_owned(), value)]);
    let saved = target.client.update_metadata(&target.root, &position, Precondition::None).await;
    saved.map(drop).map_err(|error| target.error(error))
}

/// Tests whether `position` was taken from the feed of `site`, which `endpoint` identifies.
async fn test(position: &str, site: &Site, endpoint: &Endpoint) -> Result<Verdict, Error> {
    let history = History::new(&site.client, &site.root, &endpoint.tenant);
    history.test(position).await.map_err(|error| site.error(error))
}

/// Stops a mirror that could take the target back in time.
pub async fn check<E>(mirror: &Mirror, state: &State) -> Result<(), Stop<E>> {
    let Some(position) = read(&mirror.target, POSITION_KEY).await? else { return Ok(()) };
    match test(&position, &mirror.source, &state.source).await? {
        Verdict::Known => Ok(()),
        Verdict::Gone => Err(Stop::SourceRestored),
        // A position that cannot be tested is no obstacle while the state file has a cursor that will be.
        Verdict::Expired | Verdict::Foreign if state.cursor.is_some() => Ok(()),
        Verdict::Expired | Verdict::Foreign => Err(Stop::PositionUnverified),
    }
}
