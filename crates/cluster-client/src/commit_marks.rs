//! The masters' record of the filers' latest commits to PostgreSQL, which reveals a failover that lost some.

use hay_common::error::Failure;
use hay_rpc::DynMaster;
use hay_rpc::v1;
use tonic::Request;

use crate::grpc::into_reply;

/// An acknowledged commit that the filers' database must still have after a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitMark {
    /// Increases whenever an operator replaces the database's contents. Marks of earlier generations are void.
    pub generation: u64,
    /// The id of the filer process.
    pub filer: u64,
    /// Distinguishes the filer's concurrent transactions.
    pub slot: u32,
    /// Increases with every transaction of the filer process.
    pub number: u64,
    /// When the transaction began, in Unix milliseconds.
    pub at_ms: u64,
}

/// Calls the masters for a filer. Cheap to clone.
#[derive(Clone)]
pub struct CommitMarkClient(DynMaster);

impl CommitMarkClient {
    /// Creates a client, without connecting.
    pub fn new(masters: DynMaster) -> Self {
        Self(masters)
    }

    /// Stores `own` and returns the marks of all filers.
    pub async fn exchange(&self, own: Vec<CommitMark>) -> Result<Vec<CommitMark>, Failure> {
        let request = v1::CommitMarks { marks: own.into_iter().map(encode).collect() };
        let reply = into_reply(self.0.exchange_commit_marks(Request::new(request)).await)?;
        Ok(reply.marks.into_iter().map(decode).collect())
    }
}

fn encode(mark: CommitMark) -> v1::CommitMark {
    let CommitMark { generation, filer, slot, number, at_ms } = mark;
    v1::CommitMark { generation, filer, slot, number, at_ms }
}

fn decode(mark: v1::CommitMark) -> CommitMark {
    let v1::CommitMark { generation, filer, slot, number, at_ms } = mark;
    CommitMark { generation, filer, slot, number, at_ms }
}
