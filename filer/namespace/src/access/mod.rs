//! Who the caller is, what it may do, and the audit log of both.

pub(crate) mod accounts;
pub mod audit;
pub mod authentication;
pub(crate) mod buckets;
pub(crate) mod confinement;
pub mod grant_list;
pub(crate) mod invitation;
pub(crate) mod link_policy;
pub(crate) mod membership;
pub mod permission_query;
pub mod permissions;
pub(crate) mod provisioning;
pub(crate) mod rule_owners;
pub mod scope;
