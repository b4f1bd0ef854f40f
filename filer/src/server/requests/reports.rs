//! What gateways report about their requests: the uses of keys, and proxies that they do not trust.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::caller::Caller;
use hay_metadata::keys::{KEY_USES_PER_REPORT_MAX, KeyUse};
use hay_metadata::query::MetadataReply;
use hay_namespace::command::Op;
use hay_namespace::rows::Rows;
use hay_namespace::s3::bucket_testing_connections;

use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    pub(crate) async fn record_key_uses(&self, uses: Vec<KeyUse>) -> Result<MetadataReply, Failure> {
        if uses.len() > KEY_USES_PER_REPORT_MAX {
            let text = format!("a report may have at most {KEY_USES_PER_REPORT_MAX} uses of keys");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        self.propose_step(Op::RecordKeyUses(uses)).await?;
        Ok(MetadataReply::ReportKeyUses)
    }

    /// Only the leader takes these reports, so that the status of every gateway sees them.
    pub(crate) async fn note_forwarding(&self) -> Result<MetadataReply, Failure> {
        self.backend.check_leader()?;
        self.backend.read_barrier().await?;
        self.activity.note_forwarding(self.clock.monotonic());
        Ok(MetadataReply::ReportForwarding)
    }

    pub(crate) async fn bucket_behind_proxy(&self, caller: Caller) -> Result<MetadataReply, Failure> {
        self.backend.check_leader()?;
        self.backend.read_barrier().await?;
        if !self.activity.has_recent_forwarding(self.clock.monotonic()) {
            return Ok(MetadataReply::BucketBehindProxy(None));
        }
        let find = move |rows: &dyn Rows| bucket_testing_connections(rows, &caller.token);
        self.admin_read(caller.token, Effort::Large, find).await.map(MetadataReply::BucketBehindProxy)
    }
}
