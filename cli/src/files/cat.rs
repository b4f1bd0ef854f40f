//! `hay cat`.

use std::io::{self, Write};

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::error::ErrorCode;
use hay_http_client::Fetched;
use hay_http_client::remote::RemotePath;

use super::download::{DownloadError, download};
use crate::flags::CatArgs;

/// Prints files on stdout. With `--json` stdout still holds their bytes: they are what was asked for.
pub async fn cat(args: CatArgs, context: Context) -> Result<Exit, Stop> {
    if context.out.json() {
        return Err(Stop::usage("cat prints bytes, not JSON: use `hay get --json` to fetch into a file"));
    }
    for path in &args.paths {
        let path = RemotePath::parse(path)?;
        // No bar: it would share the terminal with the bytes.
        copy_to_stdout(&context, &path, &Progress::hidden())
            .await
            .map_err(|error| told(error.into()).about(&path.shown()))?;
    }
    Ok(Exit::Ok)
}

/// The server speaks of its routes.
fn told(stop: Stop) -> Stop {
    if stop.code != ErrorCode::IsDirectory.as_str() {
        return stop;
    }
    Stop {
        message: "is a directory: `hay ls` lists it, `hay get -r` fetches what is in it".to_owned(),
        ..stop
    }
}

/// Copies one file to stdout, and verifies it on the way: what was wrong is known only at the end.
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
