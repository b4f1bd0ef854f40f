//! The uploads that may borrow quota. See [`crate::contents::loans`].

use std::ops::Range;

use hay_common::ids::{ManifestId, TenantId, UploadId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// The key of a [`LoanRow`].
pub fn loan(tenant: TenantId, upload: UploadId) -> Key {
    key(Family::Loan, &[tenant.as_bytes(), upload.as_bytes()])
}

pub fn loans(tenant: TenantId) -> Range<Key> {
    under(key(Family::Loan, &[tenant.as_bytes()]))
}

/// An open upload that has received data while a file was at its path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoanRow {
    /// The key of the upload's row, in the family `Upload` or `Multipart`.
    pub upload: Key,
    pub path: String,
    /// The manifests of parts that are still arriving. Some may have ended since.
    pub manifests: Vec<ManifestId>,
}

impl Row for LoanRow {
    const NAME: &'static str = "loan";
}
