//! Access control of the S3 API: bucket policies and access control lists.
//!
//! These types are stored in rows and log commands, so enum variants may only be appended.
//!
//! Principals are stored by id, so that a reused name inherits nothing. Changing the evaluation needs a new
//! state-machine version.

mod acl;
mod assumption;
mod condition;
mod decide;
mod pattern;
mod policy;
mod request;
mod session;

pub use acl::{Acl, AclGrant, AclGrantee, AclPermission, PublicAccessBlock};
pub use assumption::{Case, Known};
pub use condition::{Comparison, Condition, Test};
pub use decide::{Controls, decide};
pub use pattern::{Pattern, USER_NAME_VARIABLE};
pub use policy::{Effect, Member, NamedPrincipal, Policy, Principal, Selection, Statement};
pub use request::{ConditionKey, Request, Requester, S3Action};
pub use session::SessionPolicy;
