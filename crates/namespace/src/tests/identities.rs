//! Tests of OpenID Connect identities: which user one maps to, and who may set that.

use hay_common::audit::{Action as Deed, Chain, Record, Stream};
use hay_common::identity::Identity;
use hay_common::limits::IDENTITY_BYTES_MAX;

use super::tenants::code;
use super::*;
use crate::apply::{Refusal, authenticate};
use crate::limits::IDENTITIES_PER_USER_MAX;
use crate::model::audited::verified;
use crate::model::market::{Market, of};
use crate::model::staff::{call, card, create, give, identity, set_role, shown};
use crate::people::PeopleChange;
use crate::people::query::{WhichPeople, people};
use crate::schema::keys::Family;

fn uncall(user: &str, subject: &str) -> Change {
    let change = PeopleChange::RemoveIdentity { user: user.to_owned(), identity: identity(subject) };
    Change::People { tenant: of(1), change }
}

/// The first tenant with its manager `eve`, who has the token `card(2)`, and the user `ann`, who has none.
fn managed(rows: &mut MemoryRows) -> Market<'_> {
    let mut market = Market::open(rows, 2);
    market.people(TOKEN, create(2, "eve", Sort::User(Role::Manager))).unwrap();
    market.people(TOKEN, give(2, "eve", Access::Write)).unwrap();
    market.people(card(2), create(1, "ann", Sort::User(Role::Member))).unwrap();
    market.people(TOKEN, call("eve", "eve")).unwrap();
    market
}

#[test]
fn no_tenant_claims_the_people_of_an_issuer_before_an_administrator_names_one() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    let of_other = Identity { issuer: "https://other.example".to_owned(), subject: "b".to_owned() };
    let claim = |identity| PeopleChange::AddIdentity { user: "ann".to_owned(), identity };
    let claim = Change::People { tenant: of(1), change: claim(of_other.clone()) };
    assert_eq!(market.people(card(2), claim.clone()), Err(ErrorCode::Forbidden));
    market.people(TOKEN, claim.clone()).unwrap();
    let another = Identity { subject: "c".to_owned(), ..of_other };
    let change = PeopleChange::AddIdentity { user: "eve".to_owned(), identity: another };
    market.people(card(2), Change::People { tenant: of(1), change }).unwrap();
}

#[test]
fn an_identity_is_one_users_alone_and_managers_say_whose() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), call("ann", "a-1")).unwrap();
    let named = |issuer: &str, subject: &str| {
        let identity = Identity { issuer: issuer.to_owned(), subject: subject.to_owned() };
        let change = PeopleChange::AddIdentity { user: "ann".to_owned(), identity };
        Change::People { tenant: of(1), change }
    };
    let long = "x".repeat(IDENTITY_BYTES_MAX + 1);
    for (wanted, refused) in [
        (call("ann", "a-1"), ErrorCode::AlreadyExists),
        (call("eve", "a-1"), ErrorCode::AlreadyExists),
        (call("nobody", "a-2"), ErrorCode::NotFound),
        (uncall("eve", "a-1"), ErrorCode::NotFound),
        (uncall("ann", "a-2"), ErrorCode::NotFound),
        (named("", "a"), ErrorCode::InvalidArgument),
        (named("i", ""), ErrorCode::InvalidArgument),
        (named("i", &long), ErrorCode::InvalidArgument),
        // With a NUL byte, it could have the same hash as another identity.
        (named("https://id.example\0a", "1"), ErrorCode::InvalidArgument),
    ] {
        let before = dump(market.engine);
        assert_eq!(market.people(card(2), wanted.clone()), Err(refused), "{wanted:?}");
        assert_eq!(dump(market.engine), before);
    }
    // An identity gets its user's role, and follows when that changes.
    assert_eq!(market.people(shown("a-1"), call("ann", "a-2")), Err(ErrorCode::Forbidden));
    market.people(card(2), set_role("ann", Role::Manager)).unwrap();
    market.people(shown("a-1"), call("ann", "a-2")).unwrap();
    for n in 3..=IDENTITIES_PER_USER_MAX {
        market.people(card(2), call("ann", &format!("a-{n}"))).unwrap();
    }
    assert_eq!(market.people(card(2), call("ann", "more")), Err(ErrorCode::TooLarge));

    market.people(card(2), uncall("ann", "a-1")).unwrap();
    assert_eq!(market.sees(shown("a-1"), 1, ""), Err(ErrorCode::Unauthenticated));
    assert_eq!(market.sees(shown("a-2"), 1, ""), Ok(0));
    view(market.engine, |rows| {
        let which = WhichPeople::User("ann".to_owned());
        let (found, next) = code(people(rows, &card(2), of(1), &which, (&[], 0))).unwrap();
        let [(_, row, identities)] = &found[..] else { panic!("one user, and not {found:?}") };
        assert_eq!((row.name.as_str(), next), ("ann", None));
        assert_eq!(identities.len(), IDENTITIES_PER_USER_MAX - 1);
        assert!(identities.iter().any(|row| row.identity == identity("a-2")));
    });
    market.people(card(2), call("eve", "a-1")).unwrap();

    let log = verified(&rows, 0);
    let told = log[&Chain { tenant: of(1), stream: Stream::Permissions }].as_ref().unwrap();
    let told = |action| {
        let is_it = |record: &&Record| record.event.action == action && record.event.object == "ann";
        told.iter().find(is_it).unwrap().event.clone()
    };
    let (added, removed) = (told(Deed::AddIdentity), told(Deed::RemoveIdentity));
    assert_eq!((added.object.as_str(), removed.object.as_str()), ("ann", "ann"));
    assert_eq!((added.detail.as_str(), &removed.detail), ("a-1 of https://id.example", &added.detail));
}

#[test]
fn whose_an_identity_is_only_administrators_are_told() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), call("ann", "a-1")).unwrap();
    for (by, is_told) in [(TOKEN, true), (card(2), false)] {
        let change = call("eve", "a-1");
        let command = ClientCommand {
            token: by,
            ..market.command(Action::Administer(Administer { change, idempotency: None }))
        };
        let Reply::Client(Err(refused)) = market.op(Op::Client(command)) else { panic!("two have it") };
        assert_eq!(refused.message.contains("user ann of tenant \"t1\""), is_told, "{refused}");
    }
}

#[test]
fn identities_are_closed_with_their_tenant_and_leave_nothing() {
    let mut rows = MemoryRows::new();
    let mut market = managed(&mut rows);
    market.people(card(2), call("eve", "e")).unwrap();
    let asked = |market: &Market<'_>, subject: &str| {
        view(market.engine, |rows| match authenticate(rows, &shown(subject)) {
            Ok(who) => Ok(who.user),
            Err(Refusal::Failure(failure)) => Err(failure.code),
            Err(Refusal::Rows(error)) => panic!("{error}"),
        })
    };
    market.administer(Change::SuspendTenant { tenant: of(1) }).unwrap();
    // An identity added during the suspension is disabled too.
    market.people(TOKEN, call("ann", "a")).unwrap();
    for subject in ["e", "a"] {
        assert_eq!(asked(&market, subject), Err(ErrorCode::Forbidden), "{subject}");
    }
    market.administer(Change::ResumeTenant { tenant: of(1) }).unwrap();
    assert_eq!((asked(&market, "e"), asked(&market, "a")), (Ok(Some(Role::Manager)), Ok(Some(Role::Member))));
    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    assert_eq!(asked(&market, "e"), Err(ErrorCode::Unauthenticated));
    assert_eq!(dump(market.engine).range(keys::all(Family::Identity)).count(), 0);
}
