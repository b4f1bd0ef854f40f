//! Tests of the mount path that an invitation reserves.

use hay_permissions::Relation;

use super::*;
use crate::model::linked::{grant, link};
use crate::model::market::{Market, of, share_of, token};
use crate::model::spaces::{SPACE, admit, create, file, join, space};
use crate::schema::values::LogTimeRow;
use crate::spaces::{RESERVED_SINCE, SpaceDeed};

fn invite(market: &mut Market<'_>) {
    market.act(1, create("c", of(SPACE), &[(2, None)], 1)).unwrap();
}

fn rename(from: &str, to: &str) -> Action {
    Action::Rename(Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        at_once: 10,
        idempotency: None,
    })
}

/// The message with which the check before a put refuses tenant `n` in the tree of tenant 2.
fn refusal(market: &Market<'_>, n: u8, path: &str) -> String {
    let (caller, wanted) = (Caller { token: token(n), tree: Some(of(2)) }, put(path, NewContent::Empty));
    match view(market.engine, |rows| query::check_put(rows, caller, &wanted, None, None)) {
        Err(Refusal::Failure(failure)) => failure.message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_invitation_reserves_a_free_mount_path_until_it_is_answered() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    invite(&mut market);
    market.put(2, "dir/own", NewContent::Empty);
    market.put(3, "theirs", NewContent::Empty);
    market.act(3, grant("theirs", 2, Relation::VIEWER)).unwrap();
    market.share(3, share_of("theirs", 1)).unwrap();
    for action in [
        file("shared/c", 20),
        file("shared/c/deep/f", 21),
        rename("dir/", "shared/c/"),
        rename("dir/own", "shared/c/own"),
        link(3, "theirs", "shared/c/link", 22),
    ] {
        assert_eq!(market.act(2, action.clone()), Err(ErrorCode::Forbidden), "{action:?}");
    }
    assert_eq!(market.import(2, 1, "shared/c/imported"), Err(ErrorCode::Forbidden));
    assert!(refusal(&market, 2, "shared/c/f").contains("`hay namespace join c`"));

    // A grantee cannot take the name either, and is not told about the invitation.
    market.act(2, grant("", 3, Relation::EDITOR)).unwrap();
    assert_eq!(market.act_in(3, 2, file("shared/c/f", 23)), Err(ErrorCode::Forbidden));
    assert!(!refusal(&market, 3, "shared/c/f").contains("namespace"));

    // Other names and other tenants are unaffected, and declining frees the name.
    market.act(2, file("shared/cc/f", 24)).unwrap();
    market.act(3, file("shared/c/f", 25)).unwrap();
    market.act(2, space("c", SpaceDeed::Leave)).unwrap();
    market.act(2, file("shared/c/f", 26)).unwrap();
}

#[test]
fn an_invitation_neither_blocks_nor_captures_an_existing_directory() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.act(2, file("shared/c/old", 20)).unwrap();
    invite(&mut market);
    market.act(2, file("shared/c/deep/new", 21)).unwrap();
    market.act(2, rename("shared/c/old", "shared/c/older")).unwrap();
    assert_eq!(market.act(2, join("c", 2)), Err(ErrorCode::AlreadyExists));
    assert_eq!(market.by(TOKEN, admit("c", 2, None, 3)), Err(ErrorCode::AlreadyExists));
    assert_eq!(
        (market.leads(2, "shared/c/older"), market.finds(2, 2, "shared/c/older")),
        (Ok(None), Ok(120))
    );
    assert_eq!(market.finds(1, 1, "shared/c/older"), Err(ErrorCode::NotFound));

    market.act(2, rename("shared/c/", "mine/")).unwrap();
    market.act(2, join("c", 4)).unwrap();
    assert_eq!(market.finds(2, 2, "mine/deep/new"), Ok(121));
}

#[test]
fn an_invitation_does_not_block_writes_through_a_link_named_shared() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.put(3, "dir/c/f", NewContent::Empty);
    market.act(3, grant("dir", 2, Relation::EDITOR)).unwrap();
    market.act(2, link(3, "dir/", "shared", 20)).unwrap();
    invite(&mut market);
    // On `is_link`, the gateway retries at the link's target.
    assert_eq!(market.act(2, file("shared/c/f", 21)), Err(ErrorCode::IsLink));
}

#[test]
fn earlier_versions_reserve_nothing() {
    let mut rows = MemoryRows::new();
    invite(&mut Market::open(&mut rows, 2));
    rows.insert(keys::log_time(), LogTimeRow { ms: START_MS, version: RESERVED_SINCE - 1 }.encode());
    let (session, action) = (SessionId::from_random(9), file("shared/c/f", 20));
    let op = Op::Client(ClientCommand { token: token(2), session, sequence: 100, action });
    let replies = Engine::apply(&mut rows, &[Proposal { wall_ms: START_MS, op }]);
    assert!(matches!(replies[..], [Reply::Client(Ok(_))]), "{replies:?}");
}
