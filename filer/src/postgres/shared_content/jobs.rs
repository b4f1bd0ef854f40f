//! The resumable jobs of the index: directories, revoked shares with many imports, expiry and the backfill.
//!
//! One transaction processes one page and stores the job's cursor. It takes the same locks as a command, so
//! it is ordered with the commands of its tree, and any number of workers may run.

use deadpool_postgres::ClientWrapper;
use hay_common::ids::TenantId;
use hay_namespace::log_state::log_time;
use hay_namespace::rows::{Order, RowsError, Walk};
use hay_namespace::schema::keys::{self, Family, ID_BYTES};
use hay_namespace::schema::shares::{ShareRow, share_in};
use hay_namespace::schema::values::Row;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::files::Updater;
use crate::postgres::access::locks::{Isolation, LockMode, UNLOCK};
use crate::postgres::access::rows::{Purpose, ReadCache, TransactionRows};
use crate::postgres::error::describe;
use crate::postgres::failure::TransactionError;
use crate::postgres::sql::statements::engine_error;

const QUEUE: &str = "INSERT INTO shared_content_jobs AS old (kind, subject, prefix, is_backfill)";
/// A job that is queued again finishes its pass and then starts over. Resetting its cursor instead could keep
/// it from ever reaching the end.
const OR_REPEAT: &str = "ON CONFLICT (kind, subject, prefix) DO UPDATE \
     SET is_repeated = old.cursor <> '', is_backfill = old.is_backfill OR excluded.is_backfill";
/// Selects the directories to queue. One whose files can only lose access is skipped if none is indexed.
const DIRECTORY_JOBS: &str = "SELECT 'directory', $1::uuid, prefix, false FROM unnest($2::bytea[], $3::boolean[]) AS new (prefix, may_gain) \
     WHERE may_gain OR EXISTS (SELECT 1 FROM shared_content_files \
                               WHERE tenant_id = $1 AND path >= prefix AND path < prefix || '\\xff'::bytea)";
const REVOKED_SHARE_JOBS: &str = "SELECT 'revoked', share, ''::bytea, false FROM unnest($1::uuid[]) AS share";
const SHARE_BACKFILL_JOB: &str =
    "SELECT 'shares', '00000000-0000-0000-0000-000000000000'::uuid, ''::bytea, true";
/// Selects all trees, and the deleted ones that still have rows.
const TREE_BACKFILL_JOBS: &str = "WITH RECURSIVE indexed AS ( \
         (SELECT tenant_id FROM shared_content_files ORDER BY tenant_id LIMIT 1) \
         UNION ALL SELECT next.* FROM indexed, LATERAL ( \
             SELECT tenant_id FROM shared_content_files WHERE tenant_id > indexed.tenant_id \
             ORDER BY tenant_id LIMIT 1) AS next) \
     SELECT 'directory', tenant_id, ''::bytea, true \
     FROM (SELECT tenant_id FROM tenants UNION SELECT tenant_id FROM indexed) AS trees";

/// Selects the next job. Expiry comes first and the backfill last; the others take turns page by page.
const NEXT: &str = "SELECT kind, subject, prefix FROM ( \
         (SELECT 0 AS rank, 'expired' AS kind, tenant_id AS subject, path AS prefix FROM shared_content_files \
          WHERE expires_ms <= $1 ORDER BY expires_ms, tenant_id, path LIMIT 1) \
         UNION ALL (SELECT 1, kind, subject, prefix FROM shared_content_jobs ORDER BY is_backfill, waiting_since LIMIT 1) \
     ) AS due ORDER BY rank LIMIT 1";
const THIS_JOB: &str = "WHERE kind = $1 AND subject = $2 AND prefix = $3";

/// Returns the statement that starts a backfill if `condition` holds for `shared_content_steps`.
pub(crate) fn queue_backfill(condition: &str) -> String {
    format!("{QUEUE} {SHARE_BACKFILL_JOB} FROM shared_content_steps WHERE {condition} {OR_REPEAT}")
}

struct Job {
    kind: String,
    /// The tree, or the revoked share.
    subject: Uuid,
    /// The directory, or the first expired file.
    prefix: Vec<u8>,
}

impl Updater<'_> {
    /// Queues directories, each with whether other tenants may have gained access to its files.
    pub(super) fn queue_directories(&self, tree: TenantId, paths: &[(&str, bool)]) -> Result<(), RowsError> {
        let (prefixes, may_gain_access): (Vec<&[u8]>, Vec<bool>) =
            paths.iter().map(|(path, may_gain_access)| (path.as_bytes(), *may_gain_access)).unzip();
        self.sql(&format!("{QUEUE} {DIRECTORY_JOBS} {OR_REPEAT}"), &[&tree.0, &prefixes, &may_gain_access])
            .map(drop)
    }

    pub(super) fn queue_revoked(&self, shares: &[Uuid]) -> Result<(), RowsError> {
        self.sql(&format!("{QUEUE} {REVOKED_SHARE_JOBS} {OR_REPEAT}"), &[&shares]).map(drop)
    }

    /// Processes one page of a job. Returns the number of entries read.
    fn process_page(&self, Job { kind, subject, prefix }: &Job) -> Result<usize, RowsError> {
        if kind == "expired" {
            // No cursor is needed: the next page starts at the first row that is still expired.
            return Ok(self.update_page(TenantId(*subject), b"", prefix)?.0);
        }
        let select = format!("SELECT cursor, is_repeated FROM shared_content_jobs {THIS_JOB}");
        let Some(row) = self.sql(&select, &[kind, subject, prefix])?.pop() else { return Ok(0) };
        let cursor: &[u8] = row.try_get(0).map_err(engine_error)?;
        let is_repeated: bool = row.try_get(1).map_err(engine_error)?;
        let (entries, next) = match kind.as_str() {
            "directory" => self.update_page(TenantId(*subject), prefix, cursor)?,
            "revoked" => (0, self.remove_imports(&[*subject])?.then(Vec::new)),
            "shares" => (0, self.backfill_shares(cursor)?),
            _ => {
                return Err(RowsError::Contradiction(format!(
                    "shared_content_jobs has the unknown kind {kind:?}"
                )));
            }
        };
        if next.is_none() && !is_repeated {
            self.sql(&format!("DELETE FROM shared_content_jobs {THIS_JOB}"), &[kind, subject, prefix])?;
        } else {
            let update = format!(
                "UPDATE shared_content_jobs SET cursor = $4, is_repeated = $5, waiting_since = clock_timestamp() {THIS_JOB}"
            );
            let is_repeated = is_repeated && next.is_some();
            self.sql(&update, &[kind, subject, prefix, &next.unwrap_or_default(), &is_repeated])?;
        }
        Ok(entries)
    }

    /// Records one page of the existing shares, and returns the next cursor. After the last page it queues
    /// all trees, whose files can only then be matched with their shares.
    fn backfill_shares(&self, cursor: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let mut range = keys::all(Family::Share);
        range.start = range.start.max(cursor.to_vec());
        let (mut shares, mut next) = (Vec::new(), None);
        self.rows.walk(&range, Order::Forward, &mut |key, value| {
            if shares.len() == self.page_files {
                next = Some(key.to_vec());
                return Ok(Walk::Stop);
            }
            let entry = ShareRow::decode(value)?.entry;
            let owner = key.get(1..=ID_BYTES).and_then(TenantId::from_slice);
            shares.extend(share_in(key).zip(owner).map(|(id, owner)| (id, owner, entry)));
            Ok(Walk::Continue)
        })?;
        self.add_shares(&shares)?;
        if next.is_none() {
            self.sql(&format!("{QUEUE} {TREE_BACKFILL_JOBS} {OR_REPEAT}"), &[])?;
        }
        Ok(next)
    }
}

/// Runs jobs on one connection. Its methods block the thread.
pub(in crate::postgres) struct Worker<'w> {
    pub connection: &'w ClientWrapper,
    pub runtime: &'w Handle,
    pub isolation: Isolation,
    /// The wall clock. Log time is used if it is later.
    pub wall_ms: u64,
    /// Maximum number of files per transaction.
    pub page_files: usize,
}

impl Worker<'_> {
    /// Processes one page of the next job. Returns the number of entries read, or `None` if no job is due.
    pub fn step(&self) -> Result<Option<usize>, TransactionError> {
        let Some(job) = self.next()? else { return Ok(None) };
        let is_one_tree = matches!(job.kind.as_str(), "directory" | "expired") && !self.isolation.is_citus;
        let lock_mode =
            if is_one_tree { LockMode::Tenant(TenantId(job.subject)) } else { LockMode::Exclusive };
        match self.transaction(&job, lock_mode) {
            Err(TransactionError::Conflict(_) | TransactionError::DuplicateKey(_)) => {
                self.transaction(&job, LockMode::Exclusive).map(Some)
            }
            result => result.map(Some),
        }
    }

    fn with_updater<T>(
        &self,
        process_page: impl FnOnce(&Updater<'_>) -> Result<T, RowsError>,
    ) -> Result<T, TransactionError> {
        let Self { connection, runtime, wall_ms, page_files, .. } = *self;
        let rows = TransactionRows::in_transaction(connection, runtime, Purpose::Exclusive, ReadCache::new());
        let now_ms = log_time(&rows)?.max(wall_ms);
        Ok(process_page(&Updater { connection, runtime, rows: &rows, now_ms, page_files })?)
    }

    fn next(&self) -> Result<Option<Job>, TransactionError> {
        let due =
            |updater: &Updater<'_>| updater.sql(NEXT, &[&i64::try_from(updater.now_ms).unwrap_or(i64::MAX)]);
        let Some(row) = self.with_updater(due)?.pop() else { return Ok(None) };
        Ok(Some(Job { kind: row.try_get(0)?, subject: row.try_get(1)?, prefix: row.try_get(2)? }))
    }

    fn transaction(&self, job: &Job, lock_mode: LockMode) -> Result<usize, TransactionError> {
        let execute = |sql: &str| self.runtime.block_on(self.connection.batch_execute(sql));
        let attempt = || {
            // The snapshot must be taken after the locks, so these are separate statements.
            execute(&lock_mode.lock())?;
            execute(self.isolation.begin())?;
            // A page that is lost in a crash is repeated, so it need not keep the locks until it is durable.
            execute("SET LOCAL synchronous_commit = off")?;
            let entries = self.with_updater(|updater| updater.process_page(job))?;
            execute("COMMIT")?;
            Ok(entries)
        };
        let result = attempt();
        let end = if result.is_ok() { UNLOCK.to_owned() } else { format!("ROLLBACK; {UNLOCK}") };
        execute(&end).map_err(|error| TransactionError::Disconnected(describe(&error)))?;
        result
    }
}
