//! Lists shares between tenants and post-processes the replies to sharing commands.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ShareId;
use hay_namespace::audit::Attempt;
use hay_namespace::command::Caller;
use hay_namespace::rows::Rows;
use hay_namespace::schema::shares::{ShareRow, SharingAnswer};
use hay_namespace::schema::values::Answer;
use hay_namespace::shares::query::list;

use super::core::Core;
use crate::store::Effort;

impl Core {
    /// Returns a page of the shares of the caller's tenant, and whether there are more.
    pub async fn shares(
        &self,
        caller: Caller,
        after: Option<ShareId>,
        limit: usize,
    ) -> Result<(Vec<(ShareId, ShareRow)>, bool), Failure> {
        self.group.read_barrier().await?;
        let look = move |rows: &dyn Rows| list(rows, caller, after, limit);
        let found = self.reader.query(Effort::Large, look).await;
        self.auditing.note_in(caller, (Attempt::READ, ""), &found);
        found
    }
}

/// Converts a wrong-password reply to an error. The command itself succeeds, so that the attempt is counted.
pub(super) fn refused(answer: Answer) -> Result<Answer, Failure> {
    let Answer::Sharing(SharingAnswer::WrongPassword(left)) = answer else { return Ok(answer) };
    let text = match left {
        0 => "that is not the password, and the reference takes no more: ask its owner for another one"
            .to_owned(),
        left => format!("that is not the password of this reference: {left} more can be tried"),
    };
    Err(Failure::new(ErrorCode::Forbidden, text))
}
