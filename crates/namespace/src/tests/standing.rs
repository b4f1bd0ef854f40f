//! Tests of suspending and renaming tenants.

use hay_permissions::Relation;

use super::*;
use crate::model::market::{Market, of, share_of, token as own};
use crate::model::staff::{card, create, give, key, permit, secret};
use crate::permissions::Grantee;

fn tenant_of_name(name: &str) -> Grantee {
    Grantee::Tenant { name: name.to_owned() }
}

fn rename(n: u8, name: &str) -> Change {
    Change::RenameTenant { tenant: of(n), name: name.to_owned() }
}

#[test]
fn a_suspended_tenant_is_closed_to_all_but_administrators() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 2);
    market.people(TOKEN, create(1, "ann", Sort::User(Role::Manager))).unwrap();
    market.people(TOKEN, give(1, "ann", Access::Write)).unwrap();
    market.stores(own(1), "d/f", 1).unwrap();
    market.stores(own(1), "d/g", 2).unwrap();
    market.stores(own(2), "theirs", 3).unwrap();
    market.act(1, permit("d", tenant_of_name("t2"), Relation::VIEWER)).unwrap();
    market.act(2, permit("theirs", tenant_of_name("t1"), Relation::VIEWER)).unwrap();
    market.share(1, share_of("d/", 1)).unwrap();
    market.import(2, 1, "first").unwrap();
    let (under_way, _, more) = market.import_by(2, 1, "second", (None, 1)).unwrap();
    assert!(more);

    let suspend = Change::SuspendTenant { tenant: of(1) };
    assert_eq!(market.people(card(1), suspend.clone()), Err(ErrorCode::Forbidden));
    let done = Ok(Answer::Tenant { id: of(1) });
    assert_eq!(market.administer(suspend.clone()), done);
    // Repeating the command changes nothing.
    assert_eq!(market.administer(suspend), done);
    let refused = Err(ErrorCode::Forbidden);
    for token in [own(1), card(1)] {
        assert_eq!((market.sees(token, 1, "d/f"), market.sees(token, 2, "theirs")), (refused, refused));
        assert_eq!(market.stores(token, "new", 4), Err(ErrorCode::Forbidden));
    }
    // Secrets created during the suspension are refused too, whether new or rotated.
    market.administer(Change::MakeKey(key(2, None, Access::Read))).unwrap();
    let name = "card 1".to_owned();
    let rotate = Change::RotateKey { tenant: of(1), name, secret: secret(3), overlap_ms: 1_000 };
    market.administer(rotate).unwrap();
    for n in 1..=3 {
        assert_eq!(market.sees(card(n), 1, "d/f"), refused);
    }
    assert_eq!(market.sees(own(2), 1, "d/f"), Err(ErrorCode::NotFound));
    assert_eq!(market.import(2, 1, "third"), Err(ErrorCode::NotFound));
    assert_eq!(market.go_on(2, under_way, 100), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(market.reads(2, "first/f").map(|copies| copies.len()), Ok(1));
    assert_eq!(market.sees(TOKEN, 1, "d/f"), Ok(101));

    market.administer(Change::ResumeTenant { tenant: of(1) }).unwrap();
    for token in [own(1), card(1), card(2), card(3), own(2)] {
        assert_eq!(market.sees(token, 1, "d/f"), Ok(101));
    }
    assert_eq!(market.sees(own(1), 2, "theirs"), Ok(103));
    market.go_on(2, under_way, 100).unwrap();
    market.administer(Change::SuspendTenant { tenant: of(1) }).unwrap();
    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    market.sweep();
}

#[test]
fn a_name_brings_nothing_with_it() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.stores(own(1), "f", 1).unwrap();
    market.stores(own(2), "g", 2).unwrap();
    market.act(2, permit("g", tenant_of_name("t1"), Relation::VIEWER)).unwrap();
    let for_first = crate::shares::CreateShare { allowed: vec!["t1".to_owned()], ..share_of("g", 1) };
    market.share(2, for_first).unwrap();

    for (name, refused) in [("t2", ErrorCode::AlreadyExists), ("a/b", ErrorCode::InvalidArgument)] {
        assert_eq!(market.administer(rename(1, name)), Err(refused));
    }
    assert_eq!(market.people(own(1), rename(1, "new")), Err(ErrorCode::Forbidden));
    assert_eq!(market.administer(rename(1, "new")), Ok(Answer::Tenant { id: of(1) }));
    assert_eq!(market.administer(rename(1, "new")), Ok(Answer::Tenant { id: of(1) }));
    // Another tenant takes the old name.
    market.administer(rename(3, "t1")).unwrap();
    assert_eq!((market.sees(own(1), 1, "f"), market.sees(own(1), 2, "g")), (Ok(101), Ok(102)));
    assert_eq!(market.sees(own(3), 2, "g"), Err(ErrorCode::NotFound));
    assert_eq!(market.sees(own(3), 3, "f"), Err(ErrorCode::NotFound));
    assert_eq!(market.import(3, 1, "in"), Err(ErrorCode::Forbidden));
    market.import(1, 1, "in").unwrap();
    // A new grant by name goes to the name's current holder.
    market.act(1, permit("f", tenant_of_name("t1"), Relation::VIEWER)).unwrap();
    assert_eq!(market.sees(own(3), 1, "f"), Ok(101));
}

#[test]
fn the_administrators_tenant_stays_open_and_keeps_its_name() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 0);
    let tenant = tenant();
    for change in [
        Change::SuspendTenant { tenant },
        Change::ResumeTenant { tenant },
        Change::RenameTenant { tenant, name: "new".to_owned() },
    ] {
        assert_eq!(market.administer(change), Err(ErrorCode::PreconditionFailed));
    }
}
