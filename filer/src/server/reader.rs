//! Runs metadata queries on either backend, and shares the backend's threads or connections between tenants.
//!
//! Clients' queries pass a [`FairQueue`] that has fewer permits than the backend has threads or connections. The
//! rest is left for background jobs, administrators and the identification of tokens.

use std::sync::Arc;

use futures::future::BoxFuture;
use hay_blocking::Erased;
use hay_common::clock::SharedClock;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_fair::{FairPool, Owner};
use hay_metadata::s3::ANONYMOUS;
use hay_namespace::command::{Caller, TokenHash};
use hay_namespace::refusal::{OpResult, Refusal};
use hay_namespace::rows::{ClockedRows, Rows, read};
use hay_namespace::s3::prefetch::{BucketLocation, locate};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::TokenRow;

use super::backend::Backend;
use crate::fair_queue::{FairQueue, owner_of};
use crate::limits::CLIENT_READS_MAX;
use crate::postgres::Prediction;
use crate::postgres::database::Postgres;
use crate::row_watch::RowWatches;
use crate::store::{self, Effort};

/// Runs metadata queries, each on one snapshot and with this filer's wall clock. Expired credentials and
/// grants are thus denied even when the log time lags.
pub(crate) struct Reader {
    pub rows: Storage,
    pub client_reads: Arc<FairQueue>,
    clock: SharedClock,
}

/// The storage behind a [`Reader`].
pub(crate) enum Storage {
    /// This filer's embedded engine.
    Store(store::Reader),
    /// A shared database.
    Postgres(Arc<Postgres>),
}

/// The client for which a query runs.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'b> {
    pub token: TokenHash,
    /// Empty except for S3. An unsigned request is charged to the bucket's tenant.
    pub bucket: &'b str,
}

impl From<TokenHash> for Requester<'_> {
    fn from(token: TokenHash) -> Self {
        Self { token, bucket: "" }
    }
}

impl From<Caller> for Requester<'_> {
    fn from(caller: Caller) -> Self {
        caller.token.into()
    }
}

fn clocked<T>(clock_ms: u64, query: impl Fn(&dyn Rows) -> OpResult<T>) -> impl Fn(&dyn Rows) -> OpResult<T> {
    move |rows: &dyn Rows| query(&ClockedRows { rows, clock_ms })
}

/// A query that needs a thread or the database. All such queries have this one type, so that the code that runs them is
/// compiled once.
type ErasedQuery = Box<dyn Fn(&dyn Rows) -> OpResult<Erased> + Send>;

/// Boxed because it would enlarge the future of every request, which is copied when moved.
type PendingQuery<'r> = BoxFuture<'r, Result<Erased, Failure>>;

fn erase<T: Send + 'static>(query: impl Fn(&dyn Rows) -> OpResult<T> + Send + 'static) -> ErasedQuery {
    Box::new(move |rows| query(rows).map(Erased::new))
}

fn look_up<'r>(
    postgres: &'r Arc<Postgres>,
    predict: &'r (dyn Fn(&mut Prediction<'_>) + Sync),
    query: ErasedQuery,
) -> PendingQuery<'r> {
    Box::pin(postgres.lookup(predict, query))
}

impl Reader {
    pub fn new(rows: Storage, backend: &Backend, clock: SharedClock) -> Self {
        let client_reads = match &rows {
            Storage::Store(_) => {
                let threads = FairPool::strict(CLIENT_READS_MAX, clock.clone());
                Arc::new(backend.fair_queue("queries", threads, &clock))
            }
            Storage::Postgres(postgres) => postgres.client_reads.clone(),
        };
        Self { rows, client_reads, clock }
    }

    /// Returns the rows that this filer's clients are watching.
    pub fn watches(&self) -> &RowWatches {
        match &self.rows {
            Storage::Store(reader) => reader.watches(),
            Storage::Postgres(postgres) => postgres.watches(),
        }
    }

    /// On a shared database, polls the watched rows. An embedded engine notifies watchers as it writes.
    pub async fn poll_watched_rows(&self) {
        match &self.rows {
            // Called for its side effect of removing rows without watchers.
            Storage::Store(reader) => drop(reader.watches().keys()),
            Storage::Postgres(postgres) => postgres.poll_watched_rows().await,
        }
    }

    /// On a shared database, returns where the caller's bucket was last found, to predict a lookup's rows.
    pub async fn known_bucket(&self, token: TokenHash, name: &str) -> Option<Arc<BucketLocation>> {
        match &self.rows {
            Storage::Store(_) => None,
            Storage::Postgres(postgres) => Box::pin(postgres.known_bucket(token, name)).await,
        }
    }

    /// Blocks every query that is not served from memory.
    #[cfg(test)]
    pub async fn block_reads(&self) -> tokio::sync::OwnedSemaphorePermit {
        match &self.rows {
            Storage::Store(reader) => reader.block_reads().await,
            Storage::Postgres(postgres) => postgres.block_reads().await,
        }
    }

    /// Runs `query` for the filer itself or an administrator, ahead of the clients' queries. It may be rerun on
    /// another snapshot.
    ///
    /// # Errors
    /// Those of the query. Unreadable rows are logged and reported as `corrupt` or `internal`.
    pub async fn query<T, Q>(&self, effort: Effort, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let query = clocked(self.clock.wall_ms(), query);
        if effort != Effort::Large
            && let Some(result) = self.query_inline(effort, &query)
        {
            return result;
        }
        self.query_on_thread(effort, erase(query)).await.map(Erased::restore)
    }

    /// Like [`Reader::query`], for a client. On an embedded engine even a large query is first tried inline, so
    /// only queries that really need a thread are queued.
    ///
    /// # Errors
    /// As [`Reader::query`] and [`FairQueue::enter`].
    pub async fn query_for<T, Q>(
        &self,
        requester: Requester<'_>,
        effort: Effort,
        query: Q,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let query = clocked(self.clock.wall_ms(), query);
        if let Some(result) = self.query_inline(effort, &query) {
            return result;
        }
        self.query_queued_for(requester, effort, erase(query)).await.map(Erased::restore)
    }

    /// Like [`Reader::query_for`], with a known owner.
    pub async fn query_as<T, Q>(&self, owner: Owner, effort: Effort, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let query = clocked(self.clock.wall_ms(), query);
        if let Some(result) = self.query_inline(effort, &query) {
            return result;
        }
        self.query_queued(owner, effort, erase(query)).await.map(Erased::restore)
    }

    /// Like [`Reader::query_for`], for a small query. `predict` names the rows that it will probably read, so
    /// that a shared database can read them together with those of other lookups.
    pub async fn lookup<T, Q>(
        &self,
        requester: Requester<'_>,
        predict: impl Fn(&mut Prediction<'_>) + Sync,
        query: Q,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        match &self.rows {
            Storage::Store(_) => self.query_for(requester, Effort::Small, query).await,
            Storage::Postgres(postgres) => {
                let query = erase(clocked(self.clock.wall_ms(), query));
                look_up(postgres, &predict, query).await.map(Erased::restore)
            }
        }
    }

    /// Runs a `query` that reads only a token's and its tenant's rows. Gateways identify callers before they admit
    /// their requests, so it waits behind no backlog, not even that of the same token.
    pub async fn identify<T: Send + 'static>(
        &self,
        token: TokenHash,
        query: fn(&dyn Rows, &TokenHash) -> OpResult<T>,
    ) -> Result<T, Failure> {
        let query = clocked(self.clock.wall_ms(), move |rows: &dyn Rows| query(rows, &token));
        match &self.rows {
            Storage::Store(reader) => reader.query(Effort::Small, query).await,
            Storage::Postgres(postgres) => {
                look_up(postgres, &|rows| rows.whoami(token), erase(query)).await.map(Erased::restore)
            }
        }
    }

    /// Returns the party that is charged for a client's work. This checks no access.
    pub async fn owner(&self, Requester { token, bucket }: Requester<'_>) -> Result<Owner, Failure> {
        let tenant = match token {
            ANONYMOUS => self.bucket_tenant(bucket).await,
            _ => self.token_row(token).await?.map(|row| row.tenant),
        };
        Ok(owner_of(tenant, token))
    }

    /// Whether the token's administrative work goes first. The answer may be outdated, so it grants no access.
    pub async fn is_administrator(&self, token: TokenHash) -> Result<bool, Failure> {
        Ok(self.token_row(token).await?.is_some_and(|row| row.administrator))
    }

    async fn token_row(&self, token: TokenHash) -> Result<Option<TokenRow>, Failure> {
        match &self.rows {
            Storage::Store(reader) => {
                let query = move |rows: &dyn Rows| Ok(read::<TokenRow>(rows, &keys::token(&token))?);
                reader.query(Effort::Advisory, query).await
            }
            Storage::Postgres(postgres) => postgres.token_row(token).await,
        }
    }

    async fn bucket_tenant(&self, name: &str) -> Option<TenantId> {
        if matches!(self.rows, Storage::Postgres(_)) {
            return self.known_bucket(ANONYMOUS, name).await.map(|location| location.tenant);
        }
        let name = name.to_owned();
        let query = move |rows: &dyn Rows| Ok(locate(rows, &ANONYMOUS, &name)?.tenant);
        self.query_as(Owner::UNKNOWN, Effort::Small, query).await.ok()
    }

    fn query_inline<T>(
        &self,
        effort: Effort,
        query: &dyn Fn(&dyn Rows) -> OpResult<T>,
    ) -> Option<Result<T, Failure>> {
        match &self.rows {
            Storage::Store(reader) => reader.query_inline(effort, query),
            Storage::Postgres(_) => None,
        }
    }

    fn query_queued_for<'r>(
        &'r self,
        requester: Requester<'r>,
        effort: Effort,
        query: ErasedQuery,
    ) -> PendingQuery<'r> {
        Box::pin(async move { self.query_queued(self.owner(requester).await?, effort, query).await })
    }

    fn query_queued(&self, owner: Owner, effort: Effort, query: ErasedQuery) -> PendingQuery<'_> {
        Box::pin(async move {
            let query = self.client_reads.admit(owner, query).await?;
            self.query_on_thread(effort, Box::new(query)).await
        })
    }

    fn query_on_thread(&self, effort: Effort, query: ErasedQuery) -> PendingQuery<'_> {
        match &self.rows {
            Storage::Store(reader) => Box::pin(reader.query_on_thread(effort, query)),
            Storage::Postgres(postgres) => Box::pin(postgres.query(query)),
        }
    }
}
