//! The filer's own checks of narrow tokens, which a gateway's refusals hide from `tests/system/test_narrow_tokens.py`.

use hay_common::ids::UploadId;
use hay_metadata::call::AnyRequest;
use hay_metadata::requests::{FindUpload, FollowLink, Identify, OwnUploads, TreeQuota};
use hay_metadata::scope::{Scope, ScopeAccess};
use hay_metadata::uploads::{BeginUpload, UploadMode, UploadOp};

use super::*;
use crate::access::scope::check_request;
use crate::command::{Caller, Condition, PutFile};
use crate::limits::UPLOADS_PER_PRINCIPAL_MAX;
use crate::model::{delete, put, tenant, with_copy};

fn scope(path: &str, access: ScopeAccess) -> Scope {
    Scope::new(tenant(), path, access, 101)
}

fn act(world: &mut World, scope: Option<Scope>, action: Action) -> Result<(), ErrorCode> {
    let op = Op::ClientInTree { tree: tenant(), command: world.command(action) };
    let op = match scope {
        Some(scope) => Op::Scoped(scope, Box::new(op)),
        None => op,
    };
    match world.op(op) {
        Reply::Client(result) => result.map(drop).map_err(|failure| failure.code),
        other => panic!("{other:?}"),
    }
}

fn begin(number: usize, path: &str) -> Action {
    Action::Upload(UploadOp::Begin(BeginUpload {
        upload: UploadId::from_random(number as u128),
        file: put(path, NewContent::Empty),
        size: None,
        mode: UploadMode::Sequential,
        digest: None,
        client_metadata: String::new(),
        ttl_ms: 3_600_000,
    }))
}

#[test]
fn command_keeps_to_the_path_access_and_size() {
    use ScopeAccess::{Create, Read, Write};
    let file = |path, content| Action::PutFile(put(path, with_copy(content, 7)));
    let condition = Condition { if_none_match_any: true, ..Condition::default() };
    let if_absent = Action::PutFile(PutFile { condition, ..put("in/a", NewContent::Empty) });
    let forbidden = Err(ErrorCode::Forbidden);
    for (access, action, expected) in [
        (Write, file("in/a", 1), Ok(())),
        (Write, file("in/a", 2), Err(ErrorCode::TooLarge)),
        (Write, file("inner", 1), forbidden),
        (Write, delete("in/", true), forbidden),
        (Write, begin(1, ""), forbidden),
        (Read, file("in/a", 1), forbidden),
        (Create, file("in/a", 1), forbidden),
        (Create, begin(1, "in/a"), forbidden),
        (Create, if_absent, Ok(())),
    ] {
        let mut world = World::new();
        assert_eq!(
            act(&mut world, Some(scope("in/", access)), action.clone()),
            expected,
            "{access:?} {action:?}"
        );
        check_invariants(&world.rows);
    }
}

#[test]
fn only_listed_requests_are_served() {
    let identify = |action| Identify { action, allow_managers: false, allow_provisioners: false };
    let caller = Caller { scope: Some(scope("", ScopeAccess::Write)), ..Caller::new(TOKEN, Some(tenant())) };
    let is_served = |request: AnyRequest| check_request(&caller, &request).is_ok();
    assert!(is_served(identify(None).into()));
    assert!(is_served(FindUpload { id: UploadId::from_random(1) }.into()));
    assert!(!is_served(identify(Some(String::new())).into()));
    assert!(!is_served(FollowLink { path: "a".into() }.into()));
    assert!(!is_served(OwnUploads { after: None, limit: 1 }.into()));
    assert!(!is_served(TreeQuota {}.into()));
}

#[test]
fn uploads_of_a_path_have_their_own_limit() {
    let mut world = World::new();
    let [ann, bob] = ["ann/", "bob/"].map(|path| Some(scope(path, ScopeAccess::Write)));
    for number in 0..UPLOADS_PER_PRINCIPAL_MAX {
        act(&mut world, ann, begin(number, "ann/a")).unwrap();
    }
    let next = UPLOADS_PER_PRINCIPAL_MAX;
    assert_eq!(act(&mut world, ann, begin(next, "ann/a")), Err(ErrorCode::TooLarge));
    assert_eq!(act(&mut world, bob, begin(next + 1, "bob/a")), Ok(()));
    assert_eq!(act(&mut world, None, begin(next + 2, "ann/a")), Ok(()));
    check_invariants(&world.rows);
}
