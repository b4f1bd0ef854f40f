//! Engine conformance tests for usage metering and charging.

use hay_common::charging::Charging;

use super::market::{Market, code, of, share_of, token};
use super::*;
use crate::charging::contents::content;
use crate::charging::reckon::page;
use crate::charging::report::{Period, UsageReport, report};
use crate::charging::shared::{SharedQuery, contents};
use crate::charging::{Metering, Next, Reckoned, behind, is_due, state};
use crate::limits::LOG_TIME_JUMP_MAX;
use crate::schema::charging::{ChargingRow, Day, ShareType, Side};
use crate::shares::CreateShare;

pub const DAY_MS: u64 = 24 * 3_600_000;

fn swept(reply: Reply) -> u64 {
    match reply {
        Reply::Swept { done, .. } => done,
        other => panic!("{other:?}"),
    }
}

fn how(market: &Market<'_>) -> ChargingRow {
    view(market.engine, |rows| state(rows).unwrap())
}

/// Sets the charging mode.
pub fn charge(market: &mut Market<'_>, mode: Charging) {
    market.administer(Change::SetCharging { mode }).unwrap();
}

/// Does the work of the metering job in the smallest steps: pages of `max` references, and one tenant per
/// command.
pub fn keep_accounts(market: &mut Market<'_>, max: usize) {
    loop {
        let ChargingRow { mode: by, mut at, .. } = how(market);
        if by == Charging::Full {
            break;
        }
        let from = at.map_or(ContentHash([0; 32]), |at| at.from);
        let found = view(market.engine, |rows| page(rows, by, &from, max).unwrap());
        let end = found.next.map_or(Next::End, Next::From);
        let mut parts = found.found.chunks(1).peekable();
        loop {
            let found = parts.next().unwrap_or_default().to_vec();
            let next = if parts.peek().is_some() { Next::Same } else { end };
            let step = Op::Meter(Metering::Reckon(Reckoned { by, at, found, next }));
            assert_eq!(swept(market.op(step.clone())), 1);
            if at.is_some() {
                assert_eq!(swept(market.op(step)), 0, "what is told twice counts once");
            }
            at = how(market).at;
            if next != Next::Same {
                break;
            }
        }
        if end == Next::End {
            break;
        }
    }
    let mut after = None;
    loop {
        let (tenants, next) = view(market.engine, |rows| behind(rows, after, 2).unwrap());
        swept(market.op(Op::Meter(Metering::Run { tenants })));
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(view(market.engine, |rows| behind(rows, None, 9).unwrap()).0, [], "all meters have run");
}

/// Advances log time by `ms`, limited to one step.
pub fn tick(market: &mut Market<'_>, ms: u64) {
    market.wall_ms += ms.min(LOG_TIME_JUMP_MAX.as_millis() as u64);
    assert!(matches!(market.op(Op::Tick), Reply::Ticked { behind_ms: 0, .. }));
}

/// Completes all pending cleanup without advancing log time.
pub fn clear(market: &mut Market<'_>) {
    while [Op::Drain, Op::ClearTenants].map(|op| swept(market.op(op))) != [0, 0] {}
    audit(market.engine);
}

/// Each tenant's chargeable bytes according to its meter. `None` means that it pays for its own files.
pub fn paid(market: &Market<'_>) -> BTreeMap<TenantId, Option<u64>> {
    let usage = rows_of::<UsageRow>(&dump(market.engine), Family::Usage);
    usage.into_iter().filter_map(|(key, row)| Some((tenant_in(&key), row.meter?.paid))).collect()
}

/// The usage report of tenant `n`, from the day of `from_ms` onwards.
pub fn told(market: &Market<'_>, n: u8, from_ms: u64) -> UsageReport {
    let period = Period { tenant: Some(of(n)), from_ms, to_ms: market.wall_ms };
    view(market.engine, |rows| code(report(rows, &TOKEN, period))).unwrap()
}

fn shared(
    market: &Market<'_>,
    n: u8,
    side: Side,
    hash: Option<u64>,
) -> Vec<(ContentHash, TenantId, ShareType)> {
    let (mut all, mut after) = (Vec::new(), Vec::new());
    loop {
        let hash = hash.map(|n| chunk(n).hash);
        let wanted = SharedQuery { side, hash, after: after.clone(), limit: 1 };
        let caller = Caller { token: token(n), tree: None };
        let (found, next) = view(market.engine, |rows| code(contents(rows, caller, &wanted))).unwrap();
        all.extend(found.iter().map(|found| (found.hash, found.other, found.row.by)));
        match next {
            Some(next) => after = next,
            None => return all,
        }
    }
}

/// Runs the charging conformance tests on an engine.
pub fn tenants_are_charged(engine: &mut dyn Engine) {
    let mut market = Market::open(engine, 3);
    let begun_ms = market.wall_ms;
    for n in 1..=3 {
        // Each tenant stores its own copy of the same content.
        market.wall_ms += 10;
        market.put(n, "same", with_copy(7, 100 + u128::from(n)));
    }
    market.put(3, "again", without_copy(7));
    market.put(3, "own", with_copy(8, 200));
    let pays = |market: &mut Market<'_>| {
        keep_accounts(market, 2);
        let paid = paid(market);
        [1, 2, 3].map(|n| paid[&of(n)])
    };
    assert_eq!(pays(&mut market), [None; 3], "nobody asks what others have");
    charge(&mut market, Charging::FirstOwner);
    assert_eq!(paid(&market)[&of(1)], None, "until it is reckoned all is as before");
    assert_eq!(pays(&mut market), [Some(107), Some(0), Some(108)]);

    // Only an administrator can see who has a content.
    let who = view(market.engine, |rows| code(content(rows, &TOKEN, &chunk(7).hash))).unwrap();
    let refs: Vec<_> = who.tenants.iter().map(|t| (t.name.clone().unwrap(), t.references, t.pays)).collect();
    assert_eq!(refs, [("t1".into(), 1, 107), ("t2".into(), 1, 0), ("t3".into(), 2, 0)]);
    assert_eq!((who.size, who.copies.len()), (107, 3));
    let refused = view(market.engine, |rows| code(content(rows, &token(1), &chunk(7).hash)));
    assert_eq!(refused, Err(ErrorCode::Forbidden));
    let nobodys = view(market.engine, |rows| code(content(rows, &TOKEN, &chunk(99).hash)));
    assert_eq!(nobodys, Err(ErrorCode::NotFound));

    // Merging copies does not change the charges.
    let merge = Merge { hash: chunk(7).hash, winner: copy(102).id, loser: copy(101).id, max: 9 };
    assert_eq!(swept(market.op(Op::Merge(merge))), 1);
    market.engine.restart(true);
    assert_eq!(pays(&mut market), [Some(107), Some(0), Some(108)]);
    market.act(1, delete("same", false)).unwrap();
    assert_eq!(pays(&mut market), [Some(0), Some(107), Some(108)], "the next one pays");
    market.wall_ms += 10;
    market.put(1, "same", with_copy(7, 300));
    assert_eq!(pays(&mut market), [Some(0), Some(107), Some(108)], "and who comes back is the last");
    charge(&mut market, Charging::Split);
    assert_eq!(pays(&mut market), [Some(35), Some(36), Some(36 + 108)]);

    // Metering is exact to the millisecond across midnight.
    tick(&mut market, 0);
    let day_ms = begun_ms - begun_ms % DAY_MS;
    while market.wall_ms < day_ms + DAY_MS + 60_000 {
        tick(&mut market, 60_000);
    }
    let now_ms = market.wall_ms;
    let days = told(&market, 3, begun_ms).days;
    let [(first, before), (second, after)] = days[..] else { panic!("{days:?}") };
    assert_eq!((first, second), (day_ms, day_ms + DAY_MS));
    let [until, since] = [day_ms + DAY_MS - begun_ms, now_ms - day_ms - DAY_MS].map(u128::from);
    assert_eq!((before.stored, before.charged), (322 * until, 144 * until));
    assert_eq!((after.stored, after.charged, after.bytes, after.files), (322 * since, 144 * since, 322, 3));
    assert_eq!(
        view(market.engine, |rows| behind(rows, None, 9).unwrap()).0.len(),
        4,
        "a day has ended for all"
    );
    keep_accounts(&mut market, 9);
    assert_eq!(told(&market, 3, begun_ms).days, days, "it says the same when the rows are written");
    let others = Period { tenant: Some(of(2)), from_ms: begun_ms, to_ms: now_ms };
    let refused = view(market.engine, |rows| code(report(rows, &token(1), others)));
    assert_eq!(refused, Err(ErrorCode::Forbidden));
    let own = Period { tenant: None, ..others };
    assert_eq!(view(market.engine, |rows| code(report(rows, &token(3), own))).unwrap().days, days);

    // An imported content is indexed for both tenants as long as the importer has it.
    let for_second = CreateShare { allowed: vec!["t2".to_owned()], ..share_of("own", 1) };
    market.share(3, for_second).unwrap();
    market.import(2, 1, "theirs").unwrap();
    assert_eq!(told(&market, 2, now_ms).days[0].1.shared_in, 108);
    assert_eq!(told(&market, 3, now_ms).days[0].1.shared_out, 108);
    let from = (chunk(8).hash, of(3), ShareType::Explicit);
    assert_eq!(shared(&market, 2, Side::From, None), [from]);
    assert_eq!(shared(&market, 2, Side::From, Some(7)), []);
    assert_eq!(shared(&market, 3, Side::To, Some(8)), [(chunk(8).hash, of(2), ShareType::Explicit)]);
    assert!(
        shared(&market, 1, Side::From, None).is_empty() && shared(&market, 3, Side::From, None).is_empty()
    );
    market.act(2, delete("theirs", false)).unwrap();
    assert!(shared(&market, 2, Side::From, None).is_empty() && shared(&market, 3, Side::To, None).is_empty());

    // A deleted tenant's usage records remain for the retention period.
    market.administer(Change::DeleteTenant { tenant: of(3) }).unwrap();
    clear(&mut market);
    let left = told(&market, 3, begun_ms);
    assert_eq!((left.name, left.days[0], left.days[1].1.bytes), (None, days[0], 0));
    keep_accounts(&mut market, 9);
    assert_eq!(paid(&market)[&of(2)], Some(54), "the others share what is left");
    let is_due = |market: &Market<'_>| view(market.engine, |rows| is_due(rows, DAY_MS).unwrap());
    assert!(!is_due(&market), "a day is kept until it is over for so long");
    while market.wall_ms < now_ms + DAY_MS {
        tick(&mut market, 60_000);
    }
    keep_accounts(&mut market, 9);
    assert!(is_due(&market));
    while swept(market.op(Op::Meter(Metering::Forget { kept_ms: 0, max: 1 }))) > 0 {}
    assert_eq!(told(&market, 2, begun_ms).days.len(), 1, "only today is left");
    let nothing = Period { tenant: Some(of(3)), from_ms: begun_ms, to_ms: now_ms };
    assert_eq!(view(market.engine, |rows| code(report(rows, &TOKEN, nothing))), Err(ErrorCode::NotFound));
    let kept = rows_of::<Day>(&dump(market.engine), Family::UsageDay);
    assert!(kept.is_empty(), "{kept:?}");
}
