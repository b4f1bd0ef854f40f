//! Looks up stored paths as users write them.

use hay_command::{CommandError, Context};
use hay_common::error::ErrorCode;
use hay_http_client::Stat;
use hay_http_client::remote::RemotePath;

/// Looks up a path as given, then as a directory, since users may omit the trailing slash.
pub async fn stat_file_or_directory(context: &Context, path: &RemotePath) -> Result<Stat, CommandError> {
    match context.client.stat(path).await {
        Err(error)
            if !path.is_directory()
                && matches!(error.code(), Some(ErrorCode::IsDirectory | ErrorCode::NotFound) | None) =>
        {
            // If both fail, the first error is the more informative one.
            context.client.stat(&path.as_directory()).await.map_err(|_| error.into())
        }
        other => Ok(other?),
    }
}
