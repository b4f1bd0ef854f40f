//! Tests of OpenID Connect identities: which user one maps to, and who may set that.
//!
//! `TOKEN` is the administrator's token.
//!
//! `visible_size(token, tenant, path)` reads a path of that tenant with the token.

use hay_common::audit::{Action as AuditAction, Chain, Record, Stream};
use hay_common::identity::Identity;
use hay_common::limits::IDENTITY_BYTES_MAX;

use super::tenants::with_error_code;
use super::*;
use crate::access::authentication::authenticate;
use crate::features::principals::PrincipalChange;
use crate::features::principals::query::{PrincipalSelector, list_principals};
use crate::limits::IDENTITIES_PER_USER_MAX;
use crate::model::audit_suite::verified as verified_audit_log;
use crate::model::multi_tenant::{MultiTenant, tenant_id};
use crate::model::principal_suite::{
    add_identity, create, create_user_key, identity, identity_token, set_role, user_token,
};
use crate::rows::Refusal;
use crate::schema::keys::Family;

fn remove_identity(user: &str, subject: &str) -> Change {
    let change = PrincipalChange::RemoveIdentity { user: user.to_owned(), identity: identity(subject) };
    Change::Principals { tenant: tenant_id(1), change }
}

/// The first tenant with its manager `eve`, who has the token `user_token(2)`, and the user `ann`, who has
/// none.
fn with_manager(rows: &mut MemoryRows) -> MultiTenant<'_> {
    let mut driver = MultiTenant::open(rows, 2);
    driver.change_principals(TOKEN, create(2, "eve", PrincipalKind::User(Role::Manager))).unwrap();
    driver.change_principals(TOKEN, create_user_key(2, "eve", Access::Write)).unwrap();
    driver.change_principals(user_token(2), create(1, "ann", PrincipalKind::User(Role::Member))).unwrap();
    driver.change_principals(TOKEN, add_identity("eve", "eve")).unwrap();
    driver
}

#[test]
fn first_identity_of_issuer_requires_administrator() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    let other_issuer = Identity { issuer: "https://other.example".to_owned(), subject: "b".to_owned() };
    let claim = |identity| PrincipalChange::AddIdentity { user: "ann".to_owned(), identity };
    let claim = Change::Principals { tenant: tenant_id(1), change: claim(other_issuer.clone()) };
    assert_eq!(driver.change_principals(user_token(2), claim.clone()), Err(ErrorCode::Forbidden));
    driver.change_principals(TOKEN, claim.clone()).unwrap();
    let another = Identity { subject: "c".to_owned(), ..other_issuer };
    let change = PrincipalChange::AddIdentity { user: "eve".to_owned(), identity: another };
    driver.change_principals(user_token(2), Change::Principals { tenant: tenant_id(1), change }).unwrap();
}

#[test]
fn managers_map_each_identity_to_one_user() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), add_identity("ann", "a-1")).unwrap();
    let add_raw_identity = |issuer: &str, subject: &str| {
        let identity = Identity { issuer: issuer.to_owned(), subject: subject.to_owned() };
        let change = PrincipalChange::AddIdentity { user: "ann".to_owned(), identity };
        Change::Principals { tenant: tenant_id(1), change }
    };
    let overlong_subject = "x".repeat(IDENTITY_BYTES_MAX + 1);
    for (request, refused) in [
        (add_identity("ann", "a-1"), ErrorCode::AlreadyExists),
        (add_identity("eve", "a-1"), ErrorCode::AlreadyExists),
        (add_identity("nobody", "a-2"), ErrorCode::NotFound),
        (remove_identity("eve", "a-1"), ErrorCode::NotFound),
        (remove_identity("ann", "a-2"), ErrorCode::NotFound),
        (add_raw_identity("", "a"), ErrorCode::InvalidArgument),
        (add_raw_identity("i", ""), ErrorCode::InvalidArgument),
        (add_raw_identity("i", &overlong_subject), ErrorCode::InvalidArgument),
        // With a NUL byte, it could have the same hash as another identity.
        (add_raw_identity("https://id.example\0a", "1"), ErrorCode::InvalidArgument),
    ] {
        let rows_before = dump(driver.engine);
        assert_eq!(driver.change_principals(user_token(2), request.clone()), Err(refused), "{request:?}");
        assert_eq!(dump(driver.engine), rows_before);
    }
    // An identity gets its user's role, and follows when that changes.
    assert_eq!(
        driver.change_principals(identity_token("a-1"), add_identity("ann", "a-2")),
        Err(ErrorCode::Forbidden)
    );
    driver.change_principals(user_token(2), set_role("ann", Role::Manager)).unwrap();
    driver.change_principals(identity_token("a-1"), add_identity("ann", "a-2")).unwrap();
    for identity_number in 3..=IDENTITIES_PER_USER_MAX {
        driver
            .change_principals(user_token(2), add_identity("ann", &format!("a-{identity_number}")))
            .unwrap();
    }
    assert_eq!(
        driver.change_principals(user_token(2), add_identity("ann", "more")),
        Err(ErrorCode::TooLarge)
    );

    driver.change_principals(user_token(2), remove_identity("ann", "a-1")).unwrap();
    assert_eq!(driver.visible_size(identity_token("a-1"), 1, ""), Err(ErrorCode::Unauthenticated));
    assert_eq!(driver.visible_size(identity_token("a-2"), 1, ""), Ok(0));
    view(driver.engine, |rows| {
        let selector = PrincipalSelector::User("ann".to_owned());
        let (found, next) =
            with_error_code(list_principals(rows, &user_token(2), tenant_id(1), &selector, &[], 0)).unwrap();
        let [(_, row, identities)] = &found[..] else { panic!("expected one user, got {found:?}") };
        assert_eq!((row.name.as_str(), next), ("ann", None));
        assert_eq!(identities.len(), IDENTITIES_PER_USER_MAX - 1);
        assert!(identities.iter().any(|row| row.identity == identity("a-2")));
    });
    driver.change_principals(user_token(2), add_identity("eve", "a-1")).unwrap();

    let log = verified_audit_log(&rows, 0);
    let records = log[&Chain { tenant: tenant_id(1), stream: Stream::Permissions }].as_ref().unwrap();
    let event_of = |action| {
        let is_expected = |record: &&Record| record.event.action == action && record.event.object == "ann";
        records.iter().find(is_expected).unwrap().event.clone()
    };
    let (added, removed) = (event_of(AuditAction::AddIdentity), event_of(AuditAction::RemoveIdentity));
    assert_eq!((added.object.as_str(), removed.object.as_str()), ("ann", "ann"));
    assert_eq!((added.detail.as_str(), &removed.detail), ("a-1 of https://id.example", &added.detail));
}

#[test]
fn only_administrators_learn_identity_owner() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), add_identity("ann", "a-1")).unwrap();
    for (caller_token, message_names_user) in [(TOKEN, true), (user_token(2), false)] {
        let change = add_identity("eve", "a-1");
        let command = ClientCommand {
            token: caller_token,
            ..driver.command(Action::Administer(Administer { change, idempotency: None }))
        };
        let Reply::Client(Err(refused)) = driver.op(Op::Client(command)) else {
            panic!("the identity is mapped twice")
        };
        assert_eq!(refused.message.contains("user ann of tenant \"t1\""), message_names_user, "{refused}");
    }
}

#[test]
fn identities_follow_tenant_suspension_and_deletion() {
    let mut rows = MemoryRows::new();
    let mut driver = with_manager(&mut rows);
    driver.change_principals(user_token(2), add_identity("eve", "e")).unwrap();
    let authenticated_role = |driver: &MultiTenant<'_>, subject: &str| {
        view(driver.engine, |rows| match authenticate(rows, &identity_token(subject)) {
            Ok(auth) => Ok(auth.user),
            Err(Refusal::Failure(failure)) => Err(failure.code),
            Err(Refusal::Rows(error)) => panic!("{error}"),
        })
    };
    driver.administer(Change::SuspendTenant { tenant: tenant_id(1) }).unwrap();
    // An identity added during the suspension is disabled too.
    driver.change_principals(TOKEN, add_identity("ann", "a")).unwrap();
    for subject in ["e", "a"] {
        assert_eq!(authenticated_role(&driver, subject), Err(ErrorCode::Forbidden), "{subject}");
    }
    driver.administer(Change::ResumeTenant { tenant: tenant_id(1) }).unwrap();
    assert_eq!(
        (authenticated_role(&driver, "e"), authenticated_role(&driver, "a")),
        (Ok(Some(Role::Manager)), Ok(Some(Role::Member)))
    );
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    assert_eq!(authenticated_role(&driver, "e"), Err(ErrorCode::Unauthenticated));
    assert_eq!(dump(driver.engine).range(keys::all(Family::Identity)).count(), 0);
}
