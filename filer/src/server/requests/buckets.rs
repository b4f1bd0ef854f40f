//! Lists buckets with their sizes.

use hay_common::error::Failure;
use hay_metadata::buckets::{BucketSummaries, BucketsQuery};
use hay_metadata::caller::Caller;
use hay_namespace::command::denials::Attempt;
use hay_namespace::rows::Rows;
use hay_namespace::s3::summaries;

use crate::limits::BUCKET_SIZE_WAIT;
use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    pub(crate) async fn list_buckets(
        &self,
        caller: Caller,
        query: BucketsQuery,
    ) -> Result<BucketSummaries, Failure> {
        let list = move |rows: &dyn Rows| summaries::list(rows, caller, &query);
        let (mut page, buckets) = self.read_as(caller, Attempt::READ, Effort::Large, list).await?;
        self.bucket_sizes.request(&buckets, self.clock.monotonic());
        let scans = async {
            for bucket in &buckets {
                self.bucket_sizes.wait_for(bucket).await;
            }
        };
        // A longer scan continues, and this reply has the previous size.
        let _ = tokio::time::timeout(BUCKET_SIZE_WAIT, scans).await;
        for (summary, bucket) in page.buckets.iter_mut().zip(&buckets) {
            summary.size = self.bucket_sizes.size(bucket);
        }
        Ok(page)
    }
}
