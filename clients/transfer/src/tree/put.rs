//! Uploads files and directories concurrently.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use hay_transfer_types::{Error, Progress, Traffic};

use super::totals::Totals;
use crate::file::upload::listed::ListingCursor;
use crate::file::upload::unchanged::Existing;
use crate::file::upload::uploader::{UploadOptions, upload_if_changed};
use crate::local::walk::{WalkEntry, walk_in_background};
use crate::store::batch::{Batcher, SmallFile, Transfers};
use crate::store::lost;

/// A local file or directory, and the path that it gets.
pub struct PlannedSource {
    pub local: PathBuf,
    pub path: RemotePath,
    /// `None` for a directory.
    pub size: Option<u64>,
}

/// How the files are uploaded.
pub struct PutOptions {
    /// The options for a file that is itself a source.
    pub file: UploadOptions,
    /// Follow the symlinks in a directory.
    pub follow: bool,
    /// Send files even if they are unchanged.
    pub force: bool,
    pub jobs: usize,
    /// The client's limit, in bytes per second.
    pub bandwidth: Option<u64>,
}

/// What an upload of many files has done.
pub struct PutOutcome {
    pub totals: Totals,
    /// The error that stopped it early, such as an unreachable server.
    pub fatal_error: Option<Error>,
}

/// Uploads `sources`. A file that fails is passed to `on_failure` at once, and the others continue.
pub async fn put(
    client: &Client,
    clock: &SharedClock,
    sources: Vec<PlannedSource>,
    options: &PutOptions,
    progress: &Progress,
    on_failure: &(dyn Fn(&str, &Error) + Sync),
) -> PutOutcome {
    let mut put = Put {
        client,
        clock,
        options,
        progress,
        on_failure,
        batcher: Batcher::start(client, options.jobs, options.bandwidth),
        totals: Totals::default(),
        running: Transfers::new(options.jobs),
        fatal_error: None,
    };
    put.run(sources).await;
    put.totals.traffic = Some(Traffic::of(put.totals.bytes, progress));
    PutOutcome { totals: put.totals, fatal_error: put.fatal_error }
}

/// What a successful transfer created.
enum Created {
    File {
        bytes: u64,
    },
    Directory,
    /// The stored file was unchanged.
    Nothing,
}

/// A transfer's path and result.
type UploadResult = (String, Result<Created, Error>);

struct Put<'a> {
    client: &'a Client,
    clock: &'a SharedClock,
    options: &'a PutOptions,
    progress: &'a Progress,
    on_failure: &'a (dyn Fn(&str, &Error) + Sync),
    batcher: Arc<Batcher<SmallFile>>,
    totals: Totals,
    running: Transfers<UploadResult>,
    /// Once it is set, no more transfers are started.
    fatal_error: Option<Error>,
}

impl Put<'_> {
    async fn run(&mut self, sources: Vec<PlannedSource>) {
        self.progress.expect(sources.iter().filter_map(|source| source.size).sum());
        for PlannedSource { local, path, size } in sources {
            if self.fatal_error.is_some() {
                break;
            }
            if size.is_none() {
                self.send_directory(local, &path).await;
                continue;
            }
            let existing = if self.options.force { Existing::Nothing } else { Existing::Unknown };
            self.send(local, path, existing, self.options.file.clone(), None);
            self.wait_for_slot().await;
        }
        while !self.running.is_empty() {
            self.join_one().await;
        }
    }

    async fn send_directory(&mut self, source: PathBuf, target: &RemotePath) {
        let mut entries = walk_in_background(source, self.options.follow, self.progress.clone());
        let mut listing = ListingCursor::new(target);
        let mut lost = None;
        while self.fatal_error.is_none() {
            let Some(next) = entries.recv().await else { break };
            self.process(next, target, &mut listing, &mut lost).await;
            self.wait_for_slot().await;
        }
    }

    async fn wait_for_slot(&mut self) {
        while self.running.is_full() {
            self.join_one().await;
        }
    }

    /// `lost` holds the stored files whose data is lost, once the first stored file has been found.
    async fn process(
        &mut self,
        entry: WalkEntry,
        target: &RemotePath,
        listing: &mut ListingCursor,
        lost: &mut Option<BTreeSet<String>>,
    ) {
        match entry {
            WalkEntry::File { local, relative, size } => match target.join(&relative) {
                Ok(path) => {
                    let mut existing = match self.options.force {
                        true => Existing::Nothing,
                        false => listing.find(self.client, &relative).await,
                    };
                    if lost.is_none() && matches!(existing, Existing::Listed(_)) {
                        match lost::relative_paths(self.client, &target.as_directory()).await {
                            Ok(paths) => *lost = Some(paths),
                            Err(error) => return self.fail(&local.display().to_string(), &error),
                        }
                    }
                    if lost.as_ref().is_some_and(|lost| lost.contains(&relative)) {
                        existing = Existing::Nothing;
                    }
                    let options = UploadOptions {
                        follow: self.options.follow,
                        batcher: Some(Arc::clone(&self.batcher)),
                        ..self.options.file.clone()
                    };
                    // Without listed metadata, the comparison takes a request of its own.
                    let needs_request =
                        matches!(&existing, Existing::Listed(entry) if entry.metadata.is_none());
                    self.send(local, path, existing, options, (!needs_request).then_some(size));
                }
                Err(error) => self.fail(&local.display().to_string(), &error.into()),
            },
            WalkEntry::EmptyDirectory { relative } => match target.join(&relative) {
                Ok(path) if path.is_root() => {}
                Ok(path) => self.make_directory(path),
                Err(error) => self.fail(&relative, &error.into()),
            },
            WalkEntry::Symlink => self.totals.skipped.symlinks += 1,
            WalkEntry::Special => self.totals.skipped.special += 1,
            WalkEntry::PartialDownload => self.totals.skipped.partial_downloads += 1,
            WalkEntry::Error { local, cause } => {
                self.fail(&local.display().to_string(), &Error::local(cause.to_string()));
            }
        }
    }

    fn send(
        &mut self,
        local: PathBuf,
        path: RemotePath,
        existing: Existing,
        options: UploadOptions,
        batched_size: Option<u64>,
    ) {
        let client = self.client.clone();
        let clock = self.clock.clone();
        let progress = self.progress.clone();
        self.running.spawn(batched_size, async move {
            let sent = upload_if_changed(&client, &clock, &local, &path, existing, &options, &progress).await;
            let created = sent.map(|sent| sent.map_or(Created::Nothing, |bytes| Created::File { bytes }));
            (local.display().to_string(), created)
        });
    }

    fn make_directory(&mut self, path: RemotePath) {
        let client = self.client.clone();
        self.running.spawn(None, async move {
            let created = client.make_directory(&path).await;
            (path.display(), created.map(|()| Created::Directory).map_err(Error::from))
        });
    }

    async fn join_one(&mut self) {
        match self.running.join_next().await {
            Some(Ok((_, Ok(Created::Directory)))) => self.totals.directories += 1,
            Some(Ok((_, Ok(Created::Nothing)))) => self.totals.skipped.unchanged += 1,
            Some(Ok((_, Ok(Created::File { bytes })))) => self.totals.add_file(bytes),
            Some(Ok((path, Err(error)))) => {
                self.fail(&path, &error);
                if error.is_fatal() {
                    self.batcher.stop();
                    self.fatal_error.get_or_insert(error);
                }
            }
            Some(Err(panicked)) => self.fail("transfer task", &Error::local(panicked.to_string())),
            None => {}
        }
    }

    fn fail(&mut self, path: &str, error: &Error) {
        if self.totals.add_failure(path, error) {
            (self.on_failure)(path, error);
        }
    }
}
