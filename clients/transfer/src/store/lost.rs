//! Lists the files that cannot be read. Uploads must not skip those.

use std::collections::BTreeSet;
use std::io;

use hay_api::LostFile;
use hay_common::error::ErrorCode;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Client, LostFilter};
use hay_transfer_types::Error;

#[derive(Default)]
pub struct Listed {
    pub count: u64,
    pub is_auditing: bool,
}

/// Calls `visit` for each lost file.
pub async fn for_each(
    client: &Client,
    filter: &LostFilter<'_>,
    mut visit: impl FnMut(LostFile) -> io::Result<()>,
) -> Result<Listed, Error> {
    let (mut listed, mut after) = (Listed::default(), Some(String::new()));
    while let Some(cursor) = after {
        let page = client.lost_files(filter, &cursor).await?;
        listed.is_auditing |= page.auditing;
        listed.count += page.files.len() as u64;
        page.files.into_iter().try_for_each(&mut visit)?;
        after = page.next;
    }
    Ok(listed)
}

/// Returns the paths, relative to `path`, of the current files there that cannot be read, or are in doubt.
///
/// # Errors
/// A missing path, or a caller who may only write, gives an empty set.
pub async fn relative_paths(client: &Client, path: &RemotePath) -> Result<BTreeSet<String>, Error> {
    let mut paths = BTreeSet::new();
    let filter = LostFilter { path: Some(path), volume: None, doubtful: true };
    let listed = for_each(client, &filter, |file| {
        let relative = file.path.strip_prefix(path.as_str()).filter(|_| file.version.is_none());
        paths.extend(relative.map(str::to_owned));
        Ok(())
    });
    let tolerated = [ErrorCode::NotFound, ErrorCode::Forbidden];
    match listed.await {
        Err(error) if !tolerated.iter().any(|code| error.is(*code)) => Err(error),
        _ => Ok(paths),
    }
}
