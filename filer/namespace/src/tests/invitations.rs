//! Tests of the mount path that an invitation reserves.
//!
//! Driver methods take the number of the acting tenant, or its token, first. `TOKEN` is the administrator's
//! token.
//!
//! `share_of(path, share_number)` describes a share, and `driver.import(tenant, share_number, target)`
//! imports it. The last argument of the namespace helpers, such as `create` and `join`, only seeds unique
//! ids; that of `file` is a content number. `link(owner, owner_path, link_path, id_seed)` creates a link to a
//! path of the tenant `owner`. `resolved_size(tenant, tree, path)` reads a path as that tenant.

use hay_permissions::Relation;

use super::*;
use crate::access::invitation::RESERVED_SINCE;
use crate::features::shared_namespaces::NamespaceOp;
use crate::model::link_suite::{grant, link};
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token};
use crate::model::namespace_suite::{NAMESPACE, add_member, change_namespace, create, file, join};
use crate::schema::values::LogTimeRow;

fn invite(driver: &mut MultiTenant<'_>) {
    driver.act(1, create("c", tenant_id(NAMESPACE), &[(2, None)], 1)).unwrap();
}

fn rename(from: &str, to: &str) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size: 10,
        idempotency: None,
    })
}

/// The message with which the check before a put refuses `tenant` in the tree of tenant 2.
fn refusal_message(driver: &MultiTenant<'_>, tenant: u8, path: &str) -> String {
    let (caller, request) = (Caller::new(token(tenant), Some(tenant_id(2))), put(path, NewContent::Empty));
    match view(driver.engine, |rows| query::check_put(rows, caller, &request, None, None)) {
        Err(Refusal::Failure(failure)) => failure.message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn invitation_reserves_free_mount_path() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    invite(&mut driver);
    driver.put(2, "dir/own", NewContent::Empty);
    driver.put(3, "theirs", NewContent::Empty);
    driver.act(3, grant("theirs", 2, Relation::VIEWER)).unwrap();
    driver.share(3, share_of("theirs", 1)).unwrap();
    for action in [
        file("shared/c", 20),
        file("shared/c/deep/f", 21),
        rename("dir/", "shared/c/"),
        rename("dir/own", "shared/c/own"),
        link(3, "theirs", "shared/c/link", 22),
    ] {
        assert_eq!(driver.act(2, action.clone()), Err(ErrorCode::Forbidden), "{action:?}");
    }
    assert_eq!(driver.import(2, 1, "shared/c/imported"), Err(ErrorCode::Forbidden));
    assert!(refusal_message(&driver, 2, "shared/c/f").contains("`hay namespace join c`"));

    // A grantee cannot take the name either, and is not told about the invitation.
    driver.act(2, grant("", 3, Relation::EDITOR)).unwrap();
    assert_eq!(driver.act_in(3, 2, file("shared/c/f", 23)), Err(ErrorCode::Forbidden));
    assert!(!refusal_message(&driver, 3, "shared/c/f").contains("namespace"));

    // Other names and other tenants are unaffected, and declining frees the name.
    driver.act(2, file("shared/cc/f", 24)).unwrap();
    driver.act(3, file("shared/c/f", 25)).unwrap();
    driver.act(2, change_namespace("c", NamespaceOp::Leave)).unwrap();
    driver.act(2, file("shared/c/f", 26)).unwrap();
}

#[test]
fn invitation_ignores_existing_directory() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.act(2, file("shared/c/old", 20)).unwrap();
    invite(&mut driver);
    driver.act(2, file("shared/c/deep/new", 21)).unwrap();
    driver.act(2, rename("shared/c/old", "shared/c/older")).unwrap();
    assert_eq!(driver.act(2, join("c", 2)), Err(ErrorCode::AlreadyExists));
    assert_eq!(driver.act_as(TOKEN, add_member("c", 2, None, 3)), Err(ErrorCode::AlreadyExists));
    assert_eq!(
        (driver.resolve_mount(2, "shared/c/older"), driver.resolved_size(2, 2, "shared/c/older")),
        (Ok(None), Ok(120))
    );
    assert_eq!(driver.resolved_size(1, 1, "shared/c/older"), Err(ErrorCode::NotFound));

    driver.act(2, rename("shared/c/", "mine/")).unwrap();
    driver.act(2, join("c", 4)).unwrap();
    assert_eq!(driver.resolved_size(2, 2, "mine/deep/new"), Ok(121));
}

#[test]
fn invitation_allows_writes_through_shared_link() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.put(3, "dir/c/f", NewContent::Empty);
    driver.act(3, grant("dir", 2, Relation::EDITOR)).unwrap();
    driver.act(2, link(3, "dir/", "shared", 20)).unwrap();
    invite(&mut driver);
    // On `is_link`, the gateway retries at the link's target.
    assert_eq!(driver.act(2, file("shared/c/f", 21)), Err(ErrorCode::IsLink));
}

#[test]
fn earlier_versions_reserve_nothing() {
    let mut rows = MemoryRows::new();
    invite(&mut MultiTenant::open(&mut rows, 2));
    rows.insert(keys::log_time(), LogTimeRow::new(START_MS, RESERVED_SINCE - 1).encode());
    let (session, action) = (SessionId::from_random(9), file("shared/c/f", 20));
    let op = Op::Client(ClientCommand { token: token(2), session, sequence: 100, action });
    let replies = Engine::apply(&mut rows, &[Proposal { wall_ms: START_MS, op }]);
    assert!(matches!(replies[..], [Reply::Client(Ok(_))]), "{replies:?}");
}
