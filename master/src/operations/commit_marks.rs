//! Keeps the commit marks of filers on PostgreSQL.

use hay_common::error::{ErrorCode, Failure};

use crate::core::MasterCore;
use crate::limits::COMMIT_MARKS_MAX;
use crate::operations::moves::MoveError;
use crate::state::{Command, CommitMark, merge_marks};

impl MasterCore {
    /// Records `marks`, and returns the marks of all filers. Marks that are already recorded cause no log entry.
    pub(crate) async fn exchange_commit_marks(
        &self,
        marks: Vec<CommitMark>,
    ) -> Result<Vec<CommitMark>, Failure> {
        if marks.len() > COMMIT_MARKS_MAX {
            let text =
                format!("the request has {} commit marks; the limit is {COMMIT_MARKS_MAX}", marks.len());
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        self.group.read_barrier().await?;
        let kept = self.shared.state.read().commit_marks.clone();
        let merged = merge_marks(&kept, &marks);
        if merged == kept {
            return Ok(kept);
        }
        self.change(&Command::RecordCommitMarks(marks)).await.map_err(MoveError::from)?;
        Ok(merged)
    }
}
