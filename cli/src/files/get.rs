//! `hay get`.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::text::shown;
use hay_common::units::show_bytes;
use hay_http_client::remote::{RemotePath, RemotePathError};
use hay_http_client::{ApiError, Client, Entry, EntryType, Fetched};
use tokio::task::JoinSet;

use super::cat::copy_to_stdout;
use super::download::{DownloadError, Incoming, download};
use super::local::{LocalError, LocalRoot, PartFile, local_segments};
use super::put::jobs;
use super::ranged;
use super::tally::{End, Tally};
use crate::flags::GetArgs;

/// Downloads a file or a directory.
pub async fn get(args: GetArgs, context: Context) -> Result<Exit, Stop> {
    let source = RemotePath::parse(&args.source)?;
    let context = context.limited(args.bandwidth);
    if is_stdout(&args.target) && args.recursive {
        return Err(Stop::usage("a directory cannot be written to stdout: use `hay archive`"));
    }
    if args.recursive {
        return get_folder(&args, &source.as_directory(), &context).await;
    }
    if is_stdout(&args.target) {
        copy_to_stdout(&context, &source, &Progress::new("fetching"))
            .await
            .map_err(|error| told(Stop::from(error), &source))?;
        return Ok(Exit::Ok);
    }
    let (directory, name) = single_target(&source, &args.target)?;
    let started = context.clock.monotonic();
    let root = open_root(&directory)?;
    let progress = Progress::new("fetching");
    let known = match context.client.stat(&source).await {
        Ok(stat) => known(stat.etag.as_deref(), stat.size),
        Err(error @ ApiError::Connection { .. }) => return Err(told(error.into(), &source)),
        // The GET below will report a better error than HEAD can.
        Err(_) => None,
    };
    progress.expect(known.map_or(0, |known| known.size));
    let fetched = fetch_into(&context.client, &source, (root.clone(), name.clone()), known, &progress).await;
    progress.finish();
    let fetched = fetched.map_err(|error| told(Stop::from(error), &source))?;
    sync_names(&root, &directory).await?;
    let target = directory.join(&name);
    if context.out.json() {
        context.out.value(&serde_json::json!({
            "path": format!("/{}", source.as_str()), "target": target, "bytes": fetched.size,
            "etag": fetched.etag.to_string(), "seconds": (context.clock.monotonic() - started).as_secs_f64(),
        }))?;
    } else {
        context.out.line(format_args!("{}  {}, verified", target.display(), show_bytes(fetched.size)))?;
    }
    Ok(Exit::Ok)
}

/// Whether a destination means stdout, where no summary may follow the data.
pub fn is_stdout(target: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].iter().any(|name| target.as_os_str() == *name)
}

/// Adds the path to an error, and suggests `-r` if the path is a directory.
fn told(stop: Stop, source: &RemotePath) -> Stop {
    if stop.code == ErrorCode::IsDirectory.as_str() {
        return Stop { exit: Exit::Usage, message: "is a directory: use -r".to_owned(), ..stop }
            .about(&source.shown());
    }
    stop.about(&source.shown())
}

/// Opens the destination directory.
pub fn open_root(directory: &Path) -> Result<LocalRoot, Stop> {
    LocalRoot::open(directory).map_err(|error| Stop::local(format!("{}: {error}", directory.display())))
}

/// Syncs the directory entries of downloaded files, so that they survive a power loss.
pub async fn sync_names(root: &LocalRoot, directory: &Path) -> Result<(), Stop> {
    let root = root.clone();
    let synced = tokio::task::spawn_blocking(move || root.sync_names()).await;
    let failed = |error: &dyn std::fmt::Display| Stop::local(format!("{}: {error}", directory.display()));
    synced.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}

/// Chooses the directory and name for a single file. As with `cp`, a directory target keeps the source's
/// name.
fn single_target(source: &RemotePath, target: &Path) -> Result<(PathBuf, String), Stop> {
    let ends_in_slash = target.as_os_str().as_encoded_bytes().ends_with(b"/");
    if ends_in_slash || target.is_dir() {
        let name = source.name()?;
        local_segments(name).map_err(|error| Stop::local(format!("{name:?} {error}")))?;
        return Ok((target.to_owned(), name.to_owned()));
    }
    named_target(target)
}

/// Splits an explicit destination into its directory and file name.
///
/// # Errors
/// Fails if it has no name, or ends in a slash.
pub fn named_target(target: &Path) -> Result<(PathBuf, String), Stop> {
    let name = target.file_name().and_then(|name| name.to_str());
    let name = name.filter(|_| !target.as_os_str().as_encoded_bytes().ends_with(b"/"));
    let name = name.ok_or_else(|| Stop::usage(format!("{} is no name for a file", target.display())))?;
    let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok((parent.to_owned(), name.to_owned()))
}

/// A file's expected hash and size, if both are known before the download.
fn known(etag: Option<&str>, size: Option<u64>) -> Option<Fetched> {
    Some(Fetched { etag: etag?.parse().ok()?, size: size? })
}

/// Downloads a file to `relative` below `root`, and verifies it before giving it its name. An identical local
/// file is skipped, so rerunning an interrupted command resumes it.
async fn fetch_into(
    client: &Client,
    path: &RemotePath,
    (root, relative): (LocalRoot, String),
    known: Option<Fetched>,
    progress: &Progress,
) -> Result<Fetched, DownloadError> {
    if let Some(known) = known {
        if known.size > CHUNK_BYTES_MAX as u64 && !root.is_special(&relative) {
            return ranged::fetch(client, path, (root, relative), progress).await;
        }
        let (root, relative) = (root.clone(), relative.clone());
        let is_there = tokio::task::spawn_blocking(move || {
            let is_there = is_there(&root, &relative, known);
            if is_there {
                root.found(&relative);
            }
            is_there
        });
        if is_there.await.unwrap_or(false) {
            progress.found(known.size);
            return Ok(known);
        }
    }
    let random = Arc::clone(client.random());
    download(client, path, progress, move |incoming| {
        let part = root.create(&relative, random.as_ref())?;
        write_and_publish(part, incoming)
    })
    .await
}

/// Whether a small local file already has the expected content. Blocks.
fn is_there(root: &LocalRoot, relative: &str, known: Fetched) -> bool {
    let file = root.existing(relative);
    let file = file.filter(|file| file.metadata().is_ok_and(|metadata| metadata.len() == known.size));
    let mut bytes = Vec::new();
    let read = file.map(|file| file.take(known.size + 1).read_to_end(&mut bytes));
    matches!(read, Some(Ok(_))) && content_hash(&bytes) == known.etag
}

fn write_and_publish(mut part: PartFile, mut incoming: Incoming) -> Result<Fetched, DownloadError> {
    while let Some(piece) = incoming.next() {
        part.write_all(&piece)?;
    }
    let fetched = incoming.verify()?;
    part.publish()?;
    Ok(fetched)
}

type Came = (String, Result<Fetched, Stop>);

struct FolderGet<'a> {
    context: &'a Context,
    source: &'a RemotePath,
    root: LocalRoot,
    jobs: usize,
    progress: Progress,
    tally: Tally,
    running: JoinSet<Came>,
    gone: Option<Stop>,
}

async fn get_folder(args: &GetArgs, source: &RemotePath, context: &Context) -> Result<Exit, Stop> {
    let started = context.clock.monotonic();
    // List the source first, so that a wrong path creates no local directory.
    let first =
        context.client.list(source, true, None).await.map_err(|e| Stop::from(e).about(&source.shown()))?;
    std::fs::create_dir_all(&args.target)
        .map_err(|error| Stop::local(format!("{}: {error}", args.target.display())))?;
    let mut get = FolderGet {
        context,
        source,
        root: open_root(&args.target)?,
        jobs: jobs(args.jobs, args.bandwidth),
        progress: Progress::new("fetching"),
        tally: Tally::default(),
        running: JoinSet::new(),
        gone: None,
    };
    let listed = get.run(first).await;
    get.progress.finish();
    let FolderGet { tally, gone, root, .. } = get;
    let synced = sync_names(&root, &args.target).await;
    let gone = gone.or(listed.err()).or(synced.err());
    let seconds = (context.clock.monotonic() - started).as_secs_f64();
    let places = [("source", format!("/{}", source.as_str())), ("target", args.target.display().to_string())];
    let end = End {
        places: &places,
        to: format!("{}, all verified", args.target.display()),
        done: "fetched",
        seconds,
        gone,
    };
    tally.tell(context.out, end)
}

/// Returns an entry's path relative to the listed directory.
pub fn relative_to<'e>(directory: &RemotePath, entry: &'e Entry) -> Option<&'e str> {
    let path = entry.path.strip_prefix('/').unwrap_or(&entry.path);
    path.strip_prefix(directory.as_str()).filter(|relative| !relative.is_empty())
}

impl FolderGet<'_> {
    async fn run(&mut self, first: hay_http_client::Listing) -> Result<(), Stop> {
        let mut page = first;
        loop {
            self.progress.expect(page.entries.iter().map(|entry| entry.size).sum());
            for entry in &page.entries {
                if self.gone.is_some() {
                    break;
                }
                self.take(entry);
                while self.running.len() >= self.jobs {
                    self.settle_one().await;
                }
            }
            let next = page.next.take().filter(|_| self.gone.is_none());
            let listed = match next {
                Some(after) => Some(self.context.client.list(self.source, true, Some(&after)).await),
                None => None,
            };
            match listed {
                Some(Ok(listed)) => page = listed,
                end => {
                    while !self.running.is_empty() {
                        self.settle_one().await;
                    }
                    return end.map_or(Ok(()), |failed| failed.map(drop).map_err(Stop::from));
                }
            }
        }
    }

    fn take(&mut self, entry: &Entry) {
        let Some(relative) = relative_to(self.source, entry) else {
            return self.fail(&entry.path, &outside(&LocalError::UnsafeName));
        };
        match entry.kind {
            EntryType::Directory => match self.root.make_directory(relative) {
                Ok(()) => self.tally.directories += 1,
                Err(error) => self.fail(&entry.path, &DownloadError::Local(error).into()),
            },
            // Skip links, as `put -r` does. The target belongs to another tenant and may be large.
            EntryType::Symlink => self.tally.skipped.symlinks += 1,
            // A shared namespace must be downloaded by its own path.
            EntryType::Mount => self.tally.skipped.namespaces += 1,
            EntryType::File => match self.source.join(relative) {
                Ok(path) => {
                    let known = known(entry.etag.as_deref(), Some(entry.size));
                    self.fetch(path, relative.to_owned(), known);
                }
                Err(RemotePathError::NoName) => {}
                // An invalid name cannot be requested from the server either.
                Err(_) => self.fail(&entry.path, &outside(&LocalError::UnsafeName)),
            },
        }
    }

    fn fetch(&mut self, path: RemotePath, relative: String, known: Option<Fetched>) {
        let (client, root, progress) = (self.context.client.clone(), self.root.clone(), self.progress.part());
        self.running.spawn(async move {
            let fetched = fetch_into(&client, &path, (root, relative), known, &progress).await;
            (path.shown(), fetched.map_err(Stop::from))
        });
    }

    async fn settle_one(&mut self) {
        match self.running.join_next().await {
            Some(Ok((_, Ok(fetched)))) => self.tally.file(fetched.size),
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

fn outside(error: &LocalError) -> Stop {
    Stop { code: "unsafe_target".into(), ..Stop::local(error.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &str) -> Entry {
        serde_json::from_value(serde_json::json!({ "name": "x", "path": path, "type": "file" })).unwrap()
    }

    #[test]
    fn entries_are_named_inside_the_listed_directory() {
        let photos = RemotePath::parse("/photos/").unwrap();
        assert_eq!(relative_to(&photos, &entry("photos/a/b")), Some("a/b"));
        assert_eq!(relative_to(&photos, &entry("/photos/a/")), Some("a/"));
        assert_eq!(relative_to(&photos, &entry("other/a")), None);
        assert_eq!(relative_to(&photos, &entry("photos/")), None);
        let root = RemotePath::parse("/").unwrap();
        assert_eq!(relative_to(&root, &entry("a/b")), Some("a/b"));
    }

    #[test]
    fn a_single_file_goes_where_cp_would_put_it() {
        let dir = tempfile::tempdir().unwrap();
        let source = RemotePath::parse("/docs/notes.txt").unwrap();
        let into = single_target(&source, dir.path()).unwrap();
        assert_eq!(into, (dir.path().to_owned(), "notes.txt".to_owned()));
        let named = single_target(&source, &dir.path().join("copy")).unwrap();
        assert_eq!(named, (dir.path().to_owned(), "copy".to_owned()));
        assert_eq!(single_target(&source, Path::new("copy")).unwrap().0, Path::new("."));
        assert!(single_target(&RemotePath::parse("/").unwrap(), dir.path()).is_err());
        assert!(named_target(&dir.path().join("missing/")).is_err());
    }
}
