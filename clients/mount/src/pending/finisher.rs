//! Finishes deferred commits, each at most once.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fuser::Errno;
use hay_common::clock::SharedClock;
use hay_common::limits::{EDIT_KEY_TTL, SEGMENT_BYTES_MAX};
use hay_http_client::Client;
use hay_http_client::remote::RemotePath;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::block_in_place;

use super::journal::{Journal, Record, data_files};
use crate::data::Data;
use crate::draft::Draft;
use crate::limits::{OPTIONAL_REQUEST_TIMEOUT, PENDING_PAUSE, RETRY_PAUSE, SLOW_COMMIT_TIME};
use crate::publish::{Base, Method, Plan, Publisher, new_attempt, settle};
use crate::server::{Result, Server};
use crate::version::Version;

/// How long the server certainly remembers an attempt, with a margin for the clocks.
const OUTCOME_KNOWN: Duration = EDIT_KEY_TTL.saturating_sub(Duration::from_secs(24 * 3600));

/// Works on the deferred commits of one principal.
pub struct Finisher {
    pub(crate) server: Arc<Server>,
    data: Data,
    directory: PathBuf,
    pub(crate) principal: Mutex<String>,
    /// The stored path of each commit that waits for the server.
    waiting: Mutex<BTreeMap<PathBuf, String>>,
    /// Those among them that come from this mount.
    accepted: Mutex<Vec<PathBuf>>,
    running: tokio::sync::Mutex<()>,
    wakeup: Notify,
}

impl Finisher {
    pub fn new(
        client: Client,
        clock: SharedClock,
        timeout: Duration,
        data: Data,
        directory: PathBuf,
        principal: String,
    ) -> Self {
        let finisher = Self {
            server: Arc::new(Server::new(client, clock, timeout)),
            data,
            directory,
            principal: Mutex::new(principal),
            waiting: Mutex::default(),
            accepted: Mutex::default(),
            running: tokio::sync::Mutex::default(),
            wakeup: Notify::new(),
        };
        finisher.scan(false);
        finisher
    }

    /// Takes over the commit of a file that was closed.
    pub(crate) fn accept(&self, journal: Journal, path: String) {
        let data = journal.data.clone();
        drop(journal);
        self.waiting.lock().insert(data.clone(), path);
        self.accepted.lock().push(data);
        self.wakeup.notify_one();
    }

    /// Whether a file that was closed in this mount still waits for the server.
    pub(crate) fn has_own_commits(&self, prefix: &str) -> bool {
        let waiting = self.waiting.lock();
        self.accepted.lock().iter().any(|data| waiting.get(data).is_some_and(|path| path.starts_with(prefix)))
    }

    /// Lets the commits at or below `path` go first, so that a program sees what it has closed.
    pub(crate) async fn finish_before(&self, path: &RemotePath) -> Result<()> {
        let is_affected = |waiting: &String| match path.is_directory() {
            true => waiting.starts_with(&path.absolute()),
            false => *waiting == path.absolute(),
        };
        let must_wait = self.waiting.lock().values().any(is_affected);
        if must_wait && Box::pin(self.finish_all(false)).await?.iter().any(is_affected) {
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Gives this mount's commits below a directory a moment to appear in its listing.
    pub(crate) async fn hurry(&self, directory: &RemotePath) {
        let deadline = self.server.clock.monotonic() + SLOW_COMMIT_TIME;
        while self.has_own_commits(&directory.absolute()) && self.server.clock.monotonic() < deadline {
            self.wakeup.notify_one();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs until it is cancelled.
    pub(crate) async fn run(&self) {
        loop {
            let _ = self.finish_all(false).await;
            let _ = tokio::time::timeout(PENDING_PAUSE, self.wakeup.notified()).await;
        }
    }

    /// Tries every commit once, including those that were refused.
    pub async fn retry(&self) {
        let _ = self.finish_all(true).await;
    }

    /// Asks whose token the mount has now.
    pub(crate) async fn identify(&self) -> Result<String> {
        let principal = self.server.call(|| self.server.client.whoami()).await?.principal.to_string();
        self.principal.lock().clone_from(&principal);
        Ok(principal)
    }

    fn scan(&self, includes_refused: bool) -> BTreeMap<PathBuf, String> {
        let principal = self.principal.lock().clone();
        let mut waiting = self.waiting.lock();
        waiting.clear();
        for data in data_files(&self.directory).unwrap_or_default() {
            if let Ok(record) = Record::read(&data)
                && record.principal == principal
                && (includes_refused || record.refused.is_none())
            {
                waiting.insert(data, record.plan.path);
            }
        }
        self.accepted.lock().retain(|data| waiting.contains_key(data));
        waiting.clone()
    }

    /// Returns the paths of the closed files that still wait. The commits of one path keep their order.
    async fn finish_all(&self, includes_refused: bool) -> Result<Vec<String>> {
        let _running = self.running.lock().await;
        let mut unfinished = Vec::new();
        for (data, path) in self.scan(includes_refused) {
            if unfinished.contains(&path) {
                continue;
            }
            let is_waiting = match self.open(&data).await {
                Ok((journal, record, spill)) if self.identify().await? == record.principal => {
                    let draft = record.draft.restore(spill, &self.server);
                    !Box::pin(self.finish(journal, record, draft)).await
                }
                Ok(_) => false,
                Err(error) => self.is_taken(&data, &error),
            };
            unfinished.extend(is_waiting.then_some(path));
        }
        self.scan(false);
        Ok(unfinished)
    }

    /// Whether another mount is finishing a commit of this one. Other locked commits may belong to open files.
    fn is_taken(&self, data: &PathBuf, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::WouldBlock && self.accepted.lock().contains(data)
    }

    async fn open(&self, data: &PathBuf) -> io::Result<(Journal, Record, Arc<File>)> {
        let deadline = self.server.clock.monotonic() + OPTIONAL_REQUEST_TIMEOUT;
        loop {
            match Journal::open(data) {
                Err(error) if self.is_taken(data, &error) && self.server.clock.monotonic() < deadline => {
                    tokio::time::sleep(RETRY_PAUSE).await
                }
                opened => return opened,
            }
        }
    }

    /// Returns false if the commit must be tried again.
    async fn finish(&self, mut journal: Journal, mut record: Record, mut draft: Draft) -> bool {
        let result = self.store(&mut journal, &mut record, &mut draft).await;
        let upload = if result.is_ok() { draft.upload.take() } else { draft.take_upload() };
        if let Some(upload) = upload {
            self.server.abort_upload(&upload.id).await;
        }
        let path = record.plan.path.escape_debug().to_string();
        match result {
            Ok(()) => {
                tracing::warn!(%path, conflict = record.is_conflict, "deferred commit stored");
                journal.remove();
            }
            Err(Errno::EIO) => {}
            Err(errno) => {
                let cause = match errno {
                    Errno::ESTALE | Errno::ENOENT => {
                        "its directory, its upload or the rest of its file is no longer accessible".to_owned()
                    }
                    _ => io::Error::from_raw_os_error(errno.code()).to_string(),
                };
                tracing::error!(%path, %cause, kept = %journal.data.display(), "deferred commit refused");
                record.refused = Some(cause);
                // Otherwise it is tried again.
                let _ = self.save(&mut journal, &mut record, &draft);
            }
        }
        result != Err(Errno::EIO)
    }

    fn save(&self, journal: &mut Journal, record: &mut Record, draft: &Draft) -> Result<()> {
        record.draft = draft.to_saved();
        block_in_place(|| self.data.evicting(|| journal.save(&draft.spill.file, record)))
            .map_err(|_| Errno::EIO)
    }

    async fn store(&self, journal: &mut Journal, record: &mut Record, draft: &mut Draft) -> Result<()> {
        if record.plan.method == Method::Overwrite {
            record.plan.method = Method::Replace;
        }
        loop {
            if self.was_stored(record, draft).await? {
                return Ok(());
            }
            draft.attempt = Some(new_attempt(&self.server, draft));
            self.save(journal, record, draft)?;
            match self.publish(&journal.data, record, draft).await {
                Err(Errno::ESTALE | Errno::EISDIR) if !record.is_conflict => {
                    // An empty draft has nothing to keep.
                    if draft.extents.size() == 0 || self.was_stored(record, draft).await? {
                        return Ok(());
                    }
                    record.is_conflict = true;
                }
                Err(errno) if errno != Errno::EIO && self.was_stored(record, draft).await == Ok(true) => {
                    return Ok(());
                }
                result => return result,
            }
        }
    }

    /// Settles the last attempt. If that stored a part of the draft, the plan continues from there.
    async fn was_stored(&self, record: &mut Record, draft: &mut Draft) -> Result<bool> {
        let Some(attempt) = &draft.attempt else { return Ok(false) };
        let age = Duration::from_millis(self.server.clock.wall_ms().saturating_sub(attempt.started_ms));
        match (settle(&self.server, &record.plan, attempt).await?, record.plan.method) {
            (Some(_), _) if !attempt.is_outdated => return Ok(true),
            (Some(_), Method::Append(_)) => record.plan.method = Method::Append(attempt.size),
            (Some(applied), _) if applied.size == attempt.size => {
                record.plan.base = applied.etag;
                record.plan.method = Method::Replace;
            }
            (Some(_), _) => record.is_conflict = true,
            (None, _) => record.is_conflict |= age > OUTCOME_KNOWN,
        }
        draft.attempt = None;
        Ok(false)
    }

    async fn publish(&self, data: &Path, record: &Record, draft: &mut Draft) -> Result<()> {
        let plan = if record.is_conflict { beside(&record.plan, data) } else { record.plan.clone() };
        let needs_base = plan.method == Method::Replace && !draft.extents.stored().is_empty();
        let publisher = Publisher {
            server: self.server.clone(),
            data: self.data.clone(),
            path: RemotePath::parse(&plan.path).map_err(|_| Errno::EINVAL)?,
            base: if needs_base { Some(self.find_base(record).await?) } else { None },
        };
        let result = publisher.publish(draft, &plan, None).await;
        self.data.forget(&publisher.path);
        result.map(drop)
    }

    async fn find_base(&self, record: &Record) -> Result<Base> {
        for source in &record.base_sources {
            let source = RemotePath::parse(source).map_err(|_| Errno::EINVAL)?;
            match self.server.call(|| self.data.open(&source, None)).await {
                Ok(file) if file.node().etag == record.copied_etag.or(record.plan.base) => {
                    return Ok(Base { version: Version::new(file, None), path: source });
                }
                Err(Errno::EIO) => return Err(Errno::EIO),
                Ok(_) | Err(_) => {}
            }
        }
        Err(Errno::ESTALE)
    }
}

/// The plan for a conflict file, whose name ends like that of the spill file `data`.
fn beside(plan: &Plan, data: &Path) -> Plan {
    let suffix = format!(".conflict-{}", data.to_string_lossy().rsplit('-').next().unwrap_or_default());
    let (directory, name) = plan.path.rsplit_once('/').unwrap_or_default();
    let name = name
        .get(..name.floor_char_boundary(SEGMENT_BYTES_MAX.saturating_sub(suffix.len())))
        .unwrap_or_default();
    let method = match plan.method {
        Method::Append(start) | Method::Extend(start) => Method::Extend(start),
        Method::Overwrite | Method::Replace => Method::Replace,
    };
    Plan { path: format!("{directory}/{name}{suffix}"), base: None, method, lease: None, ..plan.clone() }
}
