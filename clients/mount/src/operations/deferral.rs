//! Records the drafts of slow and failed commits on local disk, and passes those of closed files to the finisher.

use std::fs::File;
use std::io;

use fuser::Errno;
use hay_http_client::remote::RemotePath;
use tokio::task::block_in_place;

use crate::FileSystem;
use crate::cache::open_file::OpenFile;
use crate::limits::{CHUNK_BYTES, ORPHAN_BYTES_MAX, SLOW_COMMIT_TIME};
use crate::pending::{Journal, Record};
use crate::publish::{Method, Plan, Published};
use crate::server::Result;
use crate::status::Status;

impl FileSystem {
    pub(crate) async fn finish_deferred(&self, path: &RemotePath) -> Result<()> {
        if self.check_not_read_only().is_ok() { self.finisher.finish_before(path).await } else { Ok(()) }
    }

    fn describe(&self, file: &mut OpenFile, plan: Plan) -> Result<Record> {
        let address = file.base_version().and_then(|version| version.address());
        let copied_from = file.changes.copied_from.clone();
        let base_path = copied_from.as_ref().map_or(plan.path.clone(), |base| base.path.absolute());
        let cause = file.fragment_error().map(|errno| io::Error::from_raw_os_error(errno.code()));
        Ok(Record {
            draft: self.draft(file)?.to_saved(),
            principal: self.finisher.principal.lock().clone(),
            copied_etag: copied_from.and_then(|base| base.version.node().etag),
            base_sources: [base_path].into_iter().chain(address.map(|address| address.absolute())).collect(),
            plan,
            // Even a retry must not replace the file with a fragment.
            is_conflict: cause.is_some(),
            refused: cause.map(|cause| format!("it is incomplete, because a write failed: {cause}")),
        })
    }

    fn save(&self, journal: &mut Option<Journal>, spill: &File, record: &Record) -> Result<()> {
        let journal = journal.get_or_insert_with(|| {
            Journal::new(
                &self.options.spill_directory,
                self.server.clock.wall_ms(),
                self.client().random().u128() as u32,
            )
        });
        let saved = block_in_place(|| self.data.evicting(|| journal.save(spill, record)));
        Ok(saved.inspect_err(
            |error| tracing::error!(path = record.plan.path, %error, "cannot record a pending write"),
        )?)
    }

    /// Makes the draft outlive this process.
    pub(crate) fn record(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        let lease = self.fences(number).into_iter().next();
        let plan = self.plan(number, file, lease)?;
        let record = self.describe(file, plan)?;
        self.draft(file)?.is_recorded = true;
        let spill = self.draft(file)?.spill.file.clone();
        self.save(&mut file.journal, &spill, &record)
    }

    pub(crate) async fn update_record(&self, number: u64) -> Result<()> {
        let _paths = self.paths.read().await;
        let mut file = self.file(number)?.write_owned().await;
        if file.journal.is_some() { self.record(number, &mut file) } else { Ok(()) }
    }

    /// Sends a commit, and records it if it is slow: the mount may be killed while a `close` waits.
    pub(crate) async fn publish_recorded(
        &self,
        number: u64,
        file: &mut OpenFile,
        plan: Plan,
        anchor: Option<String>,
    ) -> Result<Published> {
        let publisher = self.publisher(number, file)?;
        let record = self.describe(file, plan)?;
        let OpenFile { draft: Some(draft), journal, .. } = file else { return Err(Errno::EIO) };
        let spill = draft.spill.file.clone();
        if journal.is_some() {
            self.save(journal, &spill, &record)?;
        }
        let mut publishing = Box::pin(publisher.publish(draft, &record.plan, anchor));
        let chunks = u32::try_from(1 + record.draft.changed_bytes() / CHUNK_BYTES).unwrap_or(u32::MAX);
        if let Ok(result) = tokio::time::timeout(SLOW_COMMIT_TIME * chunks, &mut publishing).await {
            return result;
        }
        let _ = self.save(journal, &spill, &record);
        publishing.await
    }

    pub(crate) async fn report_failure(&self, number: u64, file: &mut OpenFile, errno: Errno) -> Result<()> {
        let _ = self.record(number, file);
        let kept = file.journal.as_ref().map(|journal| journal.data.clone()).unwrap_or_default();
        let error = io::Error::from_raw_os_error(errno.code());
        tracing::error!(path = %self.path(number)?.display(), %error, kept = %kept.display(), "commit failed");
        // The upload counts against the quota, may have expired, and cannot shrink with the file.
        let draft = self.draft(file)?;
        draft.rewind().await;
        if let Some(upload) = draft.take_upload() {
            self.server.abort_upload(&upload.id).await;
        }
        Err(errno)
    }

    /// Copies the unchanged ranges to the spill file, unless they are large.
    pub(crate) async fn localise(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        let publisher = self.publisher(number, file)?;
        let draft = self.draft(file)?;
        let stored = draft.extents.stored();
        if stored.iter().map(|range| range.end - range.start).sum::<u64>() > ORPHAN_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        publisher.copy_to_spill(draft, stored).await
    }

    /// Gives up the draft of a closed file, which returns to its stored version.
    pub(crate) async fn defer(&self, number: u64, file: &mut OpenFile) -> Result<()> {
        let is_append = matches!(file.method(), Method::Append(_));
        if !is_append {
            // A conflict file needs the unchanged ranges too.
            let _ = tokio::time::timeout(SLOW_COMMIT_TIME, self.localise(number, file)).await;
        }
        let is_worthless = file.fragment_error().is_some() && file.size() == 0;
        if !is_worthless {
            if self.record(number, file).is_err()
                && let Some(journal) = &file.journal
            {
                // An earlier record would store only a part. Without one, the data stays listed.
                journal.remove_record();
                let _ = self.record(number, file);
            }
            // An upload with the only copy of some data must stay.
            let draft = file.draft.take();
            if let Some(version) = file.base_version()
                && !is_append
                && draft.is_some_and(|draft| !draft.extents.stored().is_empty())
            {
                version.abandon_handle();
            }
            if let Some(journal) = file.journal.take() {
                self.finisher.accept(journal, self.path(number)?.absolute());
            }
        }

        file.is_placeholder = false;
        self.with_inode(number, |inode| {
            inode.is_dirty = false;
            inode.lost_lease = None;
            inode.status = inode.stored.as_ref().map_or(inode.status, Status::of);
            inode.pages.replace(inode.stored.as_ref().and_then(|node| node.etag), inode.status.size);
            inode.invalidate(self.now());
        })?;
        self.expire_status(number);
        if is_append {
            self.notify(move |kernel| kernel.drop_pages(number, 0..u64::MAX));
            return Ok(());
        }
        // The page cache has parts of the draft, so the remaining readers must not mix in stored data.
        file.version = None;
        self.detach(number)
    }
}
