//! `hay diff`: compares local and stored files byte for byte.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::model::EntryKind;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::remote::RemotePath;
use serde::Serialize;
use tokio::task::JoinSet;

use super::download::{DownloadError, Incoming, download};
use super::get::relative_to;
use super::local::LocalRoot;
use super::local_error::LocalError;
use super::put::{JOBS_MAX, check_directory, walk_in_background};
use super::source::read_piece;
use super::totals::Totals;
use super::walk::WalkEntry;
use crate::flags::DiffArgs;

/// Maximum number of differences listed in JSON output. All are counted, and text output prints all.
const DIFFERENCES_LISTED_MAX: usize = 10_000;

/// How the two sides differ at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Difference {
    /// The path exists only locally.
    OnlyLocal,
    /// The path exists only on the server.
    OnlyRemote,
    /// The contents differ.
    Bytes,
    /// A file on one side, a directory on the other.
    Kind,
}

#[derive(Debug, Serialize)]
struct Line {
    path: String,
    difference: Difference,
}

/// Compares a file or a directory.
pub async fn diff(args: DiffArgs, context: Context) -> Result<Exit, CommandError> {
    let remote = RemotePath::parse(&args.remote)?;
    let mut diff = Diff {
        context: &context,
        remote: if args.recursive { remote.as_directory() } else { remote },
        progress: Progress::new("comparing"),
        totals: Totals::default(),
        differences: Vec::new(),
        different: 0,
        running: JoinSet::new(),
        jobs: args.jobs.get().min(JOBS_MAX),
        fatal_error: None,
    };
    if args.recursive {
        check_directory(&args.local)?;
        diff.compare_directories(&args).await?;
    } else {
        let path = diff.remote.clone();
        diff.compare(args.local.clone(), path);
        diff.join_one().await;
    }
    diff.finish()
}

struct Diff<'a> {
    context: &'a Context,
    remote: RemotePath,
    progress: Progress,
    totals: Totals,
    differences: Vec<Line>,
    different: u64,
    running: JoinSet<(String, Result<Option<u64>, CommandError>)>,
    jobs: usize,
    fatal_error: Option<CommandError>,
}

impl Diff<'_> {
    async fn compare_directories(&mut self, args: &DiffArgs) -> Result<(), CommandError> {
        let mut found = walk_in_background(args.local.clone(), args.follow, self.progress.clone());
        while self.fatal_error.is_none() {
            let Some(next) = found.recv().await else { break };
            match next {
                WalkEntry::File { local, relative, .. } => match self.remote.join(&relative) {
                    Ok(path) => self.compare(local, path),
                    Err(error) => self.fail(&relative, &error.into()),
                },
                WalkEntry::EmptyDirectory { relative } => self.directory(&relative).await?,
                WalkEntry::Symlink => self.totals.skipped.symlinks += 1,
                WalkEntry::Special => self.totals.skipped.special += 1,
                WalkEntry::Part => self.totals.skipped.parts += 1,
                WalkEntry::Problem { local, cause } => {
                    self.fail(&local.display().to_string(), &CommandError::local(cause.to_string()));
                }
            }
            while self.running.len() >= self.jobs {
                self.join_one().await;
            }
        }
        drop(found);
        while !self.running.is_empty() {
            self.join_one().await;
        }
        if self.fatal_error.is_none() { self.report_remote_only(&args.local).await } else { Ok(()) }
    }

    async fn directory(&mut self, relative: &str) -> Result<(), CommandError> {
        let path = self.remote.join(relative)?;
        if path.is_root() {
            return Ok(());
        }
        match self.context.client.stat(&path.as_directory()).await {
            Ok(stat) if stat.kind == EntryKind::Directory => self.totals.directories += 1,
            Ok(_) => self.report_difference(&path.display(), Difference::Kind),
            Err(error) => match CommandError::from(error) {
                error if error.exit == Exit::NotFound => {
                    self.report_difference(&path.display(), Difference::OnlyLocal)
                }
                error if error.exit == Exit::Failed => {
                    self.report_difference(&path.display(), Difference::Kind)
                }
                error => return Err(error),
            },
        }
        Ok(())
    }

    /// Reports stored entries that do not exist locally. Those that do exist were already compared.
    async fn report_remote_only(&mut self, local: &Path) -> Result<(), CommandError> {
        let root = LocalRoot::open(local)
            .map_err(|error| CommandError::local(format!("{}: {error}", local.display())))?;
        let mut after: Option<String> = None;
        loop {
            let page = self.context.client.list(&self.remote, true, after.as_deref()).await?;
            for entry in &page.entries {
                match entry.kind {
                    EntryKind::Symlink => {
                        self.totals.skipped.symlinks += 1;
                        continue;
                    }
                    EntryKind::Mount => {
                        self.totals.skipped.namespaces += 1;
                        continue;
                    }
                    EntryKind::File | EntryKind::Directory => {}
                }
                let local_side = relative_to(&self.remote, entry).map(|relative| root.exists(relative));
                match local_side {
                    Some(Ok(true)) => {}
                    Some(Ok(false) | Err(LocalError::UnsafeName)) | None => {
                        self.report_difference(
                            &escape_controls(&format!("/{}", entry.path)),
                            Difference::OnlyRemote,
                        );
                    }
                    Some(Err(error)) => self.fail(&entry.path, &CommandError::local(error.to_string())),
                }
            }
            match page.next {
                Some(next) => after = Some(next),
                None => return Ok(()),
            }
        }
    }

    fn compare(&mut self, local: PathBuf, path: RemotePath) {
        let (client, progress) = (self.context.client.clone(), self.progress.clone());
        self.running.spawn(async move {
            let same = download(&client, &path, &progress, move |incoming| {
                let file = File::open(&local)?;
                if file.metadata()?.is_dir() {
                    return Err(io::Error::from(io::ErrorKind::IsADirectory).into());
                }
                same_bytes(file, incoming)
            });
            (path.display(), same.await.map_err(CommandError::from))
        });
    }

    async fn join_one(&mut self) {
        match self.running.join_next().await {
            Some(Ok((_, Ok(Some(bytes))))) => self.totals.add_file(bytes),
            Some(Ok((path, Ok(None)))) => self.report_difference(&path, Difference::Bytes),
            Some(Ok((path, Err(error)))) => match error.code.as_str() {
                "not_found" => self.report_difference(&path, Difference::OnlyLocal),
                "is_directory" | "not_directory" => self.report_difference(&path, Difference::Kind),
                _ => {
                    self.fail(&path, &error);
                    if error.is_fatal() {
                        self.fatal_error.get_or_insert(error);
                    }
                }
            },
            Some(Err(panicked)) => self.fail("comparison task", &CommandError::local(panicked.to_string())),
            None => {}
        }
    }

    fn report_difference(&mut self, path: &str, difference: Difference) {
        self.different += 1;
        if !self.context.out.json() {
            let description = match difference {
                Difference::OnlyLocal => "only local",
                Difference::OnlyRemote => "only on the server",
                Difference::Bytes => "differs",
                Difference::Kind => "is a file on one side, a directory on the other",
            };
            self.progress.suspend(|| {
                // A write error will surface when the summary is printed.
                let _ = self.context.out.line(format_args!("{path}: {description}"));
            });
        }
        if self.differences.len() < DIFFERENCES_LISTED_MAX {
            self.differences.push(Line { path: path.to_owned(), difference });
        }
    }

    fn fail(&mut self, path: &str, error: &CommandError) {
        self.totals.fail(&escape_controls(path), error, self.context.out, &self.progress);
    }

    fn finish(self) -> Result<Exit, CommandError> {
        self.progress.finish();
        let out = self.context.out;
        let same = self.different == 0 && self.totals.failed == 0 && self.fatal_error.is_none();
        if out.json() {
            out.value(&serde_json::json!({
                "same": same, "files": self.totals.files, "bytes": self.totals.bytes,
                "different": self.different, "differences": self.differences,
                "skipped": self.totals.skipped, "failed": self.totals.failed, "failures": self.totals.failures,
            }))?;
        } else {
            out.line(format_args!(
                "{}, {} identical{}{}",
                pluralize(self.totals.files, "file", "files"),
                format_bytes(self.totals.bytes),
                if self.different == 0 { String::new() } else { format!(", {} different", self.different) },
                self.totals.summary_suffix()
            ))?;
        }
        match self.fatal_error {
            Some(error) => Err(error),
            None if same => Ok(Exit::Ok),
            None => Ok(Exit::Failed),
        }
    }
}

/// Returns the size if both sides are identical, or `None` if they differ. Fails if the stored bytes do not
/// match their content hash.
fn same_bytes(mut local: impl Read, mut incoming: Incoming) -> Result<Option<u64>, DownloadError> {
    let mut same = true;
    while let Some(piece) = incoming.next() {
        let mut stored = &piece[..];
        while same && !stored.is_empty() {
            let local_side = read_piece(&mut local, stored.len() as u64)?;
            same = !local_side.is_empty() && stored.starts_with(&local_side);
            stored = stored.get(local_side.len()..).unwrap_or_default();
        }
    }
    same = same && read_piece(&mut local, 1)?.is_empty();
    let fetched = incoming.verify()?;
    Ok(same.then_some(fetched.size))
}
