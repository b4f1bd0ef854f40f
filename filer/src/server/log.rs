//! Where a filer's commands are applied and where its rows are read: by a group of filers with a replicated log, or in a database that
//! filers share.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_consensus::{Group, GroupCounters, GroupMember, GroupStatus};
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Proposal, Reply, decode, encode};
use hay_namespace::rows::{At, Rows};
use tokio::sync::watch;

use crate::awaited::Awaited;
use crate::postgres::{Postgres, Standing};
use crate::store::{self, Effort};

/// On a shared database others take commands, too: whoever does the background's work looks for what they left this often.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// What gives commands their order.
pub(crate) enum Log {
    /// A replicated log, whose leader takes them.
    Group(Group),
    /// A database. Each of its filers takes them, and one does the background's work: it is said to lead.
    Postgres(Arc<Postgres>),
}

impl Log {
    /// Has a command applied, durably.
    pub async fn propose(&self, proposal: Proposal) -> Result<Reply, Failure> {
        match self {
            Self::Group(group) => {
                let reply = group.propose(encode(&proposal)).await?;
                let unread = |error| Failure::new(ErrorCode::Internal, format!("the log's reply: {error}"));
                decode(&reply).map_err(unread)
            }
            Self::Postgres(postgres) => Box::pin(postgres.propose(proposal)).await,
        }
    }

    /// After it, what is read holds all that was acknowledged before.
    pub async fn read_barrier(&self) -> Result<(), Failure> {
        match self {
            Self::Group(group) => Ok(group.read_barrier().await?),
            // Each look begins with what is committed.
            Self::Postgres(_) => Ok(()),
        }
    }

    /// Comes back when what was read before lasts as long as what is acknowledged: an answer that was given once may be given again.
    pub async fn settled(&self) -> Result<(), Failure> {
        match self {
            // A majority has all that is applied.
            Self::Group(_) => Ok(()),
            Self::Postgres(postgres) => postgres.settled().await,
        }
    }

    /// The term in which this filer leads; `None` while it does not.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        match self {
            Self::Group(group) => group.leading(),
            Self::Postgres(postgres) => postgres.leading(),
        }
    }

    /// Comes back when others may have left something for the background.
    pub async fn others_at_work(&self) {
        match self {
            Self::Group(_) => std::future::pending().await,
            Self::Postgres(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }

    /// The newest version of what commands do that all filers know, as they say now.
    pub async fn state_version_of_all(&self) -> Result<u8, Failure> {
        match self {
            Self::Group(group) => {
                let silent = |why: String| Failure::new(ErrorCode::Unavailable, why);
                group.state_version_of_all().await.map_err(silent)
            }
            Self::Postgres(postgres) => Ok(postgres.standing().state_version),
        }
    }

    /// Whether another filer has to be asked how the metadata is.
    pub fn is_told_elsewhere(&self) -> bool {
        match self {
            Self::Group(group) => {
                let status = group.status();
                !status.leading && status.is_led_by_another()
            }
            Self::Postgres(_) => false,
        }
    }

    /// Where the filer that leads is reached.
    pub fn leader_address(&self) -> Option<String> {
        match self {
            Self::Group(group) => group.leader_address(),
            Self::Postgres(postgres) => leading(&postgres.standing()).map(|filer| filer.address.clone()),
        }
    }

    /// Refuses where another filer does the background's work: some calls need the same filer each time.
    pub fn check_leads(&self) -> Result<(), Failure> {
        match self {
            Self::Postgres(postgres) if postgres.leading().borrow().is_none() => {
                Err(Failure::new(ErrorCode::NotLeader, "another filer does the background's work"))
            }
            // Its barrier says so.
            _ => Ok(()),
        }
    }

    /// What keeps this filer from its work, for people.
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Group(group) => group.status().problem(),
            Self::Postgres(postgres) => postgres.standing().problem,
        }
    }

    /// How the filers fare.
    pub fn status(&self) -> GroupStatus {
        match self {
            Self::Group(group) => group.status(),
            Self::Postgres(postgres) => shared(postgres),
        }
    }

    /// Comes back once nothing can be written or read any more until the next start. A database may always come back.
    pub async fn gone(&self) {
        match self {
            Self::Group(group) => group.gone().await,
            Self::Postgres(_) => std::future::pending().await,
        }
    }

    /// Finishes what is in flight.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        match self {
            Self::Group(group) => {
                let ended = group.shutdown().await;
                ended.map_err(|error| Failure::new(ErrorCode::Unavailable, error.to_string()))
            }
            Self::Postgres(_) => Ok(()),
        }
    }
}

fn leading(standing: &Standing) -> Option<&GroupMember> {
    standing.filers.iter().find(|filer| Some(filer.id) == standing.leader)
}

/// The filers of one database in the words of a group.
fn shared(postgres: &Postgres) -> GroupStatus {
    let (standing, term) = (postgres.standing(), *postgres.leading().borrow());
    let leader = leading(&standing);
    GroupStatus {
        member: postgres.member(),
        leading: term.is_some(),
        leader: standing.leader,
        leader_address: leader.map(|filer| filer.address.clone()).unwrap_or_default(),
        formation: None,
        forming: None,
        full: false,
        term: term.unwrap_or_default(),
        applied: None,
        last_log_index: None,
        snapshot: None,
        members: standing.filers,
        stopped: None,
        counters: GroupCounters::default(),
    }
}

/// Reads the metadata, each query in one snapshot and at a moment of this filer's clock: what has expired opens nothing, also where the log time
/// is behind.
pub(crate) struct Reader {
    pub rows: Source,
    pub clock: SharedClock,
}

/// Where a [`Reader`] reads.
pub(crate) enum Source {
    /// From this filer's own engine.
    Store(store::Reader),
    /// From a database.
    Postgres(Arc<Postgres>),
}

impl Reader {
    /// Rows that somebody waits for here.
    pub fn awaited(&self) -> &Awaited {
        match &self.rows {
            Source::Store(reader) => reader.awaited(),
            Source::Postgres(postgres) => postgres.awaited(),
        }
    }

    /// Where others write, too: looks how the rows are that somebody waits for. Elsewhere whoever writes tells.
    pub async fn look_for_news(&self) {
        match &self.rows {
            // Forgets those that nobody waits for any more.
            Source::Store(reader) => drop(reader.awaited().keys()),
            Source::Postgres(postgres) => postgres.look_for_news().await,
        }
    }

    /// Has every query that is not answered from memory wait.
    #[cfg(test)]
    pub async fn occupy(&self) -> tokio::sync::OwnedSemaphorePermit {
        match &self.rows {
            Source::Store(reader) => reader.occupy().await,
            Source::Postgres(postgres) => postgres.occupy().await,
        }
    }

    /// Runs `query` over one snapshot of the rows. It may run twice, over two.
    ///
    /// # Errors
    /// Those of the query; rows that can't be read are `corrupt` or `internal`, and logged.
    pub async fn query<T, Q>(&self, effort: Effort, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let clock_ms = self.clock.wall_ms();
        let query = move |rows: &dyn Rows| query(&At { rows, clock_ms });
        match &self.rows {
            Source::Store(reader) => reader.query(effort, query).await,
            Source::Postgres(postgres) => postgres.query(query).await,
        }
    }
}
