//! Tests of expired keys and idle users, which give way to new ones at a tenant's limits.

use hay_common::ids::{KeyId, PrincipalId};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use hay_metadata::principals::{PrincipalChange, PrincipalRef, RuleMatch, SignIn, TokenSignIn};

use super::*;
use crate::access::accounts::find_principal;
use crate::features::tenants::{NewKey, NewSecret};
use crate::limits::{IDENTITIES_PER_TENANT_MAX, IDLE_USERS_REMOVED_MAX};
use crate::model::multi_tenant::{MultiTenant, tenant_id};
use crate::model::principal_suite::{add_identity, create_user_key, identity, key};
use crate::schema::principals::{self, IdentityRow};
use crate::schema::values::PrincipalKind;

const HOUR_MS: u64 = 3_600_000;

fn numbered_token(n: usize) -> TokenHash {
    let mut bytes = [255; 32];
    bytes[..8].copy_from_slice(&(n as u64).to_be_bytes());
    TokenHash(bytes)
}

fn advance(driver: &mut MultiTenant<'_>, ms: u64) {
    driver.wall_ms += ms;
    while view(driver.engine, |rows| crate::rows::log_state::log_time(rows).unwrap()) < driver.wall_ms {
        driver.op(Op::Tick);
    }
}

#[test]
fn the_longest_expired_key_gives_way_at_the_limit() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    let create = |driver: &mut MultiTenant<'_>, n: usize, ends_ms| {
        let (id, template) = ((n as u128 + 1_000) << 80, key(1, None, Access::Write));
        let token = numbered_token(n);
        let secret = NewSecret { id: KeyId::from_random(id), token, ..template.secret.clone() };
        let principal = PrincipalId::from_random(id);
        let change =
            Change::MakeKey(NewKey { name: format!("k{n}"), principal, secret, ends_ms, ..template });
        // The driver's own methods would check all rows after each key.
        let command = driver.command(Action::Administer(Administer { change, idempotency: None }));
        let Reply::Client(answer) = driver.op(Op::Client(command)) else { panic!("not a client's reply") };
        answer.map(drop).map_err(|failure| failure.code)
    };
    let start_ms = driver.wall_ms;
    for n in 1..KEYS_PER_TENANT_MAX {
        assert_eq!(create(&mut driver, n, (n <= 2).then(|| start_ms + 3_000 - n as u64 * 1_000)), Ok(()));
    }
    assert_eq!(create(&mut driver, 2_000, None), Err(ErrorCode::TooLarge));
    advance(&mut driver, 5_000);
    create(&mut driver, 2_000, None).unwrap();
    let has =
        |name| view(driver.engine, |rows| rows.get(&keys::tenant_key(tenant_id(1), name)).unwrap().is_some());
    assert_eq!(["k1", "k2"].map(has), [true, false]);
    create(&mut driver, 2_001, None).unwrap();
    assert_eq!(create(&mut driver, 2_002, None), Err(ErrorCode::TooLarge));
}

#[test]
fn idle_users_of_rules_give_way_unless_something_else_names_them() {
    const USERS: usize = IDLE_USERS_REMOVED_MAX + 10;
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    let tenant = tenant_id(1);
    let sign_in = |driver: &mut MultiTenant<'_>, n: usize, lifetime_ms: u64| {
        let rule = RuleMatch {
            role: "ci".into(),
            tenant: "t1".into(),
            groups: Vec::new(),
            claimed_groups: Vec::new(),
        };
        let sign_in = SignIn { identity: identity(&n.to_string()), rule: Some(rule) };
        let (issued_ms, until_ms) = (driver.wall_ms, driver.wall_ms + lifetime_ms);
        let request = Box::new(TokenSignIn { sign_in, issued_ms, until_ms, outlives_token: false });
        let new_user = PrincipalId::from_random((n as u128 + 1_000) << 80);
        driver.op(Op::TokenSignIn { tenant, request, new_user }) == Reply::Client(Ok(Answer::Done))
    };
    for n in 0..USERS {
        assert!(sign_in(&mut driver, n, if n == 0 { 9 * HOUR_MS } else { n as u64 }));
    }
    let group = PrincipalChange::Create {
        id: PrincipalId::from_random(7 << 100),
        name: "g".into(),
        kind: PrincipalKind::Group,
    };
    for change in [
        group,
        PrincipalChange::SetDisabled { user: "ci:1".into(), is_disabled: true },
        PrincipalChange::AddMember { group: "g".into(), member: PrincipalRef::User("ci:2".into()) },
    ] {
        driver.administer(Change::Principals { tenant, change }).unwrap();
    }
    driver.administer(add_identity("ci:3", "another")).unwrap();
    driver.administer(create_user_key(9, "ci:4", Access::Read)).unwrap();
    let filler = |n: usize| {
        let row =
            IdentityRow { user: PrincipalId::from_random(9 << 100), identity: identity("f"), created_ms: 0 };
        (principals::identity(tenant, row.user, &numbered_token(n)), row.encode())
    };
    driver.op(Op::Load { rows: (USERS + 1..IDENTITIES_PER_TENANT_MAX).map(filler).collect() });

    assert!(!sign_in(&mut driver, 900, 1), "no user is idle yet");
    advance(&mut driver, 2 * HOUR_MS);
    assert!(sign_in(&mut driver, 900, 1));
    let exists = |n: &usize| {
        view(driver.engine, |rows| {
            find_principal(&PrincipalRef::User(format!("ci:{n}")), rows, tenant).is_ok()
        })
    };
    assert_eq!(
        (0..USERS).filter(exists).collect::<Vec<_>>(),
        (0..5).chain(USERS - 5..USERS).collect::<Vec<_>>()
    );
}
