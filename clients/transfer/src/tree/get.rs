//! Downloads a stored directory.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_api::{Entry, EntryPage};
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_http_client::Fetched;
use hay_http_client::remote::{RemotePath, RemotePathError};
use hay_transfer_types::attributes::FileAttributes;
use hay_transfer_types::{Error, ErrorKind, Progress};

use crate::file::download::downloader::{Downloader, download_one};
use crate::file::download::symlink;
use crate::local::error::LocalError;
use crate::local::names::{Claim, LocalNames, split};
use crate::local::root::LocalRoot;
use crate::store::batch::Transfers;
use crate::store::download::DownloadError;
use crate::store::entries::{expected_content, name_clash_error, name_clashes, relative_to};

/// What became of one entry. Paths are stored paths.
#[derive(Debug)]
pub enum Event {
    /// A file or symlink is at its destination.
    File {
        bytes: u64,
    },
    Directory,
    /// A link, whose target belongs to another tenant and may be large.
    SkippedLink,
    /// A shared namespace, which must be downloaded by its own path.
    SkippedNamespace,
    /// A stored symlink, because the caller has not asked for them.
    SkippedSymlink {
        path: RemotePath,
    },
    /// A stored symlink that could lead out of the target.
    SkippedUnsafeSymlink {
        path: RemotePath,
    },
    Failed {
        path: String,
        error: Error,
    },
}

/// The download of a directory.
pub struct DirectoryGet<'a> {
    /// Local paths are relative to this directory.
    pub source: &'a RemotePath,
    /// `source`, or the directory below it at which a snapshot starts.
    pub listed: &'a RemotePath,
    pub root: &'a LocalRoot,
    /// The names in `root`.
    pub names: LocalNames,
    pub downloader: Downloader,
    pub jobs: usize,
    /// Whether files get their stored mode and modification time.
    pub preserve: bool,
    pub restores_symlinks: bool,
    pub progress: &'a Progress,
}

impl DirectoryGet<'_> {
    /// Downloads the recursive listing that starts with `first`. The caller syncs the directories afterwards.
    ///
    /// # Errors
    /// Returns the error that kept the remaining entries from being attempted.
    pub async fn run(self, first: EntryPage, report: impl FnMut(Event)) -> Result<(), Error> {
        let running = Transfers::new(self.jobs);
        let mut run = Run { get: self, report, symlinks: Vec::new(), running, fatal_error: None };
        let listed = run.download_pages(first).await;
        while !run.running.is_empty() {
            run.join_one().await;
        }
        if listed.is_ok() {
            run.restore_symlinks().await;
        }
        run.fatal_error.map_or(listed, Err)
    }
}

struct Run<'a, R> {
    get: DirectoryGet<'a>,
    report: R,
    /// Restored after all files, so that none is written through them.
    symlinks: Vec<(RemotePath, String, LocalRoot)>,
    running: Transfers<(String, Result<Fetched, Error>)>,
    fatal_error: Option<Error>,
}

impl<R: FnMut(Event)> Run<'_, R> {
    async fn download_pages(&mut self, mut page: EntryPage) -> Result<(), Error> {
        let mut clashes = name_clashes();
        loop {
            for file in clashes.remove_from(&mut page.entries, page.next.is_some()) {
                self.fail(&file.path, name_clash_error());
            }
            self.get.progress.expect(page.entries.iter().map(|entry| entry.size).sum());
            for entry in &page.entries {
                if self.fatal_error.is_some() {
                    break;
                }
                self.start(entry).await;
                while self.running.is_full() {
                    self.join_one().await;
                }
            }
            let Some(after) = page.next.filter(|_| self.fatal_error.is_none()) else { return Ok(()) };
            page = self
                .get
                .downloader
                .link
                .client
                .list_with_metadata(self.get.listed, true, Some(&after))
                .await?;
        }
    }

    async fn start(&mut self, entry: &Entry) {
        let Some(relative) = relative_to(self.get.source, entry) else {
            return self.fail(&entry.path, unsafe_name());
        };
        let is_written = match entry.kind {
            EntryKind::Directory => true,
            EntryKind::File => self.get.restores_symlinks || !symlink::is_symlink(entry),
            EntryKind::Symlink | EntryKind::Mount => false,
        };
        let claimed = if is_written { self.claim(relative).await } else { Ok(Claim::Existing) };
        let root = match claimed {
            Ok(Claim::New) => self.get.root.clone().creating(),
            Ok(Claim::Existing | Claim::Alias(_)) => self.get.root.clone(),
            Err(error) => {
                return self.fail_transfer(&format!("/{}", entry.path.trim_start_matches('/')), error);
            }
        };
        match entry.kind {
            EntryKind::Directory => match self.get.root.make_directory(relative) {
                Ok(()) => (self.report)(Event::Directory),
                Err(error) => self.fail(&entry.path, DownloadError::Local(error).into()),
            },
            EntryKind::Symlink => (self.report)(Event::SkippedLink),
            EntryKind::Mount => (self.report)(Event::SkippedNamespace),
            EntryKind::File => match self.get.source.join(relative) {
                Ok(path) if symlink::is_symlink(entry) => {
                    if self.get.restores_symlinks {
                        self.symlinks.push((path, relative.to_owned(), root));
                    } else {
                        self.get.progress.skip(entry.size);
                        (self.report)(Event::SkippedSymlink { path });
                    }
                }
                Ok(path) => self.fetch(path, relative.to_owned(), root, entry),
                Err(RemotePathError::NoName) => {}
                // An invalid name cannot be requested from the server either.
                Err(_) => self.fail(&entry.path, unsafe_name()),
            },
        }
    }

    /// Claims a local entry. One that is spelled as another stored name belongs to that name.
    async fn claim(&mut self, relative: &str) -> Result<Claim, Error> {
        let claim = self.get.names.claim(relative)?;
        let Claim::Alias(listed) = &claim else { return Ok(claim) };
        let twin = self.get.source.join(&format!("{}{listed}", split(relative).0))?;
        match self.get.downloader.link.client.node(&twin).await {
            Ok(_) => Err(self.get.names.cede(relative, listed)),
            Err(error) if matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::Forbidden)) => {
                Ok(claim)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn restore_symlinks(&mut self) {
        let mut waiting = std::mem::take(&mut self.symlinks).into_iter();
        let mut running = FuturesUnordered::new();
        loop {
            let free = if self.fatal_error.is_some() { 0 } else { self.get.jobs - running.len() };
            for (path, relative, root) in waiting.by_ref().take(free) {
                let client = self.get.downloader.link.client.clone();
                let progress = self.get.progress.child();
                running.push(async move {
                    let restored = symlink::restore(&client, &path, root, relative, &progress).await;
                    (path, restored)
                });
            }
            match running.next().await {
                Some((_, Ok(Some(bytes)))) => (self.report)(Event::File { bytes }),
                Some((path, Ok(None))) => (self.report)(Event::SkippedUnsafeSymlink { path }),
                Some((path, Err(error))) => self.fail_transfer(&path.display(), error.into()),
                None => return,
            }
        }
    }

    fn fetch(&mut self, path: RemotePath, relative: String, mut root: LocalRoot, entry: &Entry) {
        let expected = expected_content(entry.etag.as_deref(), Some(entry.size));
        let attributes =
            if self.get.preserve { FileAttributes::of_entry(entry) } else { FileAttributes::default() };
        // Writing through the link would overwrite another file, which the link's author chose.
        if root.may_be_restored_symlink(&relative) {
            if !self.get.restores_symlinks {
                let message = "the local target is a restored symlink; add --symlinks to replace it";
                return self.fail(&entry.path, Error::local(message));
            }
            root = root.replacing();
        }
        let downloader = self.get.downloader.clone();
        let progress = self.get.progress.child();
        self.running.spawn(Some(entry.size), async move {
            let fetched = download_one(&downloader, &path, &root, &relative, expected, attributes, &progress);
            (path.display(), fetched.await)
        });
    }

    async fn join_one(&mut self) {
        match self.running.join_next().await {
            Some(Ok((_, Ok(fetched)))) => (self.report)(Event::File { bytes: fetched.size }),
            Some(Ok((path, Err(error)))) => self.fail_transfer(&path, error),
            Some(Err(panicked)) => self.fail("transfer task", Error::local(panicked.to_string())),
            None => {}
        }
    }

    fn fail_transfer(&mut self, path: &str, error: Error) {
        if error.is_fatal() {
            self.get.downloader.batcher.stop();
            self.fatal_error.get_or_insert_with(|| error.clone());
        }
        self.fail(path, error);
    }

    fn fail(&mut self, path: &str, error: Error) {
        (self.report)(Event::Failed { path: path.to_owned(), error });
    }
}

fn unsafe_name() -> Error {
    Error::new(ErrorKind::UnsafeTarget, LocalError::UnsafeName.to_string())
}
