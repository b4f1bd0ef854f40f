//! Reads the labels of stored files.

use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};

use super::batch::Item;
use crate::limits::BATCH_FILES_MAX;
use crate::plan::labels::Reported;

/// A file whose labels are read in a batch.
#[derive(Clone)]
pub struct LabelsOf(pub RemotePath);

impl Item for LabelsOf {
    type Reply = Reported;

    async fn send(client: &Client, items: Vec<Self>) -> Result<Vec<Result<Reported, ApiError>>, ApiError> {
        let paths: Vec<_> = items.into_iter().map(|item| item.0).collect();
        Ok(read_once(client, &paths).await?.into_iter().map(Ok).collect())
    }
}

/// Returns a result for each path, in order.
pub async fn read(client: &Client, paths: &[RemotePath]) -> Result<Vec<Reported>, ApiError> {
    let mut reported = Vec::new();
    for batch in paths.chunks(BATCH_FILES_MAX) {
        reported.extend(client.with_retries(|| read_once(client, batch)).await?);
    }
    Ok(reported)
}

async fn read_once(client: &Client, paths: &[RemotePath]) -> Result<Vec<Reported>, ApiError> {
    let list = client.labels_once(paths).await?;
    Ok(list.files.into_iter().map(|file| file.map_or(Reported::Absent, Reported::File)).collect())
}
