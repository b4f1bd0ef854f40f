//! Traffic, tiers, the charging modes of days, and the export. Test content `n` has 100 + `n` bytes.

use hay_common::charging::Charging::{Full, Split};
use hay_common::tiers::Tier;
use hay_metadata::usage::{
    DayDetails, ExportQuery, ExportedTenant, Period, TierEstimate, Traffic, TrafficReport,
};

use super::*;
use crate::command::metering::Metering;
use crate::features::charging::export::export;
use crate::features::charging::report::report;
use crate::features::charging::tiers::due_samples;
use crate::model::charging_suite::{DAY_MS, clear, run_metering, set_charging_mode, tick, usage_report};
use crate::model::multi_tenant::{MultiTenant, tenant_id, token, with_error_code};
use crate::model::namespace_suite::{NAMESPACE, create};
use crate::rows::meter::day_of;
use crate::schema::charging::{DailyUsage, usage_day};
use crate::schema::invoices::{RemovedTenantRow, removed_tenant};
use crate::schema::keys::Family;
use crate::schema::values::Row;

/// Reports one request of tenant 1.
fn send_report(driver: &mut MultiTenant<'_>, gateway: u64, sequence: u64) {
    let tenants = vec![(tenant_id(1), Traffic { requests: 1, sent_bytes: 10, received_bytes: 100 })];
    driver.op(Op::RecordTraffic(TrafficReport { gateway, sequence, made_ms: START_MS, tenants }));
}

fn pass_midnight(driver: &mut MultiTenant<'_>) {
    let midnight_ms = day_of(driver.wall_ms) + DAY_MS;
    while driver.wall_ms <= midnight_ms {
        tick(driver, 60_000);
    }
}

fn details(driver: &MultiTenant<'_>) -> Vec<DayDetails> {
    usage_report(driver, 1, START_MS).details.into_values().collect()
}

/// Returns the whole export up to `START_MS` plus two days, and its number of pages.
fn export_all(rows: &MemoryRows, from_ms: u64) -> (Vec<ExportedTenant>, usize) {
    let mut query = ExportQuery { from_ms, to_ms: START_MS + 2 * DAY_MS, after: None };
    let (mut tenants, mut pages) = (Vec::new(), 0);
    loop {
        let page = with_error_code(export(rows, &TOKEN, query)).unwrap();
        tenants.extend(page.tenants);
        pages += 1;
        if page.next.is_none() {
            return (tenants, pages);
        }
        query.after = page.next;
    }
}

#[test]
fn traffic_counts_once_and_never_changes_a_past_day() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    for (gateway, sequence) in [(7, 1), (7, 1), (7, 2), (7, 1), (8, 1)] {
        send_report(&mut driver, gateway, sequence);
    }
    pass_midnight(&mut driver);
    send_report(&mut driver, 7, 2);
    send_report(&mut driver, 7, 3);
    let traffic: Vec<_> = details(&driver).iter().map(|day| day.traffic).collect();
    let times = |requests| Traffic { requests, sent_bytes: 10 * requests, received_bytes: 100 * requests };
    assert_eq!(traffic, [times(3), times(1)]);
}

#[test]
fn each_day_states_the_modes_that_were_in_force() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put(1, "a", with_copy(7, 100));
    set_charging_mode(&mut driver, Split);
    // The mode comes into force only with its first round.
    pass_midnight(&mut driver);
    run_metering(&mut driver, 9);
    pass_midnight(&mut driver);
    let modes: Vec<_> = details(&driver).into_iter().map(|day| day.modes).collect();
    assert_eq!(modes, [vec![Some(Full)], vec![Some(Full), Some(Split)], vec![Some(Split)]]);
    let first_day = Period { tenant: Some(tenant_id(1)), from_ms: START_MS, to_ms: START_MS };
    assert_eq!(with_error_code(report(&rows, &TOKEN, first_day)).unwrap().charging, Full);
}

#[test]
fn tiers_are_estimated_once_a_day_and_shown_only_to_administrators() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "a", with_copy(7, 100));
    driver.put(1, "b", without_copy(7));
    let due = |driver: &MultiTenant<'_>| view(driver.engine, |rows| due_samples(rows, None, 9).unwrap()).0;
    let estimates: Vec<_> =
        due(&driver).iter().map(|sample| (sample.tenant, sample.estimate(|_| Some(Tier::Cold)))).collect();
    let expected = TierEstimate { cold_bytes: 214, ..TierEstimate::default() };
    assert_eq!(estimates, [(tenant_id(1), expected)]);
    driver.op(Op::Meter(Metering::EstimateTiers { estimates }));
    assert_eq!((due(&driver).len(), details(&driver)[0].tiers), (0, Some(expected)));
    pass_midnight(&mut driver);
    assert_eq!(due(&driver).len(), 1);
    let own = Period { tenant: None, from_ms: START_MS, to_ms: START_MS };
    let own_details = with_error_code(report(&rows, &token(1), own)).unwrap().details;
    assert_eq!(own_details[&day_of(START_MS)].tiers, None);
}

#[test]
fn export_pages_through_tenants_namespaces_and_deleted_tenants() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 8);
    driver.act_as(TOKEN, create("lab", tenant_id(NAMESPACE), &[], 1)).unwrap();
    run_metering(&mut driver, 9);
    for tenant in [2, 3] {
        driver.administer(Change::DeleteTenant { tenant: tenant_id(tenant) }).unwrap();
    }
    clear(&mut driver);
    pass_midnight(&mut driver);
    run_metering(&mut driver, 9);
    // A tenant that an older release removed.
    rows.insert(usage_day(day_of(START_MS), tenant_id(9)), DailyUsage::default().encode());

    // So long a period leaves four tenants for each page.
    let (tenants, pages) = export_all(&rows, START_MS - 1_000 * DAY_MS);
    assert_eq!((tenants.len(), pages), (11, 3));
    assert!(tenants.is_sorted_by(|a, b| a.report.tenant < b.report.tenant));
    let deleted = tenants.iter().filter(|tenant| tenant.is_deleted);
    let names: Vec<_> = deleted.map(|tenant| tenant.report.name.as_deref()).collect();
    assert_eq!(names, [Some("t2"), Some("t3"), None]);
    assert!(tenants.iter().any(|tenant| tenant.report.name.as_deref() == Some("shared/lab")));
    assert_eq!(export_all(&rows, START_MS + DAY_MS).0.len(), 8, "the deleted tenants have no later days");
    let query = ExportQuery { from_ms: START_MS, to_ms: START_MS, after: None };
    assert_eq!(with_error_code(export(&rows, &token(1), query)), Err(ErrorCode::Forbidden));
}

#[test]
fn traffic_and_names_expire_with_the_usage_records() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    send_report(&mut driver, 7, 1);
    pass_midnight(&mut driver);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    clear(&mut driver);
    let expire = |driver: &mut MultiTenant<'_>| {
        driver.op(Op::Meter(Metering::Expire { kept_ms: 0, max: 100 }));
        dump(driver.engine)
    };
    let kept = expire(&mut driver);
    assert_eq!(RemovedTenantRow::decode(&kept[&removed_tenant(tenant_id(1))]).unwrap().name, "t1");
    pass_midnight(&mut driver);
    let families =
        [Family::DayCounts, Family::TrafficSequence, Family::RemovedTenant].map(|family| family as u8);
    assert_eq!(expire(&mut driver).into_keys().find(|key| families.contains(&key[0])), None);
}
