//! `hay cat`.

use std::io::{self, Write};

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::error::ErrorCode;
use hay_http_client::Fetched;
use hay_http_client::remote::RemotePath;

use super::download::{DownloadError, download};
use crate::flags::CatArgs;

/// Prints files to stdout. Rejects `--json`, because the output is raw bytes.
pub async fn cat(args: CatArgs, context: Context) -> Result<Exit, Stop> {
    if context.out.json() {
        return Err(Stop::usage("cat prints bytes, not JSON: use `hay get --json` to fetch into a file"));
    }
    for path in &args.paths {
        let path = RemotePath::parse(path)?;
        // No progress bar, since it would mix with the output on the terminal.
        copy_to_stdout(&context, &path, &Progress::hidden())
            .await
            .map_err(|error| told(error.into()).about(&path.shown()))?;
    }
    Ok(Exit::Ok)
}

/// Replaces the server's "is a directory" message, which refers to API routes, with CLI advice.
fn told(stop: Stop) -> Stop {
    if stop.code != ErrorCode::IsDirectory.as_str() {
        return stop;
    }
    Stop {
        message: "is a directory: `hay ls` lists it, `hay get -r` fetches what is in it".to_owned(),
        ..stop
    }
}

/// Streams a file to stdout while verifying it. Corruption is detected only at the end.
pub async fn copy_to_stdout(
    context: &Context,
    path: &RemotePath,
    progress: &Progress,
) -> Result<Fetched, DownloadError> {
    let fetched = download(&context.client, path, progress, |mut incoming| {
        let mut stdout = io::stdout().lock();
        while let Some(piece) = incoming.next() {
            stdout.write_all(&piece)?;
        }
        stdout.flush()?;
        incoming.verify()
    })
    .await;
    progress.finish();
    fetched
}
