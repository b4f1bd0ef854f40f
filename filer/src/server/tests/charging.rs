//! Tests of metering and charging over several simulated days.

use hay_common::charging::Charging;
use hay_common::clock::ManualClock;
use hay_common::ids::ContentHash;
use hay_common::model::Durability;
use hay_metadata::requests::ChargingStatus;
use hay_metadata::usage::Period;
use hay_namespace::charging::apportion::page;
use hay_namespace::command::metering::{ChargeBatch, Metering, Next};
use hay_namespace::command::{Op, Reply};
use hay_namespace::limits::LOG_TIME_JUMP_MAX;
use hay_namespace::model::START_MS;
use hay_namespace::rows::meter::charging_state;
use hay_namespace::rows::{Rows, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::UsageRow;

use super::*;
use crate::store::Effort;

const DAY_MS: u64 = 24 * 3_600_000;

async fn split_charges(filer: &Filer, sequence: u64) {
    let action = administration(Change::SetCharging { mode: Charging::Split });
    assert_eq!(commit(filer, vec![command(sequence, action)]).await[0].failure, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daily_usage_is_metered_and_expired() {
    let dir = tempfile::tempdir().unwrap();
    let clock = ManualClock::at(START_MS);
    let retention = Duration::from_millis(DAY_MS);
    let config =
        FilerConfig { usage_retention: retention, durability: Durability::Async, ..config(dir.path()) };
    let filer = start_with_clock(clock.clone(), config).await;
    open_session(&filer).await;
    commit(&filer, vec![command(1, Action::PutFile(put("a", with_copy(1, 100))))]).await;
    split_charges(&filer, 2).await;
    let mut metered = None;
    let step = LOG_TIME_JUMP_MAX.as_millis() as u64;
    for n in 0..4 * DAY_MS / step {
        clock.advance(LOG_TIME_JUMP_MAX);
        let ticked = filer.core.propose(Op::Tick).await.unwrap();
        assert!(matches!(ticked, Reply::Ticked { .. }));
        if n % 60 == 0 {
            filer.core.update_accounts(&mut metered, &hay_jobs::Progress::new("test")).await.unwrap();
        }
    }
    let state = call(&filer, ChargingStatus {}).await.unwrap();
    assert_eq!((state.mode, state.effective_mode), (Charging::Split, Charging::Split));

    let period = |from_ms| Period { tenant: None, from_ms, to_ms: START_MS + 4 * DAY_MS };
    let report = call(&filer, period(START_MS)).await.unwrap();
    assert_eq!(report.name.as_deref(), Some("default"));
    // Days that ended more than a day ago have expired.
    let first = START_MS - START_MS % DAY_MS;
    let days: Vec<u64> = report.days.iter().map(|(begin_ms, _)| (begin_ms - first) / DAY_MS).collect();
    assert!(matches!(days[..], [2, 3, 4] | [3, 4]), "{days:?}");
    let full_day = u128::from(DAY_MS) * 101;
    for (_, day) in &report.days[..days.len() - 1] {
        let used = [day.stored, day.charged];
        assert_eq!((used, day.bytes, day.files), ([full_day; 2], 101, 1));
    }
    assert_eq!(call(&filer, period(0)).await, Err(ErrorCode::InvalidArgument));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partly_saved_charging_run_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start_with_clock(ManualClock::at(START_MS), config(dir.path())).await;
    open_session(&filer).await;
    commit(&filer, vec![command(1, Action::PutFile(put("a", with_copy(1, 100))))]).await;
    split_charges(&filer, 2).await;
    // Simulate a filer that stopped after saving the results for only some tenants.
    let query = |rows: &dyn Rows| {
        let charges = page(rows, Charging::Split, &ContentHash([0; 32]), 9)?.charges;
        Ok((charging_state(rows)?.cursor, charges))
    };
    let (cursor, charges) = filer.core.reader.query(Effort::Small, query).await.unwrap();
    let [(tenant, 101)] = charges[..] else { panic!("{charges:?}") };
    let batch = ChargeBatch { mode: Charging::Split, cursor, charges, next: Next::Same };
    let reply = filer.core.propose(Op::Meter(Metering::Apportion(batch))).await.unwrap();
    assert_eq!(reply, Reply::Progress { done: 1, more: true });

    let mut metered = None;
    for _ in 0..2 {
        filer.core.update_accounts(&mut metered, &hay_jobs::Progress::new("test")).await.unwrap();
    }
    let charged_bytes = move |rows: &dyn Rows| {
        Ok(read::<UsageRow>(rows, &keys::usage(tenant))?.and_then(|row| row.meter?.chargeable_bytes))
    };
    assert_eq!(filer.core.reader.query(Effort::Small, charged_bytes).await.unwrap(), Some(101));
    filer.shutdown().await.unwrap();
}
