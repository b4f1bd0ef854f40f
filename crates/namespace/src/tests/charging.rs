//! Random histories of tenants with overlapping contents. Charges are checked against a model that reads only
//! their files and apportions each content byte by byte.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::charging::Charging;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::charging::shared::{SharedQuery, contents};
use crate::model::charged::{DAY_MS, charge, clear, keep_accounts, paid, tenants_are_charged, tick, told};
use crate::model::market::{Market, code, of, share_of, token};
use crate::model::spaces::{SPACE, create, file, join};
use crate::schema::charging::{ShareType, Side};
use crate::schema::keys::Family;

const TENANTS: u8 = 4;
const CONTENTS: u64 = 6;

#[test]
fn tenants_are_charged_in_memory() {
    tenants_are_charged(&mut MemoryRows::new());
}

/// The contents that each tenant's files reference, and each tenant's total bytes.
fn files(all: &MemoryRows) -> (BTreeSet<(ContentHash, TenantId)>, BTreeMap<TenantId, u64>) {
    let tenant = |key: &[u8]| TenantId::from_slice(&key[1..17]).unwrap();
    let (mut refer, mut bytes) = (BTreeSet::new(), BTreeMap::new());
    for (key, entry) in rows_of::<EntryRow>(all, Family::Entry) {
        *bytes.entry(tenant(&key)).or_default() += entry.content.size();
        if let Content::Chunk(chunk) = entry.content {
            refer.insert((chunk.hash, tenant(&key)));
        }
    }
    for (key, row) in rows_of::<RefsRow>(all, Family::Refs) {
        refer.extend(row.chunks.iter().map(|chunk| (chunk.hash, tenant(&key))));
    }
    (refer, bytes)
}

#[derive(Default)]
struct Slow {
    /// When each tenant acquired each content.
    since: BTreeMap<(ContentHash, TenantId), u64>,
    bytes: BTreeMap<TenantId, u64>,
    /// Each tenant's chargeable bytes, in modes other than `full`.
    levels: BTreeMap<TenantId, u64>,
    /// Stored and charged byte-milliseconds, by tenant and day.
    used: BTreeMap<(TenantId, u64), (u128, u128)>,
    log_ms: u64,
}

impl Slow {
    /// Updates the model from the rows after a command.
    fn look(&mut self, market: &Market<'_>) {
        let (refer, bytes) = files(&dump(market.engine));
        self.since.retain(|had, _| refer.contains(had));
        for one in refer {
            self.since.entry(one).or_insert(market.wall_ms);
        }
        self.bytes = bytes;
    }

    fn pay(&self, by: Charging) -> BTreeMap<TenantId, u64> {
        let mut paid = BTreeMap::new();
        let hashes: BTreeSet<_> = self.since.keys().map(|(hash, _)| *hash).collect();
        for hash in hashes {
            let having = self.since.iter().filter(|((of, _), _)| *of == hash);
            let mut order: Vec<_> = having.map(|((_, tenant), since)| (*since, *tenant)).collect();
            order.sort_unstable();
            let size = (0..CONTENTS).map(chunk).find(|chunk| chunk.hash == hash).unwrap().size;
            for byte in 0..size as usize {
                let who = if by == Charging::Split { byte % order.len() } else { 0 };
                *paid.entry(order[who].1).or_default() += 1;
            }
        }
        paid
    }

    /// Advances time without changing any files.
    fn pass(&mut self, now_ms: u64) {
        for (tenant, bytes) in &self.bytes {
            let level = self.levels.get(tenant).unwrap_or(bytes);
            let mut from = self.log_ms;
            while from < now_ms {
                let day = from - from % DAY_MS;
                let until = now_ms.min(day + DAY_MS);
                let (stored, charged) = self.used.entry((*tenant, day)).or_default();
                *stored += u128::from(*bytes) * u128::from(until - from);
                *charged += u128::from(*level) * u128::from(until - from);
                from = until;
            }
        }
        self.log_ms = now_ms;
    }
}

fn deeds(market: &mut Market<'_>, random: &mut StdRng, shares: &mut u8, ids: &mut u128) {
    let (n, content) = (random.random_range(1..=TENANTS), random.random_range(0..CONTENTS));
    let path = format!("f{}", random.random_range(0..4));
    *ids += 1;
    let entry_id = EntryId::from_random(*ids << 64);
    // A refused command changes nothing.
    match random.random_range(0..16) {
        0..6 => {
            let content = if random.random() { with_copy(content, *ids) } else { without_copy(content) };
            let _ = market.act(n, Action::PutFile(PutFile { entry_id, ..put(&path, content) }));
        }
        6..9 => drop(market.act(n, delete(&path, false))),
        9 if *shares < 200 => {
            *shares += 1;
            let _ = market.share(n, share_of(&path, *shares));
        }
        10 | 11 if *shares > 0 => {
            let _ = market.import(
                n,
                random.random_range(1..=*shares),
                &format!("in{}", random.random_range(0..4)),
            );
        }
        12 if *shares > 0 => drop(market.revoke(n, random.random_range(1..=*shares))),
        13 | 14 => {
            let hash = chunk(content).hash;
            let copies: Vec<CopyId> = dump(market.engine)
                .range(keys::copies(&hash))
                .map(|(key, _)| keys::copy_in(key).unwrap().1)
                .collect();
            if let [first, .., last] = copies[..] {
                let (winner, loser) = if random.random() { (first, last) } else { (last, first) };
                market.op(Op::Merge(Merge { hash, winner, loser, max: random.random_range(1..3) }));
            }
        }
        15 if random.random_range(0..8) == 0 => {
            let _ = market.administer(Change::DeleteTenant { tenant: of(n) });
        }
        _ => {}
    }
}

fn lives(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, TENANTS);
    let begun_ms = market.wall_ms;
    let mut slow = Slow { log_ms: begun_ms, ..Slow::default() };
    let (mut shares, mut ids, mut mode) = (0, 1_000, Charging::Full);
    keep_accounts(&mut market, 9);
    for _ in 0..90 {
        deeds(&mut market, &mut random, &mut shares, &mut ids);
        if random.random() {
            clear(&mut market);
        }
        slow.look(&market);
        if random.random_range(0..4) == 0 {
            for _ in 0..random.random_range(1..40) {
                tick(&mut market, random.random_range(1..=60_000));
                slow.pass(market.wall_ms);
            }
        }
        if random.random_range(0..6) > 0 {
            // Several commands often share a timestamp.
            continue;
        }
        if random.random() {
            mode = Charging::ALL[random.random_range(0..3)];
            charge(&mut market, mode);
        }
        keep_accounts(&mut market, random.random_range(1..12));
        let found = paid(&market);
        if mode == Charging::Full {
            assert!(found.values().all(Option::is_none), "seed {seed}: each pays for its own");
            slow.levels.clear();
            continue;
        }
        let expected = slow.pay(mode);
        let found: BTreeMap<_, _> = found.into_iter().map(|(tenant, paid)| (tenant, paid.unwrap())).collect();
        let distinct: BTreeSet<_> = slow.since.keys().map(|(hash, _)| *hash).collect();
        let distinct = (0..CONTENTS).map(chunk).filter(|chunk| distinct.contains(&chunk.hash));
        assert_eq!(
            found.values().sum::<u64>(),
            distinct.map(|chunk| u64::from(chunk.size)).sum::<u64>(),
            "seed {seed}: together they pay for each content once"
        );
        let paying: BTreeMap<_, _> =
            found.iter().filter(|(_, paid)| **paid > 0).map(|(t, p)| (*t, *p)).collect();
        assert_eq!(paying, expected, "seed {seed}, {mode}");
        slow.levels = found;
    }
    for n in 1..=TENANTS {
        for (day_ms, day) in told(&market, n, begun_ms).days {
            let expected = slow.used.remove(&(of(n), day_ms)).unwrap_or_default();
            assert_eq!((day.stored, day.charged), expected, "seed {seed}, tenant {n}");
        }
    }
    slow.used.retain(|(tenant, _), sums| *tenant != super::tenant() && *sums != (0, 0));
    assert!(slow.used.is_empty(), "seed {seed}: nobody was told {:?}", slow.used);
}

#[test]
fn who_comes_between_two_reckonings_pays_like_the_others() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.put(1, "a", with_copy(1, 100));
    charge(&mut market, Charging::Split);
    keep_accounts(&mut market, 9);
    // For an existing and a new tenant alike, new contents are charged from the next round on.
    let late = super::tenants::id(77);
    market.by(TOKEN, super::tenants::create("late", 77)).unwrap();
    market.by(TOKEN, super::tenants::create_key(late, "key", 77, Access::Write)).unwrap();
    market.put(2, "b", with_copy(2, 200));
    market.by(super::tenants::token(77), Action::PutFile(put("c", with_copy(3, 300)))).unwrap();
    let sizes = [1, 2, 3].map(|n| u64::from(chunk(n).size));
    let now = |market: &Market<'_>| [of(1), of(2), late].map(|tenant| paid(market)[&tenant]);
    assert_eq!(now(&market), [Some(sizes[0]), Some(0), Some(0)]);
    charge(&mut market, Charging::Split);
    keep_accounts(&mut market, 9);
    assert_eq!(now(&market), sizes.map(Some));
}

#[test]
fn what_is_in_a_space_takes_no_place_from_what_came_by_a_share() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.put(3, "own", with_copy(8, 200));
    market.share(3, share_of("own", 1)).unwrap();
    market.import(2, 1, "theirs").unwrap();
    market.act(1, create("c", of(SPACE), &[(2, None)], 1)).unwrap();
    market.act(2, join("c", 2)).unwrap();
    market.act_in(1, SPACE, file("f", 8)).unwrap();
    let wanted = SharedQuery { side: Side::From, hash: Some(chunk(8).hash), after: Vec::new(), limit: 1 };
    let caller = Caller { token: token(2), tree: None };
    let (found, next) = view(market.engine, |rows| code(contents(rows, caller, &wanted))).unwrap();
    let found: Vec<_> = found.iter().map(|one| (one.other, one.row.by)).collect();
    let expected = [(of(SPACE), ShareType::Consortium), (of(3), ShareType::Public)];
    assert_eq!((found.as_slice(), next), (expected.as_slice(), None));
}

#[test]
fn random_tenants_are_charged_as_a_slow_model_says() {
    let seeds = std::env::var("HAY_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(hay_simulated_disk::seed_count(60));
    for seed in 0..seeds {
        lives(seed);
    }
}
