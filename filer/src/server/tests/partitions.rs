//! Tests of the background jobs of two filers in the distributed mode.

use hay_common::jobs::BackgroundJobState;
use hay_namespace::command::Op;
use hay_namespace::rows::{Order, Rows, first};
use hay_namespace::schema::jobs::{CursorRow, Partition};
use hay_namespace::schema::keys::{self, Family};

use super::jobs::leadership::Assignment;
use super::*;
use crate::TokenHash;

async fn until(what: &str, is_done: impl AsyncFn() -> bool) {
    group::eventually(what, async || is_done().await.then_some(())).await;
}

fn held(filer: &Filer) -> Vec<Partition> {
    let held = Assignment::watch(&filer.core).held();
    Partition::all().filter(|partition| held.contains(*partition)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filers_divide_the_jobs_and_take_over_from_each_other() {
    let (dir, url) = (tempfile::tempdir().unwrap(), hay_real_postgres::Postgres::shared().database());
    let start = async |seed: u64| {
        let config =
            FilerConfig { changes_retention: Duration::ZERO, ..config(&dir.path().join(seed.to_string())) };
        let deps = FilerDeps {
            disk: RealDisk::shared(),
            clock: SystemClock::shared(),
            random: SeededRandom::shared(seed),
        };
        let filer = Filer::on_postgres(config, deps, Address::parse(&url, None).unwrap().distributed(true))
            .await
            .unwrap();
        until("the filer gets partitions", async || !held(&filer).is_empty()).await;
        filer
    };
    let (leader, other) = (start(1).await, start(2).await);
    until("each holds half", async || [held(&leader).len(), held(&other).len()] == [8, 8]).await;
    let save = async |partition| {
        other
            .core
            .propose(Op::SaveCursor { family: 0, partition, cursor: CursorRow::default() })
            .await
            .map_err(|failure| failure.code)
    };
    save(held(&other)[0]).await.unwrap();
    assert_eq!(save(held(&leader)[0]).await, Err(ErrorCode::NotLeader));
    assert_eq!(other.core.propose(Op::Tick).await.unwrap_err().code, ErrorCode::NotLeader);
    let handed_over = Op::SaveCursor { family: 0, partition: held(&other)[0], cursor: CursorRow::default() };
    assert_eq!(leader.core.propose(handed_over).await.unwrap_err().code, ErrorCode::NotLeader);

    open_session(&leader).await;
    for tenant in 1..=24 {
        leader.bootstrap(&format!("t{tenant}"), TokenHash([tenant; 32])).await.unwrap();
        let caller = Some(v1::Caller { token_hash: vec![tenant; 32].into(), ..Default::default() });
        let op = Action::PutFile(put("f", NewContent::Empty));
        let outcomes = commit(&leader, vec![v1::Command { caller, ..command(tenant.into(), op) }]).await;
        assert_eq!(outcomes[0].failure, None);
    }
    leader.core.propose(Op::Tick).await.unwrap();
    let is_expired = |rows: &dyn Rows| Ok(first(rows, &keys::all(Family::Change), Order::Forward)?.is_none());
    until("all feeds expire", async || {
        other.core.reader.query(store::Effort::Small, is_expired).await.unwrap()
    })
    .await;
    let is_standby = |job: &hay_common::jobs::BackgroundJob| job.state == BackgroundJobState::Standby;
    for filer in [&leader, &other] {
        assert!(filer.own_job_report().jobs.iter().any(is_standby));
        until("the status covers all filers", async || !filer.job_report().jobs.iter().any(is_standby)).await;
    }

    other.shutdown().await.unwrap();
    until("the partitions return", async || held(&leader).len() == Partition::COUNT).await;
    // Like a paused filer, the stopped one still believes that it holds its partitions.
    assert_eq!(save(held(&other)[0]).await, Err(ErrorCode::NotLeader));
    leader.shutdown().await.unwrap();
}
