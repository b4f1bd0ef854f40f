//! Blocking `Rows` implementation on top of a database transaction.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use deadpool_postgres::ClientWrapper;
use futures::future::try_join_all;
use futures::{TryStreamExt, join};
use hay_common::ids::ContentHash;
use hay_namespace::limits::MERGE_COPIES_MAX;
use hay_namespace::rows::{Order, Rows, RowsError, Visit, Walk};
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};
use hay_namespace::schema::values::Row;
use tokio::runtime::Handle;
use tokio_postgres::{Error, Row as SqlRow};

use super::counters;
use crate::limits::POSTGRES_PAGE_ROWS_MAX;
use crate::postgres::connect::{Object, Pool};
use crate::postgres::failure::TransactionError;
use crate::postgres::sql::statements::{Statement, engine_error};
use crate::postgres::sql::tables::{Table, split_by_table, table_of};

/// Size of a scan's first page. It is small because many scans need only one row.
const FIRST_PAGE_ROWS: usize = 8;
/// The factor by which each page of a scan exceeds the one before.
const PAGE_GROWTH: usize = 4;
/// A concurrent command reads less far ahead, because each row that it reads can cause a conflict.
const CONCURRENT_PAGE_GROWTH: usize = 2;

/// Rows that were read. `None` means that the key is absent.
pub(crate) type ReadCache = HashMap<Key, Option<Vec<u8>>>;

/// What the rows are read for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A read-only query.
    Query,
    /// A command that runs concurrently with others. It sees placeholders for rows that all commands would
    /// contend on.
    Concurrent,
    /// A command that sees no placeholders, as one that runs exclusively does.
    Exclusive,
}

/// Runs a statement, using the connection's cache of prepared statements.
pub(crate) async fn run_statement(
    connection: &ClientWrapper,
    statement: &Statement,
) -> Result<Vec<SqlRow>, Error> {
    let prepared = connection.prepare_cached(&statement.sql).await?;
    connection.query_raw(&prepared, &statement.values).await?.try_collect().await
}

/// Prepares a statement, and returns a future that sends it when first polled. Such futures can be joined into
/// a pipeline, whose order a statement that is not prepared yet would upset. `None` returns no rows.
pub(crate) async fn prepare<'s>(
    connection: &'s ClientWrapper,
    statement: Option<&'s Statement>,
) -> Result<impl Future<Output = Result<Vec<SqlRow>, Error>> + 's, Error> {
    let prepared = match statement {
        Some(statement) => Some((connection.prepare_cached(&statement.sql).await?, &statement.values)),
        None => None,
    };
    Ok(async move {
        let Some((prepared, values)) = prepared else { return Ok(Vec::new()) };
        connection.query_raw(&prepared, values).await?.try_collect().await
    })
}

/// The rows as one transaction sees them, with a cache of those already read.
pub(crate) struct TransactionRows<'m> {
    connection: &'m ClientWrapper,
    runtime: &'m Handle,
    purpose: Purpose,
    /// The statement that begins the transaction. It is pipelined with the first read to save a round trip.
    begin_sql: Cell<Option<String>>,
    cache: RefCell<ReadCache>,
    /// Keys in `cache` that are assumed absent without a lookup.
    assumed_absent: HashSet<Key>,
    /// The assumed keys that a command has read.
    assumed_reads: RefCell<Vec<Key>>,
    /// The error of a failed read, recorded only for queries. A write transaction fails by itself.
    failed: Cell<Option<TransactionError>>,
    /// False on an async thread, where a read that needs the database fails with `NotCached`.
    may_block: bool,
    has_missed: Cell<bool>,
}

impl<'m> TransactionRows<'m> {
    /// Creates a view of an open transaction, with the prefetched rows in `cache`.
    pub fn in_transaction(
        connection: &'m ClientWrapper,
        runtime: &'m Handle,
        purpose: Purpose,
        cache: ReadCache,
    ) -> Self {
        let view = Self::begun_lazily(connection, runtime, String::new());
        view.begin_sql.take();
        Self { purpose, cache: RefCell::new(cache), ..view }
    }

    /// Sets whether a read may wait for the database.
    pub fn with_blocking(self, may_block: bool) -> Self {
        Self { may_block, ..self }
    }

    /// Returns true if a read failed because it was not allowed to block.
    pub fn has_missed(&self) -> bool {
        self.has_missed.get()
    }

    /// Treats `keys` as absent without looking them up. If one exists, inserting it fails.
    pub fn assume_absent(&mut self, keys: Vec<Key>) {
        self.cache.get_mut().extend(keys.iter().map(|key| (key.clone(), None)));
        self.assumed_absent.extend(keys);
    }

    /// Returns the assumed-absent keys that were read since the last call.
    pub fn take_assumed(&self) -> Vec<Key> {
        self.assumed_reads.take()
    }

    /// Creates a view whose transaction is begun by `begin_sql` at the first read.
    pub fn begun_lazily(connection: &'m ClientWrapper, runtime: &'m Handle, begin_sql: String) -> Self {
        Self {
            connection,
            runtime,
            purpose: Purpose::Query,
            begin_sql: Cell::new(Some(begin_sql)),
            cache: RefCell::default(),
            assumed_absent: HashSet::new(),
            assumed_reads: RefCell::default(),
            failed: Cell::default(),
            may_block: true,
            has_missed: Cell::new(false),
        }
    }

    /// Returns the rows that were read.
    pub fn into_cache(self) -> ReadCache {
        self.cache.into_inner()
    }

    /// Whether the transaction has begun.
    pub fn has_begun(&mut self) -> bool {
        self.begin_sql.get_mut().is_none()
    }

    /// Returns the error if one of the query's reads failed.
    pub fn into_error(self) -> Option<TransactionError> {
        self.failed.into_inner()
    }

    fn wait<T>(&self, query: impl Future<Output = Result<T, Error>>) -> Result<T, RowsError> {
        if !self.may_block {
            self.has_missed.set(true);
            return Err(RowsError::NotCached);
        }
        let result = match self.begin_sql.take() {
            None => self.runtime.block_on(query),
            // The statements are sent in this order.
            Some(begin_sql) => self.runtime.block_on(async {
                let (begun, result) = join!(self.connection.batch_execute(&begin_sql), query);
                begun.and(result)
            }),
        };
        result.map_err(|error| {
            if self.purpose == Purpose::Query {
                self.failed.set(Some(TransactionError::classify(&error)));
            }
            engine_error(error)
        })
    }

    fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let is_family = |family: Family| key.first() == Some(&(family as u8));
        if is_family(Family::Counters) {
            return self.counters();
        }
        // If the copy is already in the delete queue, the insert fails later.
        if is_family(Family::DeleteQueue) && self.purpose == Purpose::Concurrent {
            return Ok(None);
        }
        let Some(table) = key.first().map(|family| table_of(*family)) else { return Ok(None) };
        let statement = table.select_one(key);
        let query = run_statement(self.connection, &statement);
        let found = if is_family(Family::ContentRef) && self.purpose == Purpose::Query {
            self.with_copies(key, query)?
        } else {
            self.wait(query)?
        };
        found.first().map(|row| table.read_value(row, 0)).transpose()
    }

    /// Reads a tenant's content reference row and prefetches the content's copies, which the caller usually
    /// reads next.
    fn with_copies(
        &self,
        reference_key: &[u8],
        query: impl Future<Output = Result<Vec<SqlRow>, Error>>,
    ) -> Result<Vec<SqlRow>, RowsError> {
        let Some(hash) = reference_key.get(1 + ID_BYTES..).and_then(ContentHash::from_slice) else {
            return self.wait(query);
        };
        let copies = table_of(Family::Copy as u8);
        let page = copies.page(&keys::copies(&hash), Order::Forward, MERGE_COPIES_MAX);
        let (found, copy_rows) = self.wait(async {
            let (found, copy_rows) = join!(query, run_statement(self.connection, &page));
            Ok((found?, copy_rows?))
        })?;
        for row in &copy_rows {
            let (key, value) = copies.read(row)?;
            self.cache.borrow_mut().insert(key, Some(value));
        }
        Ok(found)
    }

    fn counters(&self) -> Result<Option<Vec<u8>>, RowsError> {
        if self.purpose == Purpose::Concurrent {
            return Ok(Some(counters::placeholders().encode()));
        }
        let sum = Statement { sql: counters::sum(), values: Vec::new() };
        let found = self.wait(run_statement(self.connection, &sum))?;
        let counters = found.first().map(counters::read_sum).transpose()?.flatten();
        Ok(counters.map(|counters| counters.encode()))
    }

    fn page(
        &self,
        table: &Table,
        range: &Range<Key>,
        order: Order,
        rows_max: usize,
    ) -> Result<Vec<(Key, Vec<u8>)>, RowsError> {
        if table.family == Some(Family::Counters) {
            let key = keys::counters();
            let value = if range.contains(&key) { self.get(&key)? } else { None };
            return Ok(value.map(|value| (key, value)).into_iter().collect());
        }
        let page = self.wait(run_statement(self.connection, &table.page(range, order, rows_max)))?;
        page.iter().map(|row| table.read(row)).collect()
    }
}

/// Visits the rows of one table's part of the range `remaining`, shrinking `remaining` as it goes.
/// Returns false if the visitor stopped the scan.
pub(crate) fn walk_pages(
    table_range: &Range<Key>,
    remaining: &mut Range<Key>,
    order: Order,
    visit: &mut Visit<'_>,
    read_page: impl Fn(Range<Key>, usize) -> Result<Vec<(Key, Vec<u8>)>, RowsError>,
) -> Result<bool, RowsError> {
    walk_growing_pages(table_range, remaining, order, visit, PAGE_GROWTH, read_page)
}

fn walk_growing_pages(
    table_range: &Range<Key>,
    remaining: &mut Range<Key>,
    order: Order,
    visit: &mut Visit<'_>,
    growth: usize,
    read_page: impl Fn(Range<Key>, usize) -> Result<Vec<(Key, Vec<u8>)>, RowsError>,
) -> Result<bool, RowsError> {
    let mut rows_max = FIRST_PAGE_ROWS;
    loop {
        let range = table_range.start.clone().max(remaining.start.clone())
            ..table_range.end.clone().min(remaining.end.clone());
        if range.start >= range.end {
            return Ok(true);
        }
        let page = read_page(range, rows_max)?;
        let is_last = page.len() < rows_max;
        let mut ended_with_seek = false;
        for (key, value) in page {
            if !remaining.contains(&key) {
                // Skipped by a seek.
                continue;
            }
            let step = visit(&key, &value)?;
            ended_with_seek = matches!(step, Walk::Seek(_));
            match (step, order) {
                (Walk::Stop, _) => return Ok(false),
                (Walk::Continue, Order::Forward) => remaining.start = successor(key),
                (Walk::Continue, Order::Reverse) => remaining.end = key,
                (Walk::Seek(to), Order::Forward) => remaining.start = to.max(successor(key)),
                (Walk::Seek(to), Order::Reverse) => remaining.end = successor(to).min(key),
            }
        }
        if is_last {
            return Ok(true);
        }
        // A scan that seeks would discard most of a large page.
        rows_max =
            if ended_with_seek { FIRST_PAGE_ROWS } else { (rows_max * growth).min(POSTGRES_PAGE_ROWS_MAX) };
    }
}

/// Returns the smallest key greater than `key`.
pub(crate) fn successor(mut key: Key) -> Key {
    key.push(0);
    key
}

impl Rows for TransactionRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if self.assumed_absent.contains(key) {
            self.assumed_reads.borrow_mut().push(key.to_vec());
        }
        if let Some(cached) = self.cache.borrow().get(key) {
            return Ok(cached.clone());
        }
        let value = self.read(key)?;
        self.cache.borrow_mut().insert(key.to_vec(), value.clone());
        Ok(value)
    }

    fn prefetch(&self, mut keys: Vec<Key>) -> Result<(), RowsError> {
        keys.retain(|key| !self.cache.borrow().contains_key(key));
        let table = |key: &Key| table_of(key.first().copied().unwrap_or_default());
        for batch in keys.chunks(POSTGRES_PAGE_ROWS_MAX) {
            let statements: Vec<Statement> = batch.iter().map(|key| table(key).select_one(key)).collect();
            let texts: BTreeSet<&str> = statements.iter().map(|statement| statement.sql.as_str()).collect();
            let results = self.wait(async {
                // Prepare first. Otherwise every concurrent statement would miss the cache and prepare its
                // own copy.
                for text in texts {
                    self.connection.prepare_cached(text).await?;
                }
                try_join_all(statements.iter().map(|statement| run_statement(self.connection, statement)))
                    .await
            })?;
            for (key, found) in batch.iter().zip(results) {
                let value = found.first().map(|row| table(key).read_value(row, 0)).transpose()?;
                self.cache.borrow_mut().insert(key.clone(), value);
            }
        }
        Ok(())
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut parts = split_by_table(range);
        if order == Order::Reverse {
            parts.reverse();
        }
        let mut remaining = range.clone();
        let growth = if self.purpose == Purpose::Concurrent { CONCURRENT_PAGE_GROWTH } else { PAGE_GROWTH };
        for (table, table_range) in &parts {
            let page = |range, rows_max| self.page(table, &range, order, rows_max);
            if !walk_growing_pages(table_range, &mut remaining, order, visit, growth, page)? {
                break;
            }
        }
        Ok(())
    }
}

/// Blocks until a connection is free. The wait is a task, which a shutdown of the runtime cancels. Its timer would
/// panic if this thread polled it then.
pub(crate) fn acquire_blocking(pool: &Pool, runtime: &Handle) -> Result<Object, TransactionError> {
    let pool = pool.clone();
    Ok(runtime.block_on(runtime.spawn(async move { pool.get().await }))??)
}
