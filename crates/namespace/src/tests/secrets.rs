//! Tests of key secrets: expiry, rotation and cleanup.

use super::tenants::{code, revoke};
use super::*;
use crate::model::market::{Market, of, token as own};
use crate::model::staff::{card, create, give, key, secret, set_role};
use crate::rows::{At, Rows};
use crate::schema::keys::Family;
use crate::tenants::NewKey;
use crate::tenants::query::tenant_keys;

const HOUR_MS: u64 = 3_600_000;

fn rotate(name: &str, n: u8, overlap_ms: u64) -> Change {
    Change::RotateKey { tenant: of(1), name: name.to_owned(), secret: secret(n), overlap_ms }
}

/// Whether each of these tokens is currently valid.
fn good<const N: usize>(market: &Market<'_>, cards: [u8; N]) -> [bool; N] {
    let rows_at = |n: u8| {
        view(market.engine, |rows| {
            let rows = At { rows, clock_ms: market.wall_ms };
            code(query::whoami(&rows, &card(n)).map(drop))
        })
    };
    cards.map(|n| match rows_at(n) {
        Ok(()) => true,
        Err(refused) => {
            assert_eq!(refused, ErrorCode::Unauthenticated);
            false
        }
    })
}

#[test]
fn an_old_secret_is_good_until_the_overlap_is_over() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 1);
    assert!(matches!(
        market.people(TOKEN, Change::MakeKey(key(1, None, Access::Write))),
        Ok(Answer::Secret { id }) if id == secret(1).id
    ));
    market.people(TOKEN, rotate("card 1", 2, HOUR_MS)).unwrap();
    assert_eq!(good(&market, [1, 2]), [true, true]);
    market.stores(card(1), "f", 1).unwrap();
    market.stores(card(2), "g", 2).unwrap();
    // The reply was lost, so the second secret is unknown. Rotating again leaves the first one's expiry
    // unchanged.
    market.wall_ms += HOUR_MS / 2;
    market.people(TOKEN, rotate("card 1", 3, HOUR_MS)).unwrap();
    assert_eq!(good(&market, [1, 2, 3]), [true; 3]);
    market.wall_ms += HOUR_MS / 2 - 1;
    assert_eq!(good(&market, [1, 2, 3]), [true; 3]);
    market.wall_ms += 1;
    // Log time lags far behind, but the command is still refused.
    assert_eq!(good(&market, [1, 2, 3]), [false, true, true]);
    assert_eq!(market.stores(card(1), "h", 3), Err(ErrorCode::Unauthenticated));

    // After a leak, an overlap of 0 invalidates all previous secrets.
    market.people(TOKEN, rotate("card 1", 4, 0)).unwrap();
    assert_eq!(good(&market, [1, 2, 3, 4]), [false, false, false, true]);
    assert_eq!(dump(market.engine).range(keys::all(Family::AccessKey)).count(), 1);
    market.people(TOKEN, rotate("card 1", 5, HOUR_MS)).unwrap();
    market.by(TOKEN, revoke(of(1), "card 1")).unwrap();
    assert_eq!(good(&market, [4, 5]), [false; 2]);
    assert_eq!(dump(market.engine).range(keys::all(Family::AccessKey)).count(), 0);
}

#[test]
fn a_key_ends_when_it_should_and_its_secrets_with_it() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 1);
    let ending = |n, ends_ms| Change::MakeKey(NewKey { ends_ms, ..key(n, None, Access::Read) });
    let end = market.wall_ms + HOUR_MS;
    let now = Some(market.wall_ms);
    assert_eq!(market.people(TOKEN, ending(1, now)), Err(ErrorCode::InvalidArgument));
    market.people(TOKEN, ending(1, Some(end))).unwrap();
    market.people(TOKEN, rotate("card 1", 2, 5 * HOUR_MS)).unwrap();
    let listed = view(market.engine, |rows| tenant_keys(rows, &TOKEN, of(1), "card", 1).unwrap().0);
    assert_eq!((listed[0].ends_ms, &listed[0].before), (Some(end), &vec![(Some(secret(1).id), end)]));
    market.wall_ms = end - 1;
    assert_eq!(good(&market, [1, 2]), [true; 2]);
    market.wall_ms = end;
    assert_eq!(good(&market, [1, 2]), [false; 2]);
    assert_eq!(market.people(TOKEN, rotate("card 1", 3, 0)), Err(ErrorCode::PreconditionFailed));
}

#[test]
fn secrets_are_rotated_by_whoever_may_make_them() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 1);
    market.people(TOKEN, create(2, "eve", Sort::User(Role::Manager))).unwrap();
    market.people(TOKEN, create(3, "ann", Sort::User(Role::Member))).unwrap();
    market.people(TOKEN, give(2, "eve", Access::Write)).unwrap();
    market.people(TOKEN, give(3, "ann", Access::Write)).unwrap();
    for (by, name, expected) in [
        (card(2), "card 3", Ok(Answer::Secret { id: secret(4).id })),
        (card(2), "key", Err(ErrorCode::Forbidden)),
        (card(2), "nothing", Err(ErrorCode::NotFound)),
        (card(3), "card 3", Err(ErrorCode::Forbidden)),
        (own(1), "key", Err(ErrorCode::Forbidden)),
    ] {
        assert_eq!(market.people(by, rotate(name, 4, HOUR_MS)), expected, "{name}");
    }
    // The user's role is updated in the token rows of all secrets.
    assert!(market.sees(card(3), 1, "").is_err() && market.sees(card(4), 1, "").is_err());
    market.people(TOKEN, set_role("ann", Role::Manager)).unwrap();
    assert!(market.sees(card(3), 1, "").is_ok() && market.sees(card(4), 1, "").is_ok());
    // A key that predates access key ids gets one by rotation.
    market.people(TOKEN, rotate("key", 5, HOUR_MS)).unwrap();
    assert_eq!(market.people(TOKEN, rotate("key", 5, HOUR_MS)), Err(ErrorCode::AlreadyExists));
    assert!(good(&market, [5])[0] && market.sees(own(1), 1, "").is_ok());
    // Repeated rotation keeps only a limited number of previous secrets.
    for n in 10..13 {
        market.people(TOKEN, rotate("key", n, HOUR_MS)).unwrap();
    }
    assert_eq!(market.people(TOKEN, rotate("key", 20, HOUR_MS)), Err(ErrorCode::TooLarge));
    market.wall_ms += HOUR_MS;
    market.people(TOKEN, rotate("key", 20, HOUR_MS)).unwrap();
    assert_eq!(good(&market, [5, 10, 11, 12, 20]), [false, false, false, true, true]);

    let first = view(market.engine, |rows: &dyn Rows| {
        tenant_keys(rows, &TOKEN, tenant(), "", 1).unwrap().0.remove(0).name
    });
    let change = Change::RotateKey { tenant: tenant(), name: first, secret: secret(30), overlap_ms: 0 };
    assert_eq!(market.people(TOKEN, change), Err(ErrorCode::PreconditionFailed));
}
