//! Tests of key secrets: expiry, rotation and cleanup.
//!
//! Driver methods take the number of the acting tenant, or its token, first. `TOKEN` is the administrator's
//! token.
//!
//! Test key `n` has the name `token n`, and `user_token(n)` presents secret `n`. A tenant's first key has the
//! name `key`.
//!
//! `visible_size(token, tenant, path)` reads a path of that tenant with the token.

use super::tenants::{revoke, with_error_code};
use super::*;
use crate::features::tenants::NewKey;
use crate::features::tenants::query::tenant_keys;
use crate::model::multi_tenant::{MultiTenant, tenant_id, token as tenant_token};
use crate::model::principal_suite::{create, create_user_key, key, secret, set_role, user_token};
use crate::rows::{ClockedRows, Rows};
use crate::schema::keys::Family;

const HOUR_MS: u64 = 3_600_000;

fn rotate(name: &str, secret_number: u8, overlap_ms: u64) -> Change {
    Change::RotateKey {
        tenant: tenant_id(1),
        name: name.to_owned(),
        secret: secret(secret_number),
        overlap_ms,
    }
}

/// Whether each of these tokens is currently valid.
fn are_valid<const N: usize>(driver: &MultiTenant<'_>, user_tokens: [u8; N]) -> [bool; N] {
    let authenticate = |token_number: u8| {
        view(driver.engine, |rows| {
            let rows = ClockedRows { rows, clock_ms: driver.wall_ms };
            with_error_code(query::whoami(&rows, &user_token(token_number)).map(drop))
        })
    };
    user_tokens.map(|token_number| match authenticate(token_number) {
        Ok(()) => true,
        Err(refused) => {
            assert_eq!(refused, ErrorCode::Unauthenticated);
            false
        }
    })
}

#[test]
fn old_secret_is_valid_during_overlap() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    assert!(matches!(
        driver.change_principals(TOKEN, Change::MakeKey(key(1, None, Access::Write))),
        Ok(Answer::Secret { id }) if id == secret(1).id
    ));
    driver.change_principals(TOKEN, rotate("token 1", 2, HOUR_MS)).unwrap();
    assert_eq!(are_valid(&driver, [1, 2]), [true, true]);
    driver.store_file(user_token(1), "f", 1).unwrap();
    driver.store_file(user_token(2), "g", 2).unwrap();
    // The reply was lost, so the second secret is unknown. Rotating again leaves the first one's expiry
    // unchanged.
    driver.wall_ms += HOUR_MS / 2;
    driver.change_principals(TOKEN, rotate("token 1", 3, HOUR_MS)).unwrap();
    assert_eq!(are_valid(&driver, [1, 2, 3]), [true; 3]);
    driver.wall_ms += HOUR_MS / 2 - 1;
    assert_eq!(are_valid(&driver, [1, 2, 3]), [true; 3]);
    driver.wall_ms += 1;
    // Log time lags far behind, but the command is still refused.
    assert_eq!(are_valid(&driver, [1, 2, 3]), [false, true, true]);
    assert_eq!(driver.store_file(user_token(1), "h", 3), Err(ErrorCode::Unauthenticated));

    // After a leak, an overlap of 0 invalidates all previous secrets.
    driver.change_principals(TOKEN, rotate("token 1", 4, 0)).unwrap();
    assert_eq!(are_valid(&driver, [1, 2, 3, 4]), [false, false, false, true]);
    assert_eq!(dump(driver.engine).range(keys::all(Family::AccessKey)).count(), 1);
    driver.change_principals(TOKEN, rotate("token 1", 5, HOUR_MS)).unwrap();
    driver.act_as(TOKEN, revoke(tenant_id(1), "token 1")).unwrap();
    assert_eq!(are_valid(&driver, [4, 5]), [false; 2]);
    assert_eq!(dump(driver.engine).range(keys::all(Family::AccessKey)).count(), 0);
}

#[test]
fn key_expiry_covers_all_secrets() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    let expiring_key =
        |key_number, ends_ms| Change::MakeKey(NewKey { ends_ms, ..key(key_number, None, Access::Read) });
    let end_ms = driver.wall_ms + HOUR_MS;
    let now = Some(driver.wall_ms);
    assert_eq!(driver.change_principals(TOKEN, expiring_key(1, now)), Err(ErrorCode::InvalidArgument));
    driver.change_principals(TOKEN, expiring_key(1, Some(end_ms))).unwrap();
    driver.change_principals(TOKEN, rotate("token 1", 2, 5 * HOUR_MS)).unwrap();
    let key_infos =
        view(driver.engine, |rows| tenant_keys(rows, &TOKEN, tenant_id(1), "token", 1).unwrap().0);
    assert_eq!(
        (key_infos[0].ends_ms, &key_infos[0].previous),
        (Some(end_ms), &vec![(Some(secret(1).id), end_ms)])
    );
    driver.wall_ms = end_ms - 1;
    assert_eq!(are_valid(&driver, [1, 2]), [true; 2]);
    driver.wall_ms = end_ms;
    assert_eq!(are_valid(&driver, [1, 2]), [false; 2]);
    assert_eq!(driver.change_principals(TOKEN, rotate("token 1", 3, 0)), Err(ErrorCode::PreconditionFailed));
}

#[test]
fn rotation_requires_key_management_rights() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.change_principals(TOKEN, create(2, "eve", PrincipalKind::User(Role::Manager))).unwrap();
    driver.change_principals(TOKEN, create(3, "ann", PrincipalKind::User(Role::Member))).unwrap();
    driver.change_principals(TOKEN, create_user_key(2, "eve", Access::Write)).unwrap();
    driver.change_principals(TOKEN, create_user_key(3, "ann", Access::Write)).unwrap();
    for (caller_token, name, expected) in [
        (user_token(2), "token 3", Ok(Answer::Secret { id: secret(4).id })),
        (user_token(2), "key", Err(ErrorCode::Forbidden)),
        (user_token(2), "nothing", Err(ErrorCode::NotFound)),
        (user_token(3), "token 3", Err(ErrorCode::Forbidden)),
        (tenant_token(1), "key", Err(ErrorCode::Forbidden)),
    ] {
        assert_eq!(driver.change_principals(caller_token, rotate(name, 4, HOUR_MS)), expected, "{name}");
    }
    // The user's role is updated in the token rows of all secrets.
    assert!(
        driver.visible_size(user_token(3), 1, "").is_err()
            && driver.visible_size(user_token(4), 1, "").is_err()
    );
    driver.change_principals(TOKEN, set_role("ann", Role::Manager)).unwrap();
    assert!(
        driver.visible_size(user_token(3), 1, "").is_ok()
            && driver.visible_size(user_token(4), 1, "").is_ok()
    );
    // A key that predates access key ids gets one by rotation.
    driver.change_principals(TOKEN, rotate("key", 5, HOUR_MS)).unwrap();
    assert_eq!(driver.change_principals(TOKEN, rotate("key", 5, HOUR_MS)), Err(ErrorCode::AlreadyExists));
    assert!(are_valid(&driver, [5])[0] && driver.visible_size(tenant_token(1), 1, "").is_ok());
    // Repeated rotation keeps only a limited number of previous secrets.
    for secret_number in 10..13 {
        driver.change_principals(TOKEN, rotate("key", secret_number, HOUR_MS)).unwrap();
    }
    assert_eq!(driver.change_principals(TOKEN, rotate("key", 20, HOUR_MS)), Err(ErrorCode::TooLarge));
    driver.wall_ms += HOUR_MS;
    driver.change_principals(TOKEN, rotate("key", 20, HOUR_MS)).unwrap();
    assert_eq!(are_valid(&driver, [5, 10, 11, 12, 20]), [false, false, false, true, true]);

    let administrator_key_name = view(driver.engine, |rows: &dyn Rows| {
        tenant_keys(rows, &TOKEN, tenant(), "", 1).unwrap().0.remove(0).name
    });
    let change = Change::RotateKey {
        tenant: tenant(),
        name: administrator_key_name,
        secret: secret(30),
        overlap_ms: 0,
    };
    assert_eq!(driver.change_principals(TOKEN, change), Err(ErrorCode::PreconditionFailed));
}
