//! Makes a stored directory equal to a local one, or the reverse.
//!
//! The caller lists both sides, makes a [`Plan`] of the listings, checks it with [`crate::plan::guard`], and runs it.
//!
//! `hay sync` lists both sides in full first. Streamed listings would need less memory, but could delete files before a
//! later page fails.
//!
//! - Entries are deleted singly, with `If-Match`, so changes after the listing survive.
//! - Only hashes decide equality, because any writer can set `mtime`, and "newer than" would depend on two clocks.

mod apply;
mod run;
pub mod scan;
mod spelling;
mod verified;

use std::path::PathBuf;

use hay_common::clock::SharedClock;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Client, Compression};
use hay_transfer_types::{Error, Progress};

use self::apply::{Applier, Writer};
use self::run::Run;
pub use self::run::{Ending, Observer};
use self::scan::Unreadable;
use self::spelling::Spellings;
use self::verified::Verified;
use crate::file::download::downloader::Downloader;
use crate::local::names::LocalNames;
use crate::local::position;
use crate::local::root::open_root;
use crate::plan::renamed::RenamedFiles;
use crate::plan::sync::{Direction, Node, Options, Plan, Tree};
use crate::store::batch::Batcher;
use crate::store::history::Review;
use crate::store::lost;

/// A sync between a local and a stored directory.
pub struct DirectorySync {
    pub client: Client,
    pub clock: SharedClock,
    pub local: PathBuf,
    pub stored: RemotePath,
    pub options: Options,
    pub jobs: usize,
    /// The limit that `client` enforces, in bytes per second.
    pub bandwidth: Option<u64>,
    pub is_dry_run: bool,
    /// Where this sync remembers which files it found equal. Old files in the same directory are deleted.
    pub cache_file: Option<PathBuf>,
}

/// Both sides, as they were before the sync.
pub struct Listings {
    pub source: Tree,
    pub target: Tree,
    /// Whether a stored source is older than the target. A local source has no history to ask.
    pub review: Review,
    target_exists: bool,
    unreadable: Unreadable,
    spellings: Spellings,
    started_ms: u64,
}

impl DirectorySync {
    /// Lists the source and the target concurrently. Returns `None` if the source does not exist.
    pub async fn list(&self) -> Result<Option<Listings>, Error> {
        let started_ms = self.clock.wall_ms();
        let root = self.local.clone();
        let filter = self.options.filter.clone();
        let local = tokio::task::spawn_blocking(move || {
            let mut unreadable = Unreadable::new();
            scan::local(&root, &filter, &mut unreadable).map(|tree| (tree, unreadable))
        });
        let stored = scan::stored(&self.client, &self.stored, &self.options.filter).await;
        let (local, unreadable) = local.await.map_err(|panicked| Error::local(panicked.to_string()))??;
        let stored = stored.map_err(|error| error.about(&self.stored.display()))?;

        let (source, target) = if self.is_upload() { (local, stored) } else { (stored, local) };
        if source.is_none() && !self.is_upload() && !self.stored.as_str().is_ascii() {
            // The server's error names a directory that differs only in its Unicode form.
            let listed = self.client.list(&self.stored, false, None).await;
            listed.map_err(|error| Error::from(error).about(&self.stored.display()))?;
        }
        let Some(source) = source else { return Ok(None) };
        let target_exists = target.is_some();
        let mut target = target.unwrap_or_default();
        if self.is_upload() && !target.is_empty() {
            for path in lost::relative_paths(&self.client, &self.stored).await? {
                if let Some(Node::File(file)) = target.get_mut(&path) {
                    file.is_lost = true;
                }
            }
        }
        let review = self.review_source().await?;
        let spellings = Spellings::default();
        let mut listings =
            Listings { source, target, review, target_exists, unreadable, spellings, started_ms };
        let (is_upload, filter) = (self.is_upload(), self.options.filter.clone());
        if is_upload && !self.options.delete {
            return Ok(Some(listings));
        }
        let names = if is_upload || self.is_dry_run {
            LocalNames::read_only(&self.local)
        } else {
            LocalNames::new(&self.local)
        };
        let reconciled = tokio::task::spawn_blocking(move || {
            listings.spellings = if is_upload {
                spelling::find_twins(names, &filter, &listings.source, &listings.target)
            } else {
                spelling::reconcile(names, &filter, &mut listings.source, &mut listings.target)
            };
            listings
        });
        reconciled.await.map(Some).map_err(|panicked| Error::local(panicked.to_string()))
    }

    /// Carries out `plan`, and reports each path's result to `observer`.
    ///
    /// # Errors
    /// Fails only if the target directory cannot be created or opened.
    pub async fn run<'a>(
        &self,
        listings: &'a Listings,
        plan: Plan<'a>,
        progress: &Progress,
        observer: &mut Observer<'_, 'a>,
    ) -> Result<Ending, Error> {
        let applier = Applier {
            client: &self.client,
            clock: &self.clock,
            options: &self.options,
            local: &self.local,
            stored: &self.stored,
            source: &listings.source,
            target: &listings.target,
            renamed: RenamedFiles::new(&listings.target, &self.options.filter),
            writer: self.open_target(listings).await?,
            downloader: Downloader::new(&self.client, self.jobs, self.bandwidth, &self.clock),
            compression: Compression::new(self.clock.clone()),
            uploads: Batcher::start(&self.client, self.jobs, self.bandwidth),
            verified: Verified::load(self.cache_file.clone(), listings.started_ms),
            progress,
        };
        let mut run = Run::new(&applier, self.jobs, observer);
        // Without deletions, an unreadable part of the target matters only if the source has something there.
        if self.is_upload() || self.options.delete {
            for (path, error) in &listings.unreadable {
                run.fail(path, error.clone());
            }
        }
        run.correct_spellings(&listings.spellings).await;
        let ending = run.execute(plan).await;
        if !self.is_dry_run && ending.fatal_error.is_none() {
            // Without the records, the next run is only slower.
            let _ = applier.verified.save();
        }
        Ok(ending)
    }

    async fn review_source(&self) -> Result<Review, Error> {
        if self.is_upload() {
            return Ok(Review::default());
        }
        let saved = position::read(&self.local);
        let reviewed = Review::of(&self.client, &self.stored, saved.as_deref()).await;
        reviewed.map_err(|error| Error::from(error).about(&self.stored.display()))
    }

    fn is_upload(&self) -> bool {
        self.options.direction == Direction::Upload
    }

    /// Creates the target directory if it does not exist.
    async fn open_target(&self, listings: &Listings) -> Result<Writer, Error> {
        if self.is_dry_run {
            return Ok(Writer::DryRun);
        }
        if !self.is_upload() {
            std::fs::create_dir_all(&self.local)
                .map_err(|error| Error::local(format!("{}: {error}", self.local.display())))?;
            if let Some(current) = listings.review.current() {
                position::save(&self.local, current);
            }
            return Ok(Writer::Local(open_root(&self.local)?.replacing()));
        }
        if !listings.target_exists {
            let made = self.client.make_directory(&self.stored).await;
            made.map_err(|error| Error::from(error).about(&self.stored.display()))?;
        }
        Ok(Writer::Stored)
    }
}
