//! Decides whether the ACL of a request is stored, dropped or refused.
//!
//! An ACL is *redundant* if the bucket's policy already gives all of its access. From a caller who may not set ACLs,
//! it is accepted but not stored, because it would outlast the policy.

use hay_common::error::Failure;
use hay_metadata::s3::{Acl, AclGrantee, S3Action, S3Code};

use super::scope::{Bucket, Route, is_granted};
use crate::limits::ACL_GRANTS_MAX;
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Rows, RowsError};
use crate::schema::values::MIGRATION_SINCE;

impl Bucket {
    /// Checks an ACL against the bucket's settings, and returns it with its accounts resolved. For a new object
    /// with the key `new_key`, also checks that the caller may grant access to others.
    pub fn check_acl(&self, rows: &dyn Rows, acl: &Acl, new_key: Option<&str>) -> OpResult<Acl> {
        if acl.grants().len() > ACL_GRANTS_MAX {
            return S3Code::MalformedACLError
                .fail(format!("an ACL can have at most {ACL_GRANTS_MAX} grants"));
        }
        let mut acl = self.with_owner_resolved(rows, acl)?;
        if acl.is_private() {
            return Ok(acl);
        }
        // Authorise first, so that other callers cannot probe for the names of users.
        if let Some(key) = new_key
            && !self.may_set_initial_acl(rows, key)?
        {
            if self.is_redundant_acl(rows, &acl, key)? {
                return Ok(Acl::default());
            }
            return Err(self.acl_denial(key).into());
        }
        if self.settings.ignores_acls() || self.route == Route::Mount {
            return S3Code::AccessControlListNotSupported
                .fail(format!("bucket {:?} does not allow ACLs", self.name));
        }
        if acl.is_public() && self.settings.block.is_some_and(|block| block.block_public_acls) {
            return S3Code::AccessDenied.fail("the bucket's public access block forbids public ACLs");
        }
        let owner = self.owner_name(rows)?;
        for grant in acl.0.iter_mut().flatten() {
            let AclGrantee::Account { id, principal } = &mut grant.grantee else { continue };
            let user = id.split_once('/').filter(|(tenant, _)| *tenant == owner);
            *principal = user.map_or(Ok(None), |(_, user)| self.user_id(rows, user))?;
            if principal.is_none() {
                return S3Code::InvalidArgument.fail(format!(
                    "grantee {id:?} is not a user of the bucket's tenant; write it as \"{owner}/USER\""
                ));
            }
        }
        Ok(acl)
    }

    /// Replaces the grantees that name the bucket's tenant with [`AclGrantee::Owner`].
    pub(crate) fn with_owner_resolved(&self, rows: &dyn Rows, acl: &Acl) -> Result<Acl, RowsError> {
        let mut acl = acl.clone();
        if acl.names_accounts() {
            let owner = self.owner_name(rows)?;
            for grant in acl.0.iter_mut().flatten() {
                if matches!(&grant.grantee, AclGrantee::Account { id, .. } if *id == owner) {
                    grant.grantee = AclGrantee::Owner;
                }
            }
        }
        Ok(acl)
    }

    /// Whether [`Bucket::check_acl`] drops the ACL of a new object.
    pub(crate) fn drops_acl(&self, rows: &dyn Rows, acl: &Acl, key: &str) -> Result<bool, RowsError> {
        let acl = self.with_owner_resolved(rows, acl)?;
        Ok(self.is_redundant_acl(rows, &acl, key)? && !self.may_set_initial_acl(rows, key)?)
    }

    /// False for an ACL that the bucket's settings or policy forbid explicitly. Its owner must be resolved.
    pub(crate) fn is_redundant_acl(&self, rows: &dyn Rows, acl: &Acl, key: &str) -> Result<bool, RowsError> {
        let block = self.settings.block.unwrap_or_default();
        let is_blocked =
            block.block_public_acls || block.restrict_public_buckets || self.settings.ignores_acls();
        if is_blocked || !acl.is_public_read() || active_version(rows, u8::MAX)? < MIGRATION_SINCE {
            return Ok(false);
        }
        let is_published =
            self.policy.as_ref().is_some_and(|policy| policy.publishes(&self.settings_key(key)));
        let (is_denied, _) = self.is_denied(rows, S3Action::PutObjectAcl, Some(key), None)?;
        Ok(is_published && !is_denied)
    }

    fn may_set_initial_acl(&self, rows: &dyn Rows, key: &str) -> Result<bool, RowsError> {
        is_granted(self.authorize_initial(rows, S3Action::PutObjectAcl, key))
    }

    /// The failure for a caller who may write an object, but not change its ACL.
    pub(crate) fn acl_denial(&self, key: &str) -> Failure {
        S3Code::AccessDenied.failure(format!(
            "setting this ACL on {key:?} needs s3:PutObjectAcl, which `owner` on bucket {:?} includes; omit the ACL, \
             or ask an owner to publish the objects with a bucket policy",
            self.name
        ))
    }
}
