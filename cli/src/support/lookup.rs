//! Looks up stored paths as users write them.

use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_http_client::Stat;
use hay_http_client::remote::RemotePath;

/// Looks up a path as given, then as a directory, since users may omit the trailing slash.
pub async fn stat_file_or_directory(context: &Context, path: &RemotePath) -> Result<Stat, CommandError> {
    let found = match context.client.stat(path).await {
        Err(error)
            if !path.is_directory()
                && matches!(error.code(), Some(ErrorCode::IsDirectory | ErrorCode::NotFound) | None) =>
        {
            // If both fail, the first error is the more informative one.
            context.client.stat(&path.as_directory()).await.map_err(|_| error)
        }
        other => other,
    };
    match found {
        Ok(stat) => Ok(stat),
        Err(error) => Err(context.client.explain_missing(path, error).await.into()),
    }
}

/// Adds the trailing slash if `path` names an existing directory.
pub async fn with_directory_slash(context: &Context, path: &RemotePath) -> RemotePath {
    let directory = path.as_directory();
    let is_directory = path.is_directory()
        || context.client.stat(&directory).await.is_ok_and(|stat| stat.kind != EntryKind::File);
    if is_directory { directory } else { path.clone() }
}

/// Whether there is an entry at `path`, even one that cannot be read.
pub async fn exists(path: &RemotePath, context: &Context) -> Result<bool, CommandError> {
    match context.client.stat(path).await {
        Err(error) if error.is_transient() => Err(error.into()),
        Err(error) => Ok(CommandError::from(error).exit != Exit::NotFound),
        Ok(_) => Ok(true),
    }
}

pub fn not_found(message: String) -> CommandError {
    CommandError { exit: Exit::NotFound, code: ErrorCode::NotFound.as_str().into(), message }
}

/// Whether a listed path is `path` itself or below it.
pub fn is_within(listed: &str, path: &RemotePath) -> bool {
    listed == path.as_str() || listed.starts_with(path.as_directory().as_str())
}
