//! The stored rows as one transaction sees them. All methods block the thread.
//!
//! A query reads one snapshot. CockroachDB aborts a query that meets a row written so close to its start that the
//! nodes' clocks cannot order the two. The query then restarts from a savepoint, at most once per database node.
//! Queries are serializable too, so once one has seen a revocation, an earlier write can no longer change what it
//! read.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::LazyLock;
use std::time::SystemTime;

use deadpool_postgres::ClientWrapper;
use futures::future::{OptionFuture, join_all};
use futures::join;
use hay_namespace::rows::{Order, Rows, RowsError, Visit};
use hay_namespace::schema::keys::Key;
use tokio::runtime::Handle;
use tokio_postgres::{Error, Row as SqlRow};
use tracing::dispatcher::{self, DefaultGuard, Dispatch};
use tracing::subscriber::NoSubscriber;

use super::sql::{self, Table};
use crate::postgres::access::changes::Changes;
use crate::postgres::access::rows::{ReadCache, walk_pages};
use crate::postgres::failure::TransactionError;
use crate::postgres::sql::statements::engine_error;

static NO_LOG: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::default()));

type Found = Vec<(Key, Vec<u8>)>;

/// One statement of a scan.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Page {
    range: Range<Key>,
    is_forward: bool,
    rows_max: usize,
}

/// Reads that are sent together.
#[derive(Default)]
pub(super) struct Reads {
    keys: BTreeSet<Key>,
    pages: HashSet<Page>,
}

impl Reads {
    /// The number of keys and pages.
    pub fn count(&self) -> usize {
        self.keys.len() + self.pages.len()
    }
}

/// The reads that a trial run could not serve.
struct Misses {
    reads: Reads,
    /// From its first miss, the run sees wrong rows and would log errors about them.
    _muted: DefaultGuard,
}

pub(super) struct Snapshot<'c> {
    connection: &'c ClientWrapper,
    runtime: &'c Handle,
    table: &'c Table,
    /// Sent with the first read, to save a round trip.
    begin: Cell<Option<String>>,
    is_open: Cell<bool>,
    rows: RefCell<ReadCache>,
    /// Only the pages that trial runs asked for, because a query may scan the whole table.
    pages: RefCell<HashMap<Page, Found>>,
    is_trial: Cell<bool>,
    misses: RefCell<Option<Misses>>,
    failed: Cell<Option<TransactionError>>,
}

pub(super) fn decode(found: &[SqlRow]) -> Result<Found, Error> {
    found.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

pub(super) fn count_round_trip() {
    metrics::counter!("hay_filer_database_round_trips_total").increment(1);
}

impl<'c> Snapshot<'c> {
    pub fn new(connection: &'c ClientWrapper, runtime: &'c Handle, table: &'c Table, begin: String) -> Self {
        Self {
            connection,
            runtime,
            table,
            begin: Cell::new(Some(begin)),
            is_open: Cell::new(false),
            rows: RefCell::default(),
            pages: RefCell::default(),
            is_trial: Cell::new(false),
            misses: RefCell::default(),
            failed: Cell::default(),
        }
    }

    /// Whether the transaction has begun and is not committed.
    pub fn is_open(&self) -> bool {
        self.is_open.get()
    }

    /// Returns the first failure of a read, which its caller may have ignored.
    pub fn check(&self) -> Result<(), TransactionError> {
        self.failed.take().map_or(Ok(()), Err)
    }

    /// Moves a query to a later snapshot, after a conflict.
    pub fn restart_query(&self) {
        self.rows.take();
        self.begin.set(Some(sql::RESTART_QUERY.to_owned()));
    }

    /// Runs `work` without waiting for the database. Rows that were not read yet appear absent, so one run
    /// finds many of them. If there are any, the result is wrong, and they are returned instead.
    pub fn trial<T>(&self, work: impl FnOnce() -> T) -> Result<T, Reads> {
        self.is_trial.set(true);
        let result = catch_unwind(AssertUnwindSafe(work));
        self.is_trial.set(false);
        match self.misses.take() {
            Some(misses) => Err(misses.reads),
            None => Ok(result.unwrap_or_else(|panic| resume_unwind(panic))),
        }
    }

    fn miss(&self, add: impl FnOnce(&mut Reads)) {
        let first = || Misses { reads: Reads::default(), _muted: dispatcher::set_default(&NO_LOG) };
        add(&mut self.misses.borrow_mut().get_or_insert_with(first).reads);
    }

    /// The number of rows that are cached.
    pub fn rows_read(&self) -> usize {
        self.rows.borrow().len() + self.pages.borrow().values().map(Vec::len).sum::<usize>()
    }

    /// Empties the cache. Returns the reads that filled it, and the rows that were read by key.
    pub fn take_reads(&self) -> (Reads, ReadCache) {
        let rows = self.rows.take();
        (Reads { keys: rows.keys().cloned().collect(), pages: self.pages.take().into_keys().collect() }, rows)
    }

    /// Fills the cache in one round trip.
    pub fn fetch(&self, reads: Reads) -> Result<(), RowsError> {
        if reads.keys.is_empty() && reads.pages.is_empty() {
            return Ok(());
        }
        self.runtime.block_on(self.send(reads)).map_err(|error| {
            self.failed.set(self.failed.take().or_else(|| Some(TransactionError::classify(&error))));
            engine_error(error)
        })
    }

    async fn send(&self, reads: Reads) -> Result<(), Error> {
        let connection = self.connection;
        // A statement that is not prepared yet would upset the order of the pipeline.
        let get = connection.prepare_cached(&self.table.get).await?;
        let forward = connection.prepare_cached(&self.table.scan_forward).await?;
        let reverse = connection.prepare_cached(&self.table.scan_reverse).await?;
        let (keys, pages) = (Vec::from_iter(reads.keys), Vec::from_iter(reads.pages));
        let get =
            async { if keys.is_empty() { Ok(Vec::new()) } else { connection.query(&get, &[&keys]).await } };
        let scans = pages.iter().map(async |page| {
            let scan = if page.is_forward { &forward } else { &reverse };
            connection.query(scan, &[&page.range.start, &page.range.end, &(page.rows_max as i64)]).await
        });
        let begin = self.begin.take();
        let begin = OptionFuture::from(begin.as_ref().map(|begin| connection.batch_execute(begin)));
        self.is_open.set(true);
        count_round_trip();
        let (begun, found, scanned) = join!(begin, get, join_all(scans));
        begun.transpose()?;
        let found = decode(&found?)?.into_iter().map(|row| (row.0, Some(row.1)));
        self.rows.borrow_mut().extend(keys.into_iter().map(|key| (key, None)).chain(found));
        for (page, found) in pages.into_iter().zip(scanned) {
            self.pages.borrow_mut().insert(page, decode(&found?)?);
        }
        Ok(())
    }

    fn page(&self, page: Page) -> Result<Found, RowsError> {
        if let Some(found) = self.pages.borrow().get(&page) {
            return Ok(found.clone());
        }
        if self.is_trial.get() {
            self.miss(|reads| reads.pages.extend([page]));
            return Ok(Vec::new());
        }
        self.fetch(Reads { keys: BTreeSet::new(), pages: [page.clone()].into() })?;
        Ok(self.pages.borrow_mut().remove(&page).unwrap_or_default())
    }

    /// Returns the database's clock, in ms since the Unix epoch.
    pub fn now_ms(&self) -> Result<u64, TransactionError> {
        let now = self.runtime.block_on(async {
            self.connection.query_one(&self.connection.prepare_cached(sql::NOW).await?, &[]).await
        });
        let since_epoch = now?.try_get::<_, SystemTime>(0)?.duration_since(SystemTime::UNIX_EPOCH);
        Ok(since_epoch.unwrap_or_default().as_millis() as u64)
    }

    /// Writes `changes` and commits.
    ///
    /// # Errors
    /// After any error but a conflict, the transaction may have committed.
    pub fn commit(&self, changes: &Changes) -> Result<(), TransactionError> {
        // In a transaction that has failed, `COMMIT` would roll back and report success.
        self.check()?;
        let begin = self.begin.take().map(|begin| begin + "; ").unwrap_or_default();
        self.is_open.set(true);
        count_round_trip();
        self.runtime.block_on(self.connection.batch_execute(&(begin + &self.table.commit(changes))))?;
        self.is_open.set(false);
        Ok(())
    }
}

impl Rows for Snapshot<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.prefetch(vec![key.to_vec()])?;
        Ok(self.rows.borrow().get(key).cloned().flatten())
    }

    fn prefetch(&self, mut keys: Vec<Key>) -> Result<(), RowsError> {
        keys.retain(|key| !self.rows.borrow().contains_key(key));
        if self.is_trial.get() && !keys.is_empty() {
            self.miss(|reads| reads.keys.extend(keys));
            return Ok(());
        }
        self.fetch(Reads { keys: keys.into_iter().collect(), pages: HashSet::new() })
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let is_forward = order == Order::Forward;
        let page = |range, rows_max| self.page(Page { range, is_forward, rows_max });
        walk_pages(range, &mut range.clone(), order, visit, page).map(drop)
    }
}
