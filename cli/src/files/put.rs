//! `hay put`.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::num::NonZeroUsize;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::text::shown;
use hay_common::units::show_bytes;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::rename::new_name;
use super::stream::upload_stream;
use super::tally::{End, Tally};
use super::upload::{Destination, upload_file};
use super::walk::{Found, walk};
use crate::flags::PutArgs;

/// How many files the directory walk, and with it the progress bar's total, may run ahead of the uploads.
const FOUND_WAITING: usize = 16_384;
/// Maximum concurrent transfers. More would only queue at the server.
pub const JOBS_MAX: usize = 256;
/// Minimum share of `--bandwidth` per transfer, because the server times out much slower clients.
const BYTES_PER_S_EACH: u64 = 32 << 10;

/// Returns the number of concurrent transfers: `wanted`, capped by `JOBS_MAX` and by the bandwidth.
pub fn jobs(wanted: NonZeroUsize, bandwidth: Option<u64>) -> usize {
    let bearable = bandwidth.map_or(u64::MAX, |bytes_per_s| (bytes_per_s / BYTES_PER_S_EACH).max(1));
    wanted.get().min(JOBS_MAX).min(usize::try_from(bearable).unwrap_or(JOBS_MAX))
}

/// Uploads a file, a stream or a directory.
pub async fn put(args: PutArgs, context: Context) -> Result<Exit, Stop> {
    let target = RemotePath::parse(&args.target)?;
    let context = context.limited(args.bandwidth);
    if args.recursive {
        return put_folder(&args, &target, &context).await;
    }
    let stdin = args.source == Path::new("-");
    let path = single_target(&args.source, &target, stdin)?;
    let local = if stdin { None } else { std::fs::metadata(&args.source).ok() };
    if local.as_ref().is_some_and(Metadata::is_dir) {
        return Err(Stop::usage(format!("{} is a folder: use -r", args.source.display())));
    }
    let path = match args.source.file_name().and_then(OsStr::to_str) {
        // An existing directory receives the file even without a trailing slash, as in `hay cp` and `hay mv`.
        Some(name) if local.is_some() && !target.is_directory() => {
            new_name(&RemotePath::parse(name)?, &path, &context).await?
        }
        _ => path,
    };
    let to = Destination {
        path: &path,
        content_type: args.content_type.as_deref(),
        appends: args.append,
        clock: &context.clock,
    };
    let stream = match &local {
        _ if stdin => Some(io::stdin().as_fd().try_clone_to_owned().map(File::from)),
        Some(local) if !local.is_file() => Some(File::open(&args.source)),
        _ => None,
    };
    let stream =
        stream.transpose().map_err(|error| Stop::local(format!("{}: {error}", args.source.display())))?;
    let progress = if stream.is_some() { Progress::open("storing") } else { Progress::new("storing") };
    let started = context.clock.monotonic();
    let sent = if let Some(stream) = stream {
        upload_stream(&context.client, stream, &to, &progress).await
    } else {
        progress.expect(local.map_or(0, |local| local.len()));
        upload_file(&context.client, &args.source, true, &to, &progress).await
    };
    progress.finish();
    let bytes = sent.map_err(|error| Stop::from(error).about(&args.source.display().to_string()))?;
    if context.out.json() {
        let seconds = (context.clock.monotonic() - started).as_secs_f64();
        context.out.value(
            &serde_json::json!({ "path": format!("/{}", path.as_str()), "bytes": bytes, "seconds": seconds }),
        )?;
    } else {
        context.out.line(format_args!("{}  {}", path.shown(), show_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

/// The destination of a single file: `target` itself, or a path inside it if it ends in a slash.
fn single_target(source: &Path, target: &RemotePath, stdin: bool) -> Result<RemotePath, Stop> {
    if !target.is_directory() {
        return Ok(target.clone());
    }
    if stdin {
        return Err(Stop::usage("stdin has no name: name the whole path to store it at"));
    }
    let name = source
        .file_name()
        .ok_or_else(|| Stop::usage(format!("{} has no name: name the whole target", source.display())))?;
    let name = name
        .to_str()
        .ok_or_else(|| Stop::usage(format!("{} is not UTF-8: name the whole target", source.display())))?;
    Ok(target.join(name)?)
}

/// What a successful transfer created.
enum Done {
    File { bytes: u64 },
    Directory,
}

/// A transfer's path and result.
type Sent = (String, Result<Done, Stop>);

struct FolderPut<'a> {
    context: &'a Context,
    target: &'a RemotePath,
    follow: bool,
    jobs: usize,
    progress: Progress,
    tally: Tally,
    running: JoinSet<Sent>,
    // A fatal error, such as an unreachable server, after which no more transfers are started.
    gone: Option<Stop>,
}

async fn put_folder(args: &PutArgs, target: &RemotePath, context: &Context) -> Result<Exit, Stop> {
    let started = context.clock.monotonic();
    check_folder(&args.source)?;
    let mut put = FolderPut {
        context,
        target,
        follow: args.follow,
        jobs: jobs(args.jobs, args.bandwidth),
        progress: Progress::new("storing"),
        tally: Tally::default(),
        running: JoinSet::new(),
        gone: None,
    };
    put.run(args.source.clone()).await;
    put.progress.finish();
    let seconds = (context.clock.monotonic() - started).as_secs_f64();
    let FolderPut { tally, gone, .. } = put;
    let places = [("target", format!("/{}", target.as_str()))];
    let end = End { places: &places, to: target.shown(), done: "stored", seconds, gone };
    tally.tell(context.out, end)
}

pub fn check_folder(source: &Path) -> Result<(), Stop> {
    match std::fs::metadata(source) {
        Ok(metadata) if metadata.is_dir() => Ok(()),
        Ok(_) => Err(Stop::usage(format!("{} is not a folder: leave -r out", source.display()))),
        Err(error) => Err(Stop::local(format!("{}: {error}", source.display()))),
    }
}

/// Walks a local directory on a blocking thread.
pub fn walk_in_background(source: PathBuf, follow: bool, progress: Progress) -> mpsc::Receiver<Found> {
    let (tx, rx) = mpsc::channel(FOUND_WAITING);
    tokio::task::spawn_blocking(move || {
        walk(&source, follow, &mut |found| {
            if let Found::File { size, .. } = &found {
                progress.expect(*size);
            }
            tx.blocking_send(found).is_ok()
        });
    });
    rx
}

impl FolderPut<'_> {
    async fn run(&mut self, source: PathBuf) {
        let mut found = walk_in_background(source, self.follow, self.progress.clone());
        while self.gone.is_none() {
            let Some(next) = found.recv().await else { break };
            self.found(next);
            while self.running.len() >= self.jobs {
                self.settle_one().await;
            }
        }
        drop(found);
        while !self.running.is_empty() {
            self.settle_one().await;
        }
    }

    fn found(&mut self, found: Found) {
        match found {
            Found::File { local, relative, .. } => match self.target.join(&relative) {
                Ok(path) => self.send(local, path),
                Err(error) => self.fail(&local.display().to_string(), &error.into()),
            },
            Found::EmptyDirectory { relative } => match self.target.join(&relative) {
                Ok(path) if path.is_root() => {}
                Ok(path) => self.make_directory(path),
                Err(error) => self.fail(&relative, &error.into()),
            },
            Found::Symlink => self.tally.skipped.symlinks += 1,
            Found::Special => self.tally.skipped.special += 1,
            Found::Part => self.tally.skipped.parts += 1,
            Found::Problem { local, cause } => {
                self.fail(&local.display().to_string(), &Stop::local(cause.to_string()));
            }
        }
    }

    fn send(&mut self, local: PathBuf, path: RemotePath) {
        let (client, progress, follow) = (self.context.client.clone(), self.progress.clone(), self.follow);
        let clock = self.context.clock.clone();
        self.running.spawn(async move {
            let to = Destination { path: &path, content_type: None, appends: false, clock: &clock };
            let sent = upload_file(&client, &local, follow, &to, &progress).await;
            (local.display().to_string(), sent.map(|bytes| Done::File { bytes }).map_err(Stop::from))
        });
    }

    fn make_directory(&mut self, path: RemotePath) {
        let client: Client = self.context.client.clone();
        self.running.spawn(async move {
            let made = client.make_directory(&path).await;
            (path.shown(), made.map(|()| Done::Directory).map_err(Stop::from))
        });
    }

    async fn settle_one(&mut self) {
        match self.running.join_next().await {
            Some(Ok((_, Ok(Done::Directory)))) => self.tally.directories += 1,
            Some(Ok((_, Ok(Done::File { bytes })))) => self.tally.file(bytes),
            Some(Ok((path, Err(stop)))) => {
                self.fail(&path, &stop);
                if stop.ends_everything() {
                    self.gone.get_or_insert(stop);
                }
            }
            Some(Err(panicked)) => self.fail("a transfer", &Stop::local(panicked.to_string())),
            None => {}
        }
    }

    fn fail(&mut self, path: &str, stop: &Stop) {
        self.tally.fail(&shown(path), stop, self.context.out, &self.progress);
    }
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_common::hashing::content_hash;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn a_directory_that_is_there_takes_a_single_file() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("notes.txt");
        std::fs::write(&source, "notes").unwrap();
        for (status, headers, expected) in [
            ("200 OK", "x-haystore-type: directory\r\n", "docs/notes.txt"),
            ("404 Not Found", "", "docs"),
            // The target is a file or a broken link.
            ("409 Conflict", "", "docs"),
            ("410 Gone", "", "docs"),
            // The target is invalid. The PUT will get the reason.
            ("400 Bad Request", "", "docs"),
        ] {
            let stored = format!("etag: \"{}\"\r\n", content_hash(b"notes"));
            let script = [answer(status, headers, b""), answer("201 Created", &stored, b"")];
            let (client, log) = play(script.into_iter().map(Act::Answer).collect()).await;
            let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
            let args = PutArgs {
                source: source.clone(),
                target: "/docs".to_owned(),
                recursive: false,
                follow: false,
                append: false,
                jobs: NonZeroUsize::MIN,
                bandwidth: None,
                content_type: None,
            };
            assert_eq!(put(args, context).await, Ok(Exit::Ok), "{status}");
            let sent = log.lock()[1].head.clone();
            assert!(sent.starts_with(&format!("PUT /api/nfs/files/{expected} ")), "{status}: {sent}");
        }
    }

    #[test]
    fn fewer_go_at_once_where_each_would_be_too_slow() {
        let wanted = NonZeroUsize::new(1_000).unwrap();
        let jobs = [None, Some(1), Some(128 << 10), Some(10 << 30)].map(|bandwidth| jobs(wanted, bandwidth));
        assert_eq!(jobs, [JOBS_MAX, 1, 4, JOBS_MAX]);
    }

    #[test]
    fn a_single_file_takes_its_name_along_only_into_a_directory() {
        let target = |source: &str, target: &str| {
            single_target(Path::new(source), &RemotePath::parse(target).unwrap(), false).map(|p| p.shown())
        };
        assert_eq!(target("dir/a.txt", "/x/b.txt").unwrap(), "/x/b.txt");
        assert_eq!(target("dir/a.txt", "/x/").unwrap(), "/x/a.txt");
        assert_eq!(target("dir/a.txt", "/").unwrap(), "/a.txt");
        assert_eq!(target("..", "/x/").unwrap_err().exit, Exit::Usage);
        let stdin = single_target(Path::new("-"), &RemotePath::parse("/x/").unwrap(), true);
        assert_eq!(stdin.unwrap_err().exit, Exit::Usage);
    }
}
