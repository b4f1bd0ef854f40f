//! Lists the files that cannot be read. Uploads must not skip those.

use std::collections::BTreeSet;
use std::io;

use hay_api::LostFile;
use hay_command::CommandError;
use hay_common::error::ErrorCode;
use hay_common::offsite::LossSite;
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Client, LostFilter};

#[derive(Default)]
pub struct Listed {
    pub(crate) count: u64,
    pub(crate) is_auditing: bool,
}

/// Calls `visit` for each lost file.
pub async fn for_each(
    client: &Client,
    filter: &LostFilter<'_>,
    mut visit: impl FnMut(LostFile) -> io::Result<()>,
) -> Result<Listed, CommandError> {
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

/// Describes a file. Its path is in the form that other commands accept.
pub fn line(file: &LostFile) -> String {
    let tree = match file.tenant.as_deref() {
        Some(namespace) if namespace.contains('/') => format!("/{namespace}"),
        Some(tenant) => format!("/tenant:{tenant}"),
        None => String::new(),
    };
    let version = file.version.as_ref().map(|version| format!("  version {version}")).unwrap_or_default();
    let state = if file.abandoned { "abandoned" } else { "unreadable" };
    let path = format!("{tree}/{}{version}", file.path);
    format!(
        "{state:<10}  volume {:<5} {:>10}  {}",
        LossSite::from(file.volume),
        format_bytes(file.size),
        escape_controls(&path)
    )
}

/// Returns the paths, relative to `path`, of the current files there that cannot be read, or are in doubt.
///
/// # Errors
/// An older server, or a caller who may only write, gets an empty set.
pub async fn relative_paths(client: &Client, path: &RemotePath) -> Result<BTreeSet<String>, CommandError> {
    let mut paths = BTreeSet::new();
    let filter = LostFilter { path: Some(path), volume: None, doubtful: true };
    let listed = for_each(client, &filter, |file| {
        let relative = file.path.strip_prefix(path.as_str()).filter(|_| file.version.is_none());
        paths.extend(relative.map(str::to_owned));
        Ok(())
    });
    let tolerated = [ErrorCode::NotFound, ErrorCode::Forbidden, ErrorCode::PreconditionFailed];
    match listed.await {
        Err(error) if !tolerated.iter().any(|code| error.code == code.as_str()) => Err(error),
        _ => Ok(paths),
    }
}
