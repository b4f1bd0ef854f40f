//! Applies the policy of temporary credentials. It sees buckets and keys as the request names them.

use std::sync::Arc;

use hay_metadata::s3::{ConditionKey, Request, RequestContext, S3Action, S3Code};

use super::Bucket;
use crate::rows::refusal::OpResult;
use crate::rows::{Rows, RowsError};
use crate::schema::s3::objects::ObjectAttributes;

impl Bucket {
    /// Adds the request's values for conditions, and its session policy.
    pub(crate) fn for_request(mut self, context: &RequestContext) -> Self {
        self.values = context
            .values
            .iter()
            .filter(|(key, _)| !matches!(key, ConditionKey::Session(_)))
            .cloned()
            .collect();
        self.session = context.session().cloned().map(Arc::new);
        self
    }

    pub(super) fn session_needs_names(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.needs_names())
    }

    /// True for a caller without a session policy.
    pub(crate) fn session_allows(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> Result<bool, RowsError> {
        let Some(session) = &self.session else { return Ok(true) };
        self.with_request(rows, action, key, object, |_, request| {
            let request = Request { key: request.key.and(key), values: &self.values, ..*request };
            session.allows(
                &self.name,
                self.snapshot.as_ref().map(|snapshot| snapshot.name.as_str()),
                &request,
            )
        })
    }

    /// Checks that the session may list the caller's buckets. `self` only describes the request.
    pub(crate) fn check_bucket_list(&self, rows: &dyn Rows) -> OpResult<()> {
        let Some(session) = &self.session else { return Ok(()) };
        if self.with_request(rows, S3Action::GetBucketLocation, None, None, |_, request| {
            session.allows_bucket_list(request)
        })? {
            return Ok(());
        }
        S3Code::AccessDenied.fail("the session's policy does not allow s3:ListAllMyBuckets on the resource *")
    }
}
