//! Repeats the backlog's renames in the target before a round, and cancels the jobs that are in their way.

use futures::future::join_all;
use hay_transfer_types::Error;

use super::Follower;
use crate::mirror::events::{Event, Observer, Stop};
use crate::mirror::pair::Mirror;
use crate::mirror::renames::{self, Renamed};
use crate::plan::backlog::Rename;
use crate::plan::sync::{Outcome, name};

impl<O: Observer> Follower<'_, O> {
    /// Renames whose order does not matter run concurrently. One that is interrupted stays in the backlog.
    pub(super) async fn repeat_renames(&mut self) -> Result<(), Stop<O::Error>> {
        let Mirror { options, jobs: concurrency, .. } = self.mirror;
        let background = self.background;
        self.backlog.backdate_renames(|path| background.queue().oldest_within_ms(path));
        // A rename removes its old path, so a mirror that may not delete repeats none.
        self.backlog.renames.retain(|rename| options.delete && rename.is_selected(&options.filter));
        while !self.backlog.renames.is_empty() {
            self.prepare_changes().await?;
            let group = self.backlog.take_independent_renames(*concurrency);
            let results = join_all(group.iter().map(|rename| self.repeat_rename(rename))).await;
            let mut fatal_error = None;
            for (rename, result) in group.into_iter().zip(results) {
                match result {
                    Ok(Some(renamed)) => self.record_rename(&rename, renamed),
                    Ok(None) => {}
                    Err(error) => {
                        self.backlog.renames.push_front(rename);
                        fatal_error = Some(error);
                    }
                }
            }
            if let Some(error) = fatal_error {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Returns `None` if the target cannot repeat the rename. The round then compares both paths, as it does anyway.
    async fn repeat_rename(&self, rename: &Rename) -> Result<Option<Renamed>, Error> {
        let target = &self.mirror.target;
        let jobs_at_new_path = self.background.queue().started_within(name(&rename.to));
        self.background.cancel_within(name(&rename.from)).await;
        // A file that is replaced by renaming can be replaced again and again. Its job is therefore cancelled only
        // for a rename that will succeed.
        if !jobs_at_new_path.is_empty() && !renames::is_possible(rename, target).await? {
            return Ok(None);
        }
        self.background.cancel_within(name(&rename.to)).await;
        renames::repeat(rename, target).await
    }

    fn record_rename(&mut self, rename: &Rename, renamed: Renamed) {
        let replaces_old_file = renamed == Renamed::OverFile && self.young.created_at(&rename.to).is_none();
        self.young.rename(name(&rename.from), name(&rename.to));
        // Deleting this path would take an old file from the target, so it must count against the deletion limit.
        if replaces_old_file {
            self.young.remove(&rename.to);
        }
        self.observer.observe(Event::Applied { path: &rename.to, applied: &Outcome::Moved.into() });
    }
}
