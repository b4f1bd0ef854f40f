//! The queries that travel to the filer as these types. New queries belong here; those of earlier releases
//! have gRPC methods of their own.

use serde::{Deserialize, Serialize};

use crate::shared_with_me::{SharedWithMePage, SharedWithMeQuery};

/// A read from one snapshot, on behalf of a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataQuery {
    /// Gateways send this one as a `PermissionQuery`, which older filers understand.
    SharedWithMe(SharedWithMeQuery),
}

/// The reply to the [`MetadataQuery`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataReply {
    SharedWithMe(SharedWithMePage),
}
