//! Applies the policies of keys and temporary credentials. They see buckets and keys as the request names them.
//!
//! A session policy is a suffix of the session token, under the same HMAC. The policy reaches the filer as a variant of
//! `ConditionKey`, because the encoding of the rest of a request is stored in the log, and cannot gain a field. The
//! filer checks the policy before any shortcut for owners.
//!
//! A key's policy uses the evaluator of session policies. A rotation copies the token's row, and a session makes its
//! requests with the key's token, so both inherit the policy.
//!
//! The evaluator covers only S3. Authentication therefore refuses such a token, except for S3 requests and the issuing
//! of sessions. The policy is set when the key is created, so no public link or native URL can predate it.

use std::sync::Arc;

use hay_metadata::s3::{ConditionKey, Request, RequestContext, S3Action, S3Code, SessionPolicy};

use super::Bucket;
use crate::rows::refusal::OpResult;
use crate::rows::{Rows, RowsError, read};
use crate::schema::key_policies;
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

    /// The policy of the caller's key. It is found through the token's row, so no gateway can omit it.
    fn key_policy(&self, rows: &dyn Rows) -> Result<Option<&SessionPolicy>, RowsError> {
        let Some(id) = self.caller.1.policy else { return Ok(None) };
        if let Some(known) = self.key_policy.get() {
            return Ok(Some(known));
        }
        let policy = read(rows, &key_policies::policy(id))?
            .ok_or_else(|| RowsError::Contradiction(format!("the policy of access key {id} is missing")))?;
        Ok(Some(self.key_policy.get_or_init(|| Arc::new(policy))))
    }

    /// The policies that narrow the caller's access. Each must allow a request.
    fn narrowing_policies(&self, rows: &dyn Rows) -> Result<Vec<&SessionPolicy>, RowsError> {
        Ok(self.key_policy(rows)?.into_iter().chain(self.session.as_deref()).collect())
    }

    /// Whether the caller's key or session has a policy.
    pub(crate) fn is_narrowed(&self) -> bool {
        self.session.is_some() || self.caller.1.policy.is_some()
    }

    pub(super) fn session_needs_names(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        Ok(self.narrowing_policies(rows)?.iter().any(|policy| policy.needs_names()))
    }

    /// Whether the policies of the caller's key and session allow an action. True if there are none.
    pub(crate) fn session_allows(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> Result<bool, RowsError> {
        if !self.is_narrowed() {
            return Ok(true);
        }
        let policies = self.narrowing_policies(rows)?;
        let snapshot = self.snapshot.as_ref().map(|snapshot| snapshot.name.as_str());
        self.with_request(rows, action, key, object, |_, request| {
            let request = Request { key: request.key.and(key), values: &self.values, ..*request };
            policies.iter().all(|policy| policy.allows(&self.name, snapshot, &request))
        })
    }

    /// Checks that the session may list the caller's buckets, and returns whether the key may list all of them.
    /// `self` only describes the request.
    pub(crate) fn check_bucket_list(&self, rows: &dyn Rows) -> OpResult<bool> {
        let allows = |policy: Option<&SessionPolicy>| {
            let Some(policy) = policy else { return Ok(true) };
            self.with_request(rows, S3Action::GetBucketLocation, None, None, |_, request| {
                policy.allows_bucket_list(request)
            })
        };
        if !allows(self.session.as_deref())? {
            return S3Code::AccessDenied
                .fail("the session's policy does not allow s3:ListAllMyBuckets on the resource *");
        }
        Ok(allows(self.key_policy(rows)?)?)
    }

    /// Whether the key's policy lets it find out that the bucket `name` exists. `self` only describes the request.
    pub(crate) fn key_reveals(&self, rows: &dyn Rows, name: &str) -> Result<bool, RowsError> {
        let Some(policy) = self.key_policy(rows)? else { return Ok(true) };
        self.with_request(rows, S3Action::GetBucketLocation, None, None, |_, locate| {
            let list = Request { action: S3Action::ListBucket, ..*locate };
            policy.allows(name, None, locate) || policy.allows(name, None, &list)
        })
    }
}
