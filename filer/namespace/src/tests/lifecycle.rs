//! Tests of suspending and renaming tenants.
//!
//! Driver methods take the number of the acting tenant, or its token, first. `TOKEN` is the administrator's
//! token.
//!
//! `share_of(path, share_number)` describes a share, and `driver.import(tenant, share_number, target)`
//! imports it. `visible_size(token, tenant, path)` reads a path of that tenant with the token.

use hay_permissions::Relation;

use super::*;
use crate::access::permissions::Grantee;
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token as tenant_token};
use crate::model::principal_suite::{create, create_user_key, key, permit, secret, user_token};

fn tenant_grantee(name: &str) -> Grantee {
    Grantee::Tenant { name: name.to_owned() }
}

fn rename_tenant(tenant_number: u8, name: &str) -> Change {
    Change::RenameTenant { tenant: tenant_id(tenant_number), name: name.to_owned() }
}

#[test]
fn suspended_tenant_admits_only_administrators() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.change_principals(TOKEN, create(1, "ann", PrincipalKind::User(Role::Manager))).unwrap();
    driver.change_principals(TOKEN, create_user_key(1, "ann", Access::Write)).unwrap();
    driver.store_file(tenant_token(1), "d/f", 1).unwrap();
    driver.store_file(tenant_token(1), "d/g", 2).unwrap();
    driver.store_file(tenant_token(2), "theirs", 3).unwrap();
    driver.act(1, permit("d", tenant_grantee("t2"), Relation::VIEWER)).unwrap();
    driver.act(2, permit("theirs", tenant_grantee("t1"), Relation::VIEWER)).unwrap();
    driver.share(1, share_of("d/", 1)).unwrap();
    driver.import(2, 1, "first").unwrap();
    let (pending_import, _, more) = driver.import_by(2, 1, "second", None, 1).unwrap();
    assert!(more);

    let suspend = Change::SuspendTenant { tenant: tenant_id(1) };
    assert_eq!(driver.change_principals(user_token(1), suspend.clone()), Err(ErrorCode::Forbidden));
    let success = Ok(Answer::Tenant { id: tenant_id(1) });
    assert_eq!(driver.administer(suspend.clone()), success);
    // Repeating the command changes nothing.
    assert_eq!(driver.administer(suspend), success);
    let refused = Err(ErrorCode::Forbidden);
    for token in [tenant_token(1), user_token(1)] {
        assert_eq!(
            (driver.visible_size(token, 1, "d/f"), driver.visible_size(token, 2, "theirs")),
            (refused, refused)
        );
        assert_eq!(driver.store_file(token, "new", 4), Err(ErrorCode::Forbidden));
    }
    // Secrets created during the suspension are refused too, whether new or rotated.
    driver.administer(Change::MakeKey(key(2, None, Access::Read))).unwrap();
    let name = "token 1".to_owned();
    let rotate = Change::RotateKey { tenant: tenant_id(1), name, secret: secret(3), overlap_ms: 1_000 };
    driver.administer(rotate).unwrap();
    for token_number in 1..=3 {
        assert_eq!(driver.visible_size(user_token(token_number), 1, "d/f"), refused);
    }
    assert_eq!(driver.visible_size(tenant_token(2), 1, "d/f"), Err(ErrorCode::NotFound));
    assert_eq!(driver.import(2, 1, "third"), Err(ErrorCode::NotFound));
    assert_eq!(driver.resume(2, pending_import, 100), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(driver.chunk_copy_ids(2, "first/f").map(|copies| copies.len()), Ok(1));
    assert_eq!(driver.visible_size(TOKEN, 1, "d/f"), Ok(101));

    driver.administer(Change::ResumeTenant { tenant: tenant_id(1) }).unwrap();
    for token in [tenant_token(1), user_token(1), user_token(2), user_token(3), tenant_token(2)] {
        assert_eq!(driver.visible_size(token, 1, "d/f"), Ok(101));
    }
    assert_eq!(driver.visible_size(tenant_token(1), 2, "theirs"), Ok(103));
    driver.resume(2, pending_import, 100).unwrap();
    driver.administer(Change::SuspendTenant { tenant: tenant_id(1) }).unwrap();
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
}

#[test]
fn reused_tenant_name_inherits_nothing() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.store_file(tenant_token(1), "f", 1).unwrap();
    driver.store_file(tenant_token(2), "g", 2).unwrap();
    driver.act(2, permit("g", tenant_grantee("t1"), Relation::VIEWER)).unwrap();
    let share_for_tenant_1 =
        crate::features::shares::CreateShare { allowed: vec!["t1".to_owned()], ..share_of("g", 1) };
    driver.share(2, share_for_tenant_1).unwrap();

    for (name, refused) in [("t2", ErrorCode::AlreadyExists), ("a/b", ErrorCode::InvalidArgument)] {
        assert_eq!(driver.administer(rename_tenant(1, name)), Err(refused));
    }
    assert_eq!(driver.change_principals(tenant_token(1), rename_tenant(1, "new")), Err(ErrorCode::Forbidden));
    assert_eq!(driver.administer(rename_tenant(1, "new")), Ok(Answer::Tenant { id: tenant_id(1) }));
    assert_eq!(driver.administer(rename_tenant(1, "new")), Ok(Answer::Tenant { id: tenant_id(1) }));
    // Another tenant takes the old name.
    driver.administer(rename_tenant(3, "t1")).unwrap();
    assert_eq!(
        (driver.visible_size(tenant_token(1), 1, "f"), driver.visible_size(tenant_token(1), 2, "g")),
        (Ok(101), Ok(102))
    );
    assert_eq!(driver.visible_size(tenant_token(3), 2, "g"), Err(ErrorCode::NotFound));
    assert_eq!(driver.visible_size(tenant_token(3), 3, "f"), Err(ErrorCode::NotFound));
    assert_eq!(driver.import(3, 1, "in"), Err(ErrorCode::Forbidden));
    driver.import(1, 1, "in").unwrap();
    // A new grant by name goes to the name's current holder.
    driver.act(1, permit("f", tenant_grantee("t1"), Relation::VIEWER)).unwrap();
    assert_eq!(driver.visible_size(tenant_token(3), 1, "f"), Ok(101));
}

#[test]
fn administrator_tenant_cannot_be_suspended_or_renamed() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 0);
    let tenant = tenant();
    for change in [
        Change::SuspendTenant { tenant },
        Change::ResumeTenant { tenant },
        Change::RenameTenant { tenant, name: "new".to_owned() },
    ] {
        assert_eq!(driver.administer(change), Err(ErrorCode::PreconditionFailed));
    }
}
