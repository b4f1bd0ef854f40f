//! What an S3 query exchanges with the filer that runs it, besides its reply.

use crate::command::CrossTenantRead;
use crate::schema::hints::FilePath;

/// The filer that runs a query. `()` is a host with default settings that ignores all reports.
pub trait QueryHost {
    /// Whether an upload may use other tenants' contents.
    fn dedup_across_tenants(&self) -> bool {
        false
    }

    /// Reports a file whose location hint is missing or stale.
    fn stale_hint(&self, _file: FilePath) {}

    /// Reports that the reply gives access to another tenant's data, or to an audited directory. The filer records
    /// this before it replies.
    fn foreign_read(&self, _read: CrossTenantRead) {}
}

impl QueryHost for () {}
