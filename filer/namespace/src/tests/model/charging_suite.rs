//! Engine conformance tests for usage metering and charging.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. `without_copy(7)` names it by hash only.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `TOKEN` is the administrator's token. `view` runs a query on the stored rows.
//!
//! A tenant's *meter* accumulates its usage over time; it is *stale* until it has been run for the latest day
//! and round.

use hay_common::charging::Charging;

use super::multi_tenant::{MultiTenant, share_of, tenant_id, token, with_error_code};
use super::*;
use crate::command::metering::{ChargeBatch, Metering, Next};
use crate::features::charging::apportion::page;
use crate::features::charging::contents::content;
use crate::features::charging::report::{Period, UsageReport, report};
use crate::features::charging::shared::{SharedQuery, contents};
use crate::features::charging::{is_due, stale_meters};
use crate::features::shares::CreateShare;
use crate::limits::LOG_TIME_JUMP_MAX;
use crate::rows::meter;
use crate::schema::charging::{ChargingRow, DailyUsage, ShareType, Side};

pub const DAY_MS: u64 = 24 * 3_600_000;

/// The number of items that a background step processed.
fn progress_count(reply: Reply) -> u64 {
    match reply {
        Reply::Progress { done, .. } => done,
        other => panic!("{other:?}"),
    }
}

fn charging_state(driver: &MultiTenant<'_>) -> ChargingRow {
    view(driver.engine, |rows| meter::charging_state(rows).unwrap())
}

/// Sets the charging mode.
pub fn set_charging_mode(driver: &mut MultiTenant<'_>, mode: Charging) {
    driver.administer(Change::SetCharging { mode }).unwrap();
}

/// Does the work of the metering job in the smallest steps: pages of `page_size` references, and one tenant
/// per command.
pub fn run_metering(driver: &mut MultiTenant<'_>, page_size: usize) {
    loop {
        let ChargingRow { mode, mut cursor, .. } = charging_state(driver);
        if mode == Charging::Full {
            break;
        }
        let from = cursor.map_or(ContentHash([0; 32]), |cursor| cursor.from);
        let apportioned = view(driver.engine, |rows| page(rows, mode, &from, page_size).unwrap());
        let after_page = apportioned.next.map_or(Next::End, Next::From);
        let mut batches = apportioned.charges.chunks(1).peekable();
        loop {
            let charges = batches.next().unwrap_or_default().to_vec();
            // `Next::Same` keeps the cursor on this page, because more of its charges follow.
            let next = if batches.peek().is_some() { Next::Same } else { after_page };
            let step = Op::Meter(Metering::Apportion(ChargeBatch { mode, cursor, charges, next }));
            assert_eq!(progress_count(driver.op(step.clone())), 1);
            if cursor.is_some() {
                assert_eq!(progress_count(driver.op(step)), 0, "a repeated command counts once");
            }
            cursor = charging_state(driver).cursor;
            if next != Next::Same {
                break;
            }
        }
        if after_page == Next::End {
            break;
        }
    }
    let mut last_tenant = None;
    loop {
        let (tenants, next) = view(driver.engine, |rows| stale_meters(rows, last_tenant, 2).unwrap());
        progress_count(driver.op(Op::Meter(Metering::Run { tenants })));
        last_tenant = next;
        if last_tenant.is_none() {
            break;
        }
    }
    assert_eq!(view(driver.engine, |rows| stale_meters(rows, None, 9).unwrap()).0, [], "all meters have run");
}

/// Advances log time by `ms`, limited to one step.
pub fn tick(driver: &mut MultiTenant<'_>, ms: u64) {
    driver.wall_ms += ms.min(LOG_TIME_JUMP_MAX.as_millis() as u64);
    assert!(matches!(driver.op(Op::Tick), Reply::Ticked { behind_ms: 0, .. }));
}

/// Completes all pending cleanup without advancing log time.
pub fn clear(driver: &mut MultiTenant<'_>) {
    while [Op::Drain, Op::ClearTenants].map(|op| progress_count(driver.op(op))) != [0, 0] {}
    check_invariants(driver.engine);
}

/// Each tenant's chargeable bytes according to its meter. `None` means that it pays for its own files.
pub fn chargeable_by_tenant(driver: &MultiTenant<'_>) -> BTreeMap<TenantId, Option<u64>> {
    let usage = rows_of::<UsageRow>(&dump(driver.engine), Family::Usage);
    usage
        .into_iter()
        .filter_map(|(key, row)| Some((tenant_in_key(&key), row.meter?.chargeable_bytes)))
        .collect()
}

/// The usage report of `tenant`, from the day of `from_ms` onwards.
pub fn usage_report(driver: &MultiTenant<'_>, tenant: u8, from_ms: u64) -> UsageReport {
    let period = Period { tenant: Some(tenant_id(tenant)), from_ms, to_ms: driver.wall_ms };
    view(driver.engine, |rows| with_error_code(report(rows, &TOKEN, period))).unwrap()
}

/// Lists the contents that `tenant` imported from others (`Side::From`) or that others imported from it
/// (`Side::To`), each with the other tenant. `only_content` limits the list to one content.
fn list_shared_contents(
    driver: &MultiTenant<'_>,
    tenant: u8,
    side: Side,
    only_content: Option<u64>,
) -> Vec<(ContentHash, TenantId, ShareType)> {
    let (mut listed, mut after) = (Vec::new(), Vec::new());
    loop {
        let hash = only_content.map(|content| chunk(content).hash);
        let request = SharedQuery { side, hash, after: after.clone(), limit: 1 };
        let caller = Caller::new(token(tenant), None);
        let (page_items, next) =
            view(driver.engine, |rows| with_error_code(contents(rows, caller, &request))).unwrap();
        listed.extend(page_items.iter().map(|shared| (shared.hash, shared.other, shared.row.share_type)));
        match next {
            Some(next) => after = next,
            None => return listed,
        }
    }
}

/// Runs the charging conformance tests on an engine.
pub fn check_charging(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 3);
    let started_ms = driver.wall_ms;
    for tenant in 1..=3 {
        // Each tenant stores its own copy of the same content.
        driver.wall_ms += 10;
        driver.put(tenant, "same", with_copy(7, 100 + u128::from(tenant)));
    }
    driver.put(3, "again", without_copy(7));
    driver.put(3, "own", with_copy(8, 200));
    let charged_bytes = |driver: &mut MultiTenant<'_>| {
        run_metering(driver, 2);
        let chargeable_by_tenant = chargeable_by_tenant(driver);
        [1, 2, 3].map(|tenant| chargeable_by_tenant[&tenant_id(tenant)])
    };
    assert_eq!(charged_bytes(&mut driver), [None; 3], "in mode `full`, each tenant pays for its own files");
    set_charging_mode(&mut driver, Charging::FirstOwner);
    assert_eq!(
        chargeable_by_tenant(&driver)[&tenant_id(1)],
        None,
        "charges are unchanged until a round completes"
    );
    assert_eq!(charged_bytes(&mut driver), [Some(107), Some(0), Some(108)]);

    // Only an administrator can see who has a content.
    let content_report =
        view(driver.engine, |rows| with_error_code(content(rows, &TOKEN, &chunk(7).hash))).unwrap();
    let holders: Vec<_> = content_report
        .tenants
        .iter()
        .map(|holder| (holder.name.clone().unwrap(), holder.references, holder.charged_bytes))
        .collect();
    assert_eq!(holders, [("t1".into(), 1, 107), ("t2".into(), 1, 0), ("t3".into(), 2, 0)]);
    assert_eq!((content_report.size, content_report.copies.len()), (107, 3));
    let refused = view(driver.engine, |rows| with_error_code(content(rows, &token(1), &chunk(7).hash)));
    assert_eq!(refused, Err(ErrorCode::Forbidden));
    let unknown = view(driver.engine, |rows| with_error_code(content(rows, &TOKEN, &chunk(99).hash)));
    assert_eq!(unknown, Err(ErrorCode::NotFound));

    // Merging copies does not change the charges.
    let merge = Merge { hash: chunk(7).hash, winner: copy(102).id, loser: copy(101).id, max: 9 };
    assert_eq!(progress_count(driver.op(Op::Merge(merge))), 1);
    driver.engine.restart(AFTER_CRASH);
    assert_eq!(charged_bytes(&mut driver), [Some(107), Some(0), Some(108)]);
    driver.act(1, delete("same", NOT_RECURSIVE)).unwrap();
    assert_eq!(charged_bytes(&mut driver), [Some(0), Some(107), Some(108)], "the next holder pays");
    driver.wall_ms += 10;
    driver.put(1, "same", with_copy(7, 300));
    assert_eq!(charged_bytes(&mut driver), [Some(0), Some(107), Some(108)], "a returning holder sorts last");
    set_charging_mode(&mut driver, Charging::Split);
    // The three holders split the 107 bytes of content 7. Tenant 3 alone holds content 8.
    assert_eq!(charged_bytes(&mut driver), [Some(35), Some(36), Some(36 + 108)]);

    // Metering is exact to the millisecond across midnight.
    tick(&mut driver, 0);
    let midnight_ms = started_ms - started_ms % DAY_MS;
    while driver.wall_ms < midnight_ms + DAY_MS + 60_000 {
        tick(&mut driver, 60_000);
    }
    let now_ms = driver.wall_ms;
    let days = usage_report(&driver, 3, started_ms).days;
    let [(first_start_ms, first_usage), (second_start_ms, second_usage)] = days[..] else {
        panic!("{days:?}")
    };
    assert_eq!((first_start_ms, second_start_ms), (midnight_ms, midnight_ms + DAY_MS));
    let [first_duration_ms, second_duration_ms] =
        [midnight_ms + DAY_MS - started_ms, now_ms - midnight_ms - DAY_MS].map(u128::from);
    // Tenant 3 stores 107 + 107 + 108 = 322 bytes and is charged for 36 + 108 = 144. The daily totals are in
    // byte-milliseconds.
    assert_eq!((first_usage.stored, first_usage.charged), (322 * first_duration_ms, 144 * first_duration_ms));
    assert_eq!(
        (second_usage.stored, second_usage.charged, second_usage.bytes, second_usage.files),
        (322 * second_duration_ms, 144 * second_duration_ms, 322, 3)
    );
    assert_eq!(
        view(driver.engine, |rows| stale_meters(rows, None, 9).unwrap()).0.len(),
        4,
        "the meters of the three tenants and the administrator's tenant should be stale after midnight"
    );
    run_metering(&mut driver, 9);
    assert_eq!(
        usage_report(&driver, 3, started_ms).days,
        days,
        "the report is unchanged once the rows are written"
    );
    let other_tenant_period = Period { tenant: Some(tenant_id(2)), from_ms: started_ms, to_ms: now_ms };
    let refused = view(driver.engine, |rows| with_error_code(report(rows, &token(1), other_tenant_period)));
    assert_eq!(refused, Err(ErrorCode::Forbidden));
    let own_period = Period { tenant: None, ..other_tenant_period };
    assert_eq!(
        view(driver.engine, |rows| with_error_code(report(rows, &token(3), own_period))).unwrap().days,
        days
    );

    // An imported content is indexed for both tenants as long as the importer has it.
    let share_with_t2 = CreateShare { allowed: vec!["t2".to_owned()], ..share_of("own", 1) };
    driver.share(3, share_with_t2).unwrap();
    driver.import(2, 1, "theirs").unwrap();
    assert_eq!(usage_report(&driver, 2, now_ms).days[0].1.shared_in, 108);
    assert_eq!(usage_report(&driver, 3, now_ms).days[0].1.shared_out, 108);
    // `Side::From` lists what the tenant imported, and `Side::To` what others imported from it.
    let imported_from_t3 = (chunk(8).hash, tenant_id(3), ShareType::Explicit);
    assert_eq!(list_shared_contents(&driver, 2, Side::From, None), [imported_from_t3]);
    assert_eq!(list_shared_contents(&driver, 2, Side::From, Some(7)), []);
    assert_eq!(
        list_shared_contents(&driver, 3, Side::To, Some(8)),
        [(chunk(8).hash, tenant_id(2), ShareType::Explicit)]
    );
    assert!(
        list_shared_contents(&driver, 1, Side::From, None).is_empty()
            && list_shared_contents(&driver, 3, Side::From, None).is_empty()
    );
    driver.act(2, delete("theirs", NOT_RECURSIVE)).unwrap();
    assert!(
        list_shared_contents(&driver, 2, Side::From, None).is_empty()
            && list_shared_contents(&driver, 3, Side::To, None).is_empty()
    );

    // A deleted tenant's usage records remain for the retention period.
    driver.administer(Change::DeleteTenant { tenant: tenant_id(3) }).unwrap();
    clear(&mut driver);
    let deleted_report = usage_report(&driver, 3, started_ms);
    assert_eq!(
        (deleted_report.name, deleted_report.days[0], deleted_report.days[1].1.bytes),
        (None, days[0], 0)
    );
    run_metering(&mut driver, 9);
    assert_eq!(
        chargeable_by_tenant(&driver)[&tenant_id(2)],
        Some(54),
        "the remaining holders split the charge"
    );
    let is_due = |driver: &MultiTenant<'_>| view(driver.engine, |rows| is_due(rows, DAY_MS).unwrap());
    assert!(!is_due(&driver), "a day is retained for the retention period after it ends");
    while driver.wall_ms < now_ms + DAY_MS {
        tick(&mut driver, 60_000);
    }
    run_metering(&mut driver, 9);
    assert!(is_due(&driver));
    while progress_count(driver.op(Op::Meter(Metering::Expire { kept_ms: 0, max: 1 }))) > 0 {}
    assert_eq!(usage_report(&driver, 2, started_ms).days.len(), 1, "only today is left");
    let deleted_period = Period { tenant: Some(tenant_id(3)), from_ms: started_ms, to_ms: now_ms };
    assert_eq!(
        view(driver.engine, |rows| with_error_code(report(rows, &TOKEN, deleted_period))),
        Err(ErrorCode::NotFound)
    );
    let remaining_days = rows_of::<DailyUsage>(&dump(driver.engine), Family::UsageDay);
    assert!(remaining_days.is_empty(), "{remaining_days:?}");
}
