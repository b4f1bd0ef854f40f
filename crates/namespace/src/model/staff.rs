//! Engine conformance tests for users and groups: access is checked after each step.

use hay_common::identity::Identity;
use hay_common::ids::KeyId;
use hay_permissions::Relation;

use super::market::{Market, code, of, token};
use super::*;
use crate::people::{Named, PeopleChange};
use crate::permissions::{Grantee, Permit, PermitChange};
use crate::tenants::{NewKey, NewSecret};

pub fn person(n: u8) -> PrincipalId {
    // Shifted above the UUID's version bits.
    PrincipalId::from_random(u128::from(n) << 80)
}

/// User token `n`, distinct from all tenants' own tokens.
pub fn card(n: u8) -> TokenHash {
    TokenHash([n; 32])
}

pub fn user(name: &str) -> Named {
    Named::User(name.to_owned())
}

pub fn group(name: &str) -> Named {
    Named::Group(name.to_owned())
}

fn in_first(change: PeopleChange) -> Change {
    Change::People { tenant: of(1), change }
}

pub fn create(n: u8, name: &str, sort: Sort) -> Change {
    in_first(PeopleChange::Create { id: person(n), name: name.to_owned(), sort })
}

pub fn delete_principal(gone: Named) -> Change {
    in_first(PeopleChange::Delete(gone))
}

pub fn set_role(user: &str, role: Role) -> Change {
    in_first(PeopleChange::SetRole { user: user.to_owned(), role })
}

pub fn add(group: &str, member: Named) -> Change {
    in_first(PeopleChange::AddMember { group: group.to_owned(), member })
}

pub fn remove(group: &str, member: Named) -> Change {
    in_first(PeopleChange::RemoveMember { group: group.to_owned(), member })
}

pub fn identity(subject: &str) -> Identity {
    Identity { issuer: "https://id.example".to_owned(), subject: subject.to_owned() }
}

/// The token hash that a gateway sends for an issuer's subject.
pub fn shown(subject: &str) -> TokenHash {
    TokenHash(identity(subject).token_hash())
}

pub fn call(user: &str, subject: &str) -> Change {
    in_first(PeopleChange::AddIdentity { user: user.to_owned(), identity: identity(subject) })
}

/// Secret `n`, whose token is `card(n)`.
pub fn secret(n: u8) -> NewSecret {
    let id = KeyId::from_random(u128::from(n) << 64);
    NewSecret { id, token: card(n), sealed: Sealed(vec![n; 3]) }
}

/// A key with the token `card(n)`, for a user or for the tenant itself.
pub fn key(n: u8, user: Option<&str>, access: Access) -> NewKey {
    NewKey {
        tenant: of(1),
        name: format!("card {n}"),
        user: user.map(str::to_owned),
        principal: person(n + 100),
        access,
        secret: secret(n),
        ends_ms: None,
    }
}

pub fn give(n: u8, user: &str, access: Access) -> Change {
    Change::MakeKey(key(n, Some(user), access))
}

pub fn permit(path: &str, to: Grantee, relation: Relation) -> Action {
    let change = PermitChange::Grant { relation, expires_ms: None };
    Action::Permit(Permit { path: path.to_owned(), to, change, idempotency: None })
}

impl Market<'_> {
    /// Changes the first tenant's users, with the token `by`.
    pub fn people(&mut self, by: TokenHash, change: Change) -> Result<Answer, ErrorCode> {
        self.by(by, Action::Administer(Administer { change, idempotency: None }))
    }

    /// Applies an action in the tree that `caller` names.
    pub fn in_tree(&mut self, caller: Caller, action: Action) -> Result<Answer, ErrorCode> {
        let command = ClientCommand { token: caller.token, ..self.command(action) };
        match self.op(Op::ClientIn { tree: caller.tree.unwrap(), command }) {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    /// The size of a file of tenant `n`, as seen with `token`.
    pub fn sees(&self, token: TokenHash, n: u8, path: &str) -> Result<u64, ErrorCode> {
        let caller = Caller { token, tree: Some(of(n)) };
        let look = |rows: &dyn Rows| code(query::resolve(rows, caller, path, WantedChunks::default()));
        view(self.engine, look).map(|(entry, _)| entry.size)
    }

    /// Stores content number `content` at `path`, with ids that no other put uses.
    pub fn stores(&mut self, token: TokenHash, path: &str, content: u64) -> Result<Answer, ErrorCode> {
        let ids = u128::from(content) << 100;
        let file = put(path, with_copy(content, u128::from(content) + 9_000));
        let file = PutFile { entry_id: EntryId::from_random(ids), directory_seed: ids + 1, ..file };
        self.by(token, Action::PutFile(file))
    }
}

/// Runs the user and group conformance tests on an engine.
pub fn lets_users_in(engine: &mut dyn Engine) {
    const ANN: TokenHash = TokenHash([1; 32]);
    const EVE: TokenHash = TokenHash([2; 32]);
    let mut market = Market::open(engine, 2);
    for (n, path) in (1..).zip(["d/a", "d/sub/b", "own"]) {
        market.stores(token(1), path, n).unwrap();
    }
    market.stores(token(2), "theirs", 4).unwrap();
    let nothing = Err(ErrorCode::NotFound);

    assert_eq!(
        market.people(TOKEN, create(1, "ann", Sort::User(Role::Member))),
        Ok(Answer::Key { id: person(1) })
    );
    market.people(TOKEN, create(2, "eve", Sort::User(Role::Manager))).unwrap();
    market.people(TOKEN, give(1, "ann", Access::Write)).unwrap();
    market.people(TOKEN, give(2, "eve", Access::Write)).unwrap();
    // A manager has full access and manages users. A new user has no access.
    assert_eq!((market.sees(EVE, 1, "own"), market.sees(EVE, 1, "d/a")), (Ok(103), Ok(101)));
    for path in ["d/a", "own", "d/", "", "nowhere"] {
        assert_eq!(market.sees(ANN, 1, path), nothing, "{path:?}");
    }
    assert_eq!(market.stores(ANN, "d/new", 5), Err(ErrorCode::NotFound));
    for (by, refused) in [(ANN, ErrorCode::Forbidden), (token(1), ErrorCode::Forbidden)] {
        assert_eq!(market.people(by, create(9, "nine", Sort::Group)), Err(refused));
    }
    market.people(EVE, create(3, "staff", Sort::Group)).unwrap();
    market.people(EVE, create(4, "all", Sort::Group)).unwrap();

    // Grant to the user directly, and through a nested group.
    market.act(1, permit("d", Grantee::Named(user("ann")), Relation::VIEWER)).unwrap();
    market.act(1, permit("d/sub", Grantee::Named(group("all")), Relation::EDITOR)).unwrap();
    assert_eq!((market.sees(ANN, 1, "d/a"), market.sees(ANN, 1, "own")), (Ok(101), nothing));
    assert_eq!(market.stores(ANN, "d/sub/new", 5), Err(ErrorCode::Forbidden));
    market.people(EVE, add("all", group("staff"))).unwrap();
    market.people(EVE, add("staff", user("ann"))).unwrap();
    market.engine.restart(true);
    market.stores(ANN, "d/sub/new", 5).unwrap();
    assert_eq!(market.stores(ANN, "d/new", 6), Err(ErrorCode::Forbidden));
    market.people(EVE, remove("all", group("staff"))).unwrap();
    assert_eq!(market.stores(ANN, "d/sub/newer", 6), Err(ErrorCode::Forbidden));

    // A grant to another tenant applies to its managers. A grant to one of its groups applies to the group's
    // members.
    market.act(2, permit("theirs", Grantee::Tenant { name: "t1".into() }, Relation::VIEWER)).unwrap();
    assert_eq!((market.sees(EVE, 2, "theirs"), market.sees(ANN, 2, "theirs")), (Ok(104), nothing));
    let staff = Grantee::Key { tenant: "t1".into(), principal: person(3) };
    market.act(2, permit("theirs", staff, Relation::VIEWER)).unwrap();
    assert_eq!(market.sees(ANN, 2, "theirs"), Ok(104));

    // An external identity gives the same access as the user's key.
    assert_eq!(market.people(EVE, call("ann", "a-1")), Err(ErrorCode::Forbidden));
    market.people(TOKEN, call("eve", "e-1")).unwrap();
    market.people(EVE, call("ann", "a-1")).unwrap();
    market.engine.restart(true);
    assert_eq!(
        (market.sees(shown("a-1"), 1, "d/a"), market.sees(shown("a-1"), 1, "own")),
        (Ok(101), nothing)
    );
    assert_eq!(market.people(EVE, call("eve", "a-1")), Err(ErrorCode::AlreadyExists));

    // Access ends with the commit.
    market.people(EVE, delete_principal(group("staff"))).unwrap();
    assert_eq!(market.sees(ANN, 2, "theirs"), nothing);
    market.people(TOKEN, set_role("eve", Role::Member)).unwrap();
    assert_eq!((market.sees(EVE, 1, "own"), market.sees(EVE, 2, "theirs")), (nothing, nothing));
    market.people(TOKEN, delete_principal(user("ann"))).unwrap();
    for gone in [ANN, shown("a-1")] {
        assert_eq!(market.sees(gone, 1, "d/a"), Err(ErrorCode::Unauthenticated));
    }
    market.people(TOKEN, create(5, "ann", Sort::User(Role::Member))).unwrap();
    market.people(TOKEN, give(1, "ann", Access::Write)).unwrap();
    market.people(TOKEN, call("ann", "a-1")).unwrap();
    for again in [ANN, shown("a-1")] {
        assert_eq!(market.sees(again, 1, "d/a"), nothing, "a name brings nothing with it");
    }

    market.administer(Change::SuspendTenant { tenant: of(1) }).unwrap();
    market.administer(Change::RenameTenant { tenant: of(1), name: "renamed".to_owned() }).unwrap();
    market.engine.restart(true);
    for mine in [ANN, shown("a-1"), token(1)] {
        assert_eq!(market.sees(mine, 1, "own"), Err(ErrorCode::Forbidden));
    }
    market.administer(Change::ResumeTenant { tenant: of(1) }).unwrap();
    assert_eq!((market.sees(token(1), 1, "own"), market.sees(ANN, 1, "own")), (Ok(103), nothing));

    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    for gone in [ANN, shown("a-1")] {
        assert_eq!(market.sees(gone, 2, "theirs"), Err(ErrorCode::Unauthenticated));
    }
    market.sweep();
    let all = dump(market.engine);
    for family in [Family::Principal, Family::PrincipalName, Family::Identity, Family::Grant, Family::Held] {
        let left = all.range(keys::all(family)).count();
        assert_eq!(left, 0, "rows of {family:?} are left");
    }
}
