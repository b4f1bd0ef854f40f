//! Random histories of tenants with overlapping contents. Charges are checked against a model that reads only
//! their files and apportions each content byte by byte.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. `share_of(path, share_number)` describes a share, and `driver.import(tenant,
//! share_number, target)` imports it. The last argument of the namespace helpers, such as `create` and
//! `join`, only seeds unique ids; that of `file` is a content number. The flag of `delete` means recursive.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::charging::Charging;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::features::charging::shared::{SharedQuery, contents};
use crate::model::charging_suite::{
    DAY_MS, chargeable_by_tenant, check_charging, clear, run_metering, set_charging_mode, tick, usage_report,
};
use crate::model::multi_tenant::{MultiTenant, code as with_error_code, share_of, tenant_id, token};
use crate::model::namespace_suite::{NAMESPACE, create, file, join};
use crate::schema::charging::{ShareType, Side};
use crate::schema::keys::Family;

const TENANTS: u8 = 4;
const CONTENTS: u64 = 6;

#[test]
fn charging_conformance() {
    check_charging(&mut MemoryRows::new());
}

/// The contents that each tenant's files reference, and each tenant's total bytes.
fn file_usage(all_rows: &MemoryRows) -> (BTreeSet<(ContentHash, TenantId)>, BTreeMap<TenantId, u64>) {
    let tenant = |key: &[u8]| TenantId::from_slice(&key[1..17]).unwrap();
    let (mut references, mut bytes) = (BTreeSet::new(), BTreeMap::new());
    for (key, entry) in rows_of::<EntryRow>(all_rows, Family::Entry) {
        *bytes.entry(tenant(&key)).or_default() += entry.content.size();
        if let Content::Chunk(chunk) = entry.content {
            references.insert((chunk.hash, tenant(&key)));
        }
    }
    for (key, row) in rows_of::<RefsRow>(all_rows, Family::Refs) {
        references.extend(row.chunks.iter().map(|chunk| (chunk.hash, tenant(&key))));
    }
    (references, bytes)
}

#[derive(Default)]
struct ChargeModel {
    /// When each tenant acquired each content.
    since: BTreeMap<(ContentHash, TenantId), u64>,
    bytes: BTreeMap<TenantId, u64>,
    /// Each tenant's chargeable bytes, in modes other than `full`.
    chargeable: BTreeMap<TenantId, u64>,
    /// Stored and charged byte-milliseconds, by tenant and day.
    used: BTreeMap<(TenantId, u64), (u128, u128)>,
    log_ms: u64,
}

impl ChargeModel {
    /// Updates the model from the rows after a command.
    fn inspect(&mut self, driver: &MultiTenant<'_>) {
        let (references, bytes) = file_usage(&dump(driver.engine));
        self.since.retain(|holding, _| references.contains(holding));
        for reference in references {
            self.since.entry(reference).or_insert(driver.wall_ms);
        }
        self.bytes = bytes;
    }

    fn apportion_charge(&self, mode: Charging) -> BTreeMap<TenantId, u64> {
        let mut chargeable_by_tenant = BTreeMap::new();
        let hashes: BTreeSet<_> = self.since.keys().map(|(hash, _)| *hash).collect();
        for hash in hashes {
            let holders = self.since.iter().filter(|((held_hash, _), _)| *held_hash == hash);
            let mut holders_by_age: Vec<_> = holders.map(|((_, tenant), since)| (*since, *tenant)).collect();
            holders_by_age.sort_unstable();
            let size = (0..CONTENTS).map(chunk).find(|chunk| chunk.hash == hash).unwrap().size;
            for byte in 0..size as usize {
                // `Split` deals the bytes out in turn. Otherwise the earliest holder pays for all of them.
                let payer = if mode == Charging::Split { byte % holders_by_age.len() } else { 0 };
                *chargeable_by_tenant.entry(holders_by_age[payer].1).or_default() += 1;
            }
        }
        chargeable_by_tenant
    }

    /// Advances time without changing any files.
    fn advance_time(&mut self, now_ms: u64) {
        for (tenant, bytes) in &self.bytes {
            let chargeable_bytes = self.chargeable.get(tenant).unwrap_or(bytes);
            let mut from = self.log_ms;
            while from < now_ms {
                let day = from - from % DAY_MS;
                let until = now_ms.min(day + DAY_MS);
                let (stored, charged) = self.used.entry((*tenant, day)).or_default();
                *stored += u128::from(*bytes) * u128::from(until - from);
                *charged += u128::from(*chargeable_bytes) * u128::from(until - from);
                from = until;
            }
        }
        self.log_ms = now_ms;
    }
}

fn random_actions(
    driver: &mut MultiTenant<'_>,
    random: &mut StdRng,
    share_count: &mut u8,
    last_id: &mut u128,
) {
    let (tenant_number, content) = (random.random_range(1..=TENANTS), random.random_range(0..CONTENTS));
    let path = format!("f{}", random.random_range(0..4));
    *last_id += 1;
    let entry_id = EntryId::from_random(*last_id << 64);
    // A refused command changes nothing.
    match random.random_range(0..16) {
        0..6 => {
            let content = if random.random() { with_copy(content, *last_id) } else { without_copy(content) };
            let _ = driver.act(tenant_number, Action::PutFile(PutFile { entry_id, ..put(&path, content) }));
        }
        6..9 => drop(driver.act(tenant_number, delete(&path, false))),
        9 if *share_count < 200 => {
            *share_count += 1;
            let _ = driver.share(tenant_number, share_of(&path, *share_count));
        }
        10 | 11 if *share_count > 0 => {
            let _ = driver.import(
                tenant_number,
                random.random_range(1..=*share_count),
                &format!("in{}", random.random_range(0..4)),
            );
        }
        12 if *share_count > 0 => drop(driver.revoke(tenant_number, random.random_range(1..=*share_count))),
        13 | 14 => {
            let hash = chunk(content).hash;
            let copies: Vec<CopyId> = dump(driver.engine)
                .range(keys::copies(&hash))
                .map(|(key, _)| keys::copy_in(key).unwrap().1)
                .collect();
            if let [first, .., last] = copies[..] {
                let (winner, loser) = if random.random() { (first, last) } else { (last, first) };
                driver.op(Op::Merge(Merge { hash, winner, loser, max: random.random_range(1..3) }));
            }
        }
        15 if random.random_range(0..8) == 0 => {
            let _ = driver.administer(Change::DeleteTenant { tenant: tenant_id(tenant_number) });
        }
        _ => {}
    }
}

fn run_history(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, TENANTS);
    let started_ms = driver.wall_ms;
    let mut model = ChargeModel { log_ms: started_ms, ..ChargeModel::default() };
    let (mut share_count, mut last_id, mut mode) = (0, 1_000, Charging::Full);
    run_metering(&mut driver, 9);
    for _ in 0..90 {
        random_actions(&mut driver, &mut random, &mut share_count, &mut last_id);
        if random.random() {
            clear(&mut driver);
        }
        model.inspect(&driver);
        if random.random_range(0..4) == 0 {
            for _ in 0..random.random_range(1..40) {
                tick(&mut driver, random.random_range(1..=60_000));
                model.advance_time(driver.wall_ms);
            }
        }
        if random.random_range(0..6) > 0 {
            // Several commands often share a timestamp.
            continue;
        }
        if random.random() {
            mode = Charging::ALL[random.random_range(0..3)];
            set_charging_mode(&mut driver, mode);
        }
        run_metering(&mut driver, random.random_range(1..12));
        let metered_bytes = chargeable_by_tenant(&driver);
        if mode == Charging::Full {
            assert!(
                metered_bytes.values().all(Option::is_none),
                "seed {seed}: each tenant pays for its own files"
            );
            model.chargeable.clear();
            continue;
        }
        let expected = model.apportion_charge(mode);
        let metered_bytes: BTreeMap<_, _> =
            metered_bytes.into_iter().map(|(tenant, bytes)| (tenant, bytes.unwrap())).collect();
        let distinct: BTreeSet<_> = model.since.keys().map(|(hash, _)| *hash).collect();
        let distinct = (0..CONTENTS).map(chunk).filter(|chunk| distinct.contains(&chunk.hash));
        assert_eq!(
            metered_bytes.values().sum::<u64>(),
            distinct.map(|chunk| u64::from(chunk.size)).sum::<u64>(),
            "seed {seed}: together they pay for each content once"
        );
        let paying: BTreeMap<_, _> = metered_bytes
            .iter()
            .filter(|(_, bytes)| **bytes > 0)
            .map(|(tenant, bytes)| (*tenant, *bytes))
            .collect();
        assert_eq!(paying, expected, "seed {seed}, {mode}");
        model.chargeable = metered_bytes;
    }
    for tenant_number in 1..=TENANTS {
        for (day_ms, day) in usage_report(&driver, tenant_number, started_ms).days {
            let expected = model.used.remove(&(tenant_id(tenant_number), day_ms)).unwrap_or_default();
            assert_eq!((day.stored, day.charged), expected, "seed {seed}, tenant {tenant_number}");
        }
    }
    model.used.retain(|(tenant, _), totals| *tenant != super::tenant() && *totals != (0, 0));
    assert!(model.used.is_empty(), "seed {seed}: usage missing from the reports: {:?}", model.used);
}

#[test]
fn new_tenant_is_charged_from_next_round() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.put(1, "a", with_copy(1, 100));
    set_charging_mode(&mut driver, Charging::Split);
    run_metering(&mut driver, 9);
    // For an existing and a new tenant alike, new contents are charged from the next round on.
    let new_tenant = super::tenants::tenant_id(77);
    driver.act_as(TOKEN, super::tenants::create("late", 77)).unwrap();
    driver.act_as(TOKEN, super::tenants::create_key(new_tenant, "key", 77, Access::Write)).unwrap();
    driver.put(2, "b", with_copy(2, 200));
    driver.act_as(super::tenants::token(77), Action::PutFile(put("c", with_copy(3, 300)))).unwrap();
    let sizes = [1, 2, 3].map(|content| u64::from(chunk(content).size));
    let current_charges = |driver: &MultiTenant<'_>| {
        [tenant_id(1), tenant_id(2), new_tenant].map(|tenant| chargeable_by_tenant(driver)[&tenant])
    };
    assert_eq!(current_charges(&driver), [Some(sizes[0]), Some(0), Some(0)]);
    set_charging_mode(&mut driver, Charging::Split);
    run_metering(&mut driver, 9);
    assert_eq!(current_charges(&driver), sizes.map(Some));
}

#[test]
fn namespace_matches_do_not_displace_imports() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.put(3, "own", with_copy(8, 200));
    driver.share(3, share_of("own", 1)).unwrap();
    driver.import(2, 1, "theirs").unwrap();
    driver.act(1, create("c", tenant_id(NAMESPACE), &[(2, None)], 1)).unwrap();
    driver.act(2, join("c", 2)).unwrap();
    driver.act_in(1, NAMESPACE, file("f", 8)).unwrap();
    // `Side::From` lists what tenant 2 has received from others; `other` names the provider.
    let request = SharedQuery { side: Side::From, hash: Some(chunk(8).hash), after: Vec::new(), limit: 1 };
    let caller = Caller::new(token(2), None);
    let (found, next) =
        view(driver.engine, |rows| with_error_code(contents(rows, caller, &request))).unwrap();
    let found: Vec<_> = found.iter().map(|listed| (listed.other, listed.row.share_type)).collect();
    let expected = [(tenant_id(NAMESPACE), ShareType::Consortium), (tenant_id(3), ShareType::Public)];
    assert_eq!((found.as_slice(), next), (expected.as_slice(), None));
}

#[test]
fn random_charges_match_model() {
    let seeds = std::env::var("HAY_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(hay_simulated_disk::seed_count(60));
    for seed in 0..seeds {
        run_history(seed);
    }
}
