//! Runs the queries and commands of the S3 API.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::staged::StagedData;
use hay_metadata::s3::{ObjectData, PutObject, RequestContext, S3Command, S3Query, S3Read, S3Reply, S3Write};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{Action, ClientCommand, CrossTenantRead, Op, Reply, TokenHash};
use hay_namespace::rows::Rows;
use hay_namespace::s3::{self, QueryHost};
use hay_namespace::schema::hints::FilePath;
use hay_namespace::schema::values::Answer;

use crate::limits::STAGED_BYTES_MAX;
use crate::server::backend::Backend;
use crate::server::core::{Core, unexpected_reply};
use crate::server::reader::Requester;
use crate::server::requests::audit::audited;
use crate::server::requests::follower::ReadAs;
use crate::server::state::hints::HintQueue;
use crate::store::Effort;

/// This filer, as one run of a query sees it.
struct Host<'q> {
    dedup_across_tenants: bool,
    hint_queue: &'q HintQueue,
    foreign_read: Cell<Option<CrossTenantRead>>,
}

impl QueryHost for Host<'_> {
    fn dedup_across_tenants(&self) -> bool {
        self.dedup_across_tenants
    }

    fn stale_hint(&self, file: FilePath) {
        self.hint_queue.push(file);
    }

    fn foreign_read(&self, read: CrossTenantRead) {
        self.foreign_read.set(Some(read));
    }
}

impl Core {
    /// Answers a query from one snapshot.
    pub async fn query_s3(&self, role: ReadAs, token: TokenHash, query: S3Query) -> Result<S3Reply, Failure> {
        // The activation may add the rows of buckets.
        self.await_version(self.base_version()).await?;
        self.barrier_as(role, token).await?;
        let query = Arc::new(query);
        let run = {
            let (query, hint_queue) = (query.clone(), self.hint_queue.clone());
            let dedup_across_tenants = self.dedup_across_tenants;
            move |rows: &dyn Rows| {
                let host =
                    Host { dedup_across_tenants, hint_queue: &hint_queue, foreign_read: Cell::new(None) };
                Ok((s3::query(rows, &token, &query, &host)?, host.foreign_read.take()))
            }
        };
        let requester = Requester { token, bucket: &query.bucket };
        let result = match query.op {
            S3Read::ListBuckets { .. }
            | S3Read::StoreSettings
            | S3Read::AccessRules { .. }
            | S3Read::Listing(_)
            | S3Read::Multipart(_) => Box::pin(self.reader.query_for(requester, Effort::Large, run)).await,
            _ => {
                let bucket = self.reader.known_bucket(token, &query.bucket).await;
                self.reader
                    .lookup(requester, |rows| rows.s3_query(token, bucket.as_deref(), &query.op), run)
                    .await
            }
        };
        let (mut reply, foreign_read) = match result {
            Ok(found) => found,
            Err(failure) => {
                role.check_failure(&failure)?;
                let (attempt, key) = (read_attempt(&query.op), query.op.key().unwrap_or_default());
                Box::pin(self.count_denied_s3(token, attempt, &query.bucket, key, &failure)).await;
                return Err(failure);
            }
        };
        if let Some(read) = foreign_read {
            self.check_may_audit(role, token)?;
            Box::pin(self.audit_read(token, query.context.has(&RequestContext::presigned()), read)).await?;
        }
        if let S3Reply::WriteCheck(check) = &mut reply {
            role.require_leader()?;
            self.reserve.check()?;
            check.stage_bytes_max = self.staging.bytes_max();
        }
        Ok(reply)
    }

    /// Applies an S3 command. `envelope` builds the client command around it.
    pub(crate) async fn commit_s3(
        &self,
        token: TokenHash,
        mut command: Box<S3Command>,
        envelope: impl FnOnce(Action) -> ClientCommand,
    ) -> Result<Answer, Failure> {
        if let Some(ObjectData::Staged(_)) = command.op.data() {
            command = self.admit_staged_object(token, command).await?;
        }
        let op = &command.op;
        let is_staged = matches!(op.data(), Some(ObjectData::Staged(staged)) if staged.data.length() > 0);
        let creates_secret = matches!(op, S3Write::CreateSecret(..));
        let is_audited = is_audited(op);
        let may_leave_unused_manifest =
            !matches!(op, S3Write::AddChunks(..) | S3Write::UpdateObject(..) | S3Write::ReportDamaged(..));
        let attempt = write_attempt(op);
        // The bucket's name and the key, in one allocation.
        let object = [command.bucket.as_str(), op.key().unwrap_or_default()].concat();
        let bucket_bytes = command.bucket.len();
        let op = match Op::Client(envelope(Action::S3(command))) {
            op if is_audited => audited(token, op),
            op if self.may_reuse_other_tenants(&op) => Op::AcrossTenants(Box::new(op)),
            op => op,
        };
        let Reply::Client(answer) = self.propose(op).await? else { return Err(unexpected_reply()) };
        if creates_secret && answer.is_ok() {
            self.staging.set_encrypting(true);
        }
        if may_leave_unused_manifest {
            self.drain_wakeup.notify_one();
        }
        if is_staged {
            self.staging.disable_if_declined(&answer);
        }
        if let (Err(failure), Some(attempt)) = (&answer, attempt) {
            let (bucket, key) = object.split_at_checked(bucket_bytes).unwrap_or_default();
            Box::pin(self.count_denied_s3(token, attempt, bucket, key, failure)).await;
        }
        answer
    }

    /// Drops a put's staged bytes if they are too large, corrupt or not encrypted as required, or if the put
    /// would fail. The command is proposed regardless, because it may be a retry of one that was applied.
    async fn admit_staged_object(
        &self,
        token: TokenHash,
        command: Box<S3Command>,
    ) -> Result<Box<S3Command>, Failure> {
        let S3Write::PutObject(PutObject { data: ObjectData::Staged(staged), .. }) = &command.op else {
            return Err(Failure::new(ErrorCode::InvalidArgument, "the data of a part cannot be staged"));
        };
        let mut is_admitted = staged.data.length() <= self.staging.bytes_max();
        if is_admitted && staged.data.verified().is_none() {
            tracing::warn!(bucket = %command.bucket, "staged bytes failed their checksum; dropped");
            is_admitted = false;
        }
        // Unlike a directory's policy, a bucket's default can ask for encryption before any secret exists, so
        // this check never depends on `is_encrypting`.
        let command = Arc::new(command);
        if is_admitted {
            let checked = command.clone();
            let check = move |rows: &dyn Rows| s3::admit_staged(rows, &token, &checked);
            let requester = Requester { token, bucket: &command.bucket };
            let result = match self.backend {
                Backend::Raft(_) => self.reader.query_for(requester, Effort::Advisory, check).await,
                Backend::Postgres(_) => {
                    let bucket = self.reader.known_bucket(token, &command.bucket).await;
                    Box::pin(self.reader.lookup(
                        requester,
                        |rows| rows.s3_put(token, bucket.as_deref()),
                        check,
                    ))
                    .await
                }
            };
            is_admitted = result == Ok(true);
        }
        let mut command = Arc::unwrap_or_clone(command);
        if let S3Write::PutObject(PutObject { data, .. }) = &mut command.op
            && let ObjectData::Staged(staged) = data
        {
            staged.staged_bytes_max = STAGED_BYTES_MAX;
            if !is_admitted {
                // `ObjectData::Stored` would rely on a copy that no gateway has verified.
                staged.data = StagedData::new(Bytes::new());
            }
        }
        Ok(command)
    }
}

/// Whether the command changes access or retention, so that its audit record needs the request id.
fn is_audited(op: &S3Write) -> bool {
    match op {
        S3Write::CreateBucket(_)
        | S3Write::DeleteBucket
        | S3Write::SetBucket(_)
        | S3Write::SetStore(_)
        | S3Write::UpdateObject(..) => true,
        S3Write::DeleteObject(delete) => delete.bypass_governance,
        _ => false,
    }
}

/// What the audit log records for a denied query.
fn read_attempt(op: &S3Read) -> Attempt {
    match op {
        S3Read::CheckWrite { .. } | S3Read::FindOwned { .. } => Attempt::WRITE,
        S3Read::Setting(_) | S3Read::PolicyStatus | S3Read::StoreSettings => Attempt::ADMINISTER,
        _ => Attempt::READ,
    }
}

/// What the audit log records for a denied command. The cleanup after a denied write is not recorded again.
fn write_attempt(op: &S3Write) -> Option<Attempt> {
    match op {
        S3Write::Discard(..) => None,
        S3Write::DeleteBucket | S3Write::DeleteObject(_) => Some(Attempt::Delete),
        S3Write::SetBucket(_) | S3Write::SetStore(_) => Some(Attempt::ADMINISTER),
        _ => Some(Attempt::WRITE),
    }
}
