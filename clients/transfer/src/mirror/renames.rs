//! Repeats the source's renames in the target. That only saves work: both paths are compared afterwards.
//!
//! A comparison sees only that a content has left one path and appeared at another. That does not prove a rename, and
//! the target's grants would follow a renamed file. The target therefore copies its own file, which sends no data. The
//! mirror renames it only if the quota refuses the copy.

use futures::future::try_join_all;
use hay_transfer_types::Error;

use super::listings::stat;
use super::site::{Site, write_options};
use crate::plan::backlog::Rename;
use crate::plan::filter::parents;
use crate::plan::sync::{Node, name};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renamed {
    ToFreePath,
    OverFile,
}

/// Returns `None` if the target refuses, as it does with versioning, or has something else at the old path.
pub async fn repeat(rename: &Rename, target: &Site) -> Result<Option<Renamed>, Error> {
    tolerate(attempt(rename, target).await)
}

/// Whether the target has what the rename moves.
pub async fn is_possible(rename: &Rename, target: &Site) -> Result<bool, Error> {
    Ok(tolerate(predict(rename, target).await)?.is_some())
}

fn tolerate(result: Result<Option<Renamed>, Error>) -> Result<Option<Renamed>, Error> {
    match result {
        Err(error) if !error.is_fatal() => Ok(None),
        result => result,
    }
}

async fn predict(rename: &Rename, target: &Site) -> Result<Option<Renamed>, Error> {
    let (from, to, above) = tokio::try_join!(
        stat(target, name(&rename.from)),
        stat(target, name(&rename.to)),
        try_join_all(parents(name(&rename.from)).map(|parent| stat(target, parent))),
    )?;
    let is_same_entry = match from {
        // The path leads into a shared namespace.
        _ if above.iter().any(|parent| *parent != Some(Node::Directory)) => false,
        Some(Node::Directory) => rename.etag.is_none(),
        Some(Node::File(file)) => rename.etag.is_some() && file.etag == rename.etag && file.is_reusable(),
        _ => false,
    };
    Ok(match to {
        None if is_same_entry => Some(Renamed::ToFreePath),
        Some(Node::File(_)) if is_same_entry && rename.etag.is_some() => Some(Renamed::OverFile),
        _ => None,
    })
}

async fn attempt(rename: &Rename, target: &Site) -> Result<Option<Renamed>, Error> {
    let predicted = predict(rename, target).await?;
    if predicted.is_some() {
        let mut options = write_options(target);
        options.encrypted = true;
        let client = target.client.with_write_options(options);
        let renamed = client
            .rename(&target.path(&rename.from)?, &target.path(&rename.to)?, rename.etag.is_some())
            .await;
        renamed.map_err(|error| target.error(error))?;
    }
    Ok(predicted)
}
