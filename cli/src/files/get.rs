//! `hay get`.

use std::path::{Path, PathBuf};

use hay_command::{CommandError, Context, Exit, Output, Progress};
use hay_common::error::ErrorCode;
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use hay_transfer::file::download::downloader::{Downloader, download_unlisted};
use hay_transfer::local::names::LocalNames;
use hay_transfer::local::overwrite;
use hay_transfer::local::root::{local_segments, open_root, sync_directories};
use hay_transfer::tree::get::{DirectoryGet, Event};
use hay_transfer_types::{Error, Traffic};

use super::cat::copy_to_stdout;
use super::totals::{PrintTotals, Summary, Totals, note_unused_base};
use crate::flags::GetArgs;
use crate::support::snapshots::saved_below;
use hay_transfer::tree::jobs::jobs;

/// Downloads a file or a directory.
pub async fn get(args: GetArgs, context: Context) -> Result<Exit, CommandError> {
    let source = args.snapshot.path(&args.source)?;
    let context = context.with_bandwidth(args.bandwidth);
    let context = Context { client: context.client.with_ciphertext(args.ciphertext), ..context };
    let is_stdout = is_stdout(&args.target)
        || (!args.recursive && source.name().is_ok_and(|name| is_stdout(&args.target.join(name))));
    if is_stdout && args.recursive {
        return Err(CommandError::usage("a directory cannot be written to stdout; use `hay archive`"));
    }
    if is_stdout && args.preserve {
        return Err(CommandError::usage("stdout has no mode or modification time; omit --preserve"));
    }
    if is_stdout && args.base.is_some() {
        return Err(CommandError::usage("stdout cannot be assembled from --base; name a file as the target"));
    }
    if args.recursive {
        return get_directory(&args, &source.as_directory(), &context).await;
    }
    if is_stdout {
        copy_to_stdout(&context, &source, &Progress::new("downloading"))
            .await
            .map_err(|error| with_hint(error.into(), &source))?;
        return Ok(Exit::Ok);
    }
    let (directory, name) = single_target(&source, &args.target)?;
    let started = context.clock.monotonic();
    let root = open_root(&directory)?;
    let progress = Progress::new("downloading");
    let downloader = Downloader {
        base: args.base.clone(),
        ..Downloader::new(&context.client, 1, args.bandwidth, &context.clock)
    };
    let fetched = download_unlisted(&downloader, &source, &root, &name, args.preserve, &progress).await;
    progress.finish();
    let fetched = fetched.map_err(|error| with_hint(error, &source))?;
    sync_directories(&root, &directory).await?;
    let target = directory.join(&name);
    let traffic = Traffic::of(fetched.size, &progress);
    if args.base.is_some() {
        note_unused_base(traffic, context.out);
    }
    if context.out.json() {
        context.out.value(&serde_json::json!({
            "path": format!("/{}", source.as_str()), "target": target, "bytes": fetched.size,
            "sent_bytes": traffic.sent_bytes,
            "reused_bytes": traffic.reused_bytes,
            "etag": fetched.etag.to_string(), "seconds": (context.clock.monotonic() - started).as_secs_f64(),
        }))?;
    } else {
        context.out.line(format_args!(
            "{}  {}, verified{}",
            target.display(),
            format_bytes(fetched.size),
            traffic.suffix()
        ))?;
    }
    Ok(Exit::Ok)
}

/// Whether a destination means stdout, where no summary may follow the data.
pub fn is_stdout(target: &Path) -> bool {
    ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].iter().any(|name| target.as_os_str() == *name)
        || rustix::fs::stat(target).is_ok_and(|stat| overwrite::is_stdout(&stat))
}

/// Adds the path to an error, and suggests `-r` if the path is a directory.
fn with_hint(error: Error, source: &RemotePath) -> CommandError {
    let mut hinted = CommandError::from(error.clone());
    if error.is(ErrorCode::IsDirectory) {
        hinted.exit = Exit::Usage;
        hinted.message = "is a directory; use -r".to_owned();
    }
    hinted.about(&source.display())
}

/// Chooses the directory and name for a single file. As with `cp`, a directory target keeps the source's
/// name.
fn single_target(source: &RemotePath, target: &Path) -> Result<(PathBuf, String), CommandError> {
    let ends_in_slash = target.as_os_str().as_encoded_bytes().ends_with(b"/");
    if ends_in_slash || target.is_dir() {
        let name = source.name()?;
        local_segments(name).map_err(|error| CommandError::local(format!("{name:?}: {error}")))?;
        return Ok((target.to_owned(), name.to_owned()));
    }
    split_target(target)
}

/// Splits an explicit destination into its directory and file name.
///
/// # Errors
/// Fails if it has no name, or ends in a slash.
pub fn split_target(target: &Path) -> Result<(PathBuf, String), CommandError> {
    let name = target.file_name().and_then(|name| name.to_str());
    let name = name.filter(|_| !target.as_os_str().as_encoded_bytes().ends_with(b"/"));
    let name =
        name.ok_or_else(|| CommandError::usage(format!("{} is not a valid file name", target.display())))?;
    let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok((parent.to_owned(), name.to_owned()))
}

async fn get_directory(args: &GetArgs, source: &RemotePath, context: &Context) -> Result<Exit, CommandError> {
    let started = context.clock.monotonic();
    let saved = saved_below(args.snapshot.snapshot.as_deref(), source, context).await;
    let listed = saved.as_ref().map_or(source, |saved| &saved.address);
    // List the source first, so that a wrong path creates no local directory.
    let mut first = context
        .client
        .list_with_metadata(listed, true, None)
        .await
        .map_err(|e| CommandError::from(e).about(&source.display()))?;
    first.entries.splice(..0, saved.iter().flat_map(|saved| saved.entries_from(source)));
    std::fs::create_dir_all(&args.target)
        .map_err(|error| CommandError::local(format!("{}: {error}", args.target.display())))?;
    let jobs = jobs(args.jobs, args.bandwidth);
    let root = open_root(&args.target)?;
    let progress = Progress::new("downloading");
    let get = DirectoryGet {
        source,
        listed,
        root: &root,
        names: LocalNames::new(&args.target),
        downloader: Downloader::new(&context.client, jobs, args.bandwidth, &context.clock),
        jobs,
        preserve: args.preserve,
        restores_symlinks: args.symlinks,
        progress: &progress,
    };
    let mut totals = Totals::default();
    let downloaded = get.run(first, |event| record(event, &mut totals, context.out, &progress)).await;
    progress.finish();
    totals.traffic = Some(Traffic::of(totals.bytes, &progress));
    let synced = sync_directories(&root, &args.target).await;
    let fatal_error = downloaded.and(synced).err().map(CommandError::from);
    let seconds = (context.clock.monotonic() - started).as_secs_f64();
    let paths = [("source", format!("/{}", source.as_str())), ("target", args.target.display().to_string())];
    let summary = Summary {
        paths: &paths,
        to: format!("{}, all verified", args.target.display()),
        verb: "downloaded",
        seconds,
        fatal_error,
    };
    totals.print_summary(context.out, summary)
}

/// Counts an event, and prints those that need the user's attention.
fn record(event: Event, totals: &mut Totals, out: Output, progress: &Progress) {
    let mut skip_symlink = |path: RemotePath, explanation: &str| {
        totals.skipped.symlinks += 1;
        let path = escape_controls(&path.display());
        progress.suspend(|| out.note(format_args!("hay: {path}: symlink skipped; {explanation}")));
    };
    match event {
        Event::SkippedSymlink { path } => skip_symlink(path, "add --symlinks to restore it"),
        Event::SkippedUnsafeSymlink { path } => skip_symlink(path, "it could lead out of the target"),
        Event::SkippedLink => totals.skipped.symlinks += 1,
        Event::SkippedNamespace => totals.skipped.namespaces += 1,
        Event::File { bytes } => totals.add_file(bytes),
        Event::Directory => totals.directories += 1,
        Event::Failed { path, error } => totals.fail(&path, &error, out, progress),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_target_follows_cp() {
        let dir = tempfile::tempdir().unwrap();
        let source = RemotePath::parse("/docs/notes.txt").unwrap();
        let into = single_target(&source, dir.path()).unwrap();
        assert_eq!(into, (dir.path().to_owned(), "notes.txt".to_owned()));
        let named = single_target(&source, &dir.path().join("copy")).unwrap();
        assert_eq!(named, (dir.path().to_owned(), "copy".to_owned()));
        assert_eq!(single_target(&source, Path::new("copy")).unwrap().0, Path::new("."));
        assert!(single_target(&RemotePath::parse("/").unwrap(), dir.path()).is_err());
        assert!(split_target(&dir.path().join("missing/")).is_err());
    }
}
