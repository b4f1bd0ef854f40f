//! Engine conformance tests for users and groups: access is checked after each step.
//!
//! The helpers that build changes act on tenant 1. An *identity* is an account at an external identity
//! provider, and is mapped to a user.
//!
//! Tenants are numbered (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token, first.
//! `TOKEN` is the administrator's token. `store_file` takes a content number: content 3 has 100 + 3 bytes.

use hay_common::identity::Identity;
use hay_common::ids::KeyId;
use hay_permissions::Relation;

use super::multi_tenant::{MultiTenant, tenant_id, token, with_error_code};
use super::*;
use crate::access::permissions::{Grantee, PermissionChange, SetPermission};
use crate::features::principals::{PrincipalChange, PrincipalRef};
use crate::features::tenants::{NewKey, NewSecret};
use crate::schema::credentials::{CredentialRow, credential};
use crate::schema::provisioning::{Provisioning, provisioned_name, provisioned_tenant};

/// Checks each token row against its tenant and user, or against its credential.
pub(super) fn audit_tokens(all_rows: &MemoryRows) {
    let mut credential_count = 0;
    for (key, token) in rows_of::<TokenRow>(all_rows, Family::Token) {
        if let Some(own) = token.credential {
            // Only its parent's row follows the tenant and the user.
            let row = &all_rows[&credential(token.tenant, token.principal, &own.id)];
            assert_eq!(keys::token(&CredentialRow::decode(row).unwrap().token), key);
            credential_count += 1;
            continue;
        }
        let tenant = all_rows.get(&keys::tenant(token.tenant)).map(|row| TenantRow::decode(row).unwrap());
        let is_suspended = tenant.map(|row| row.suspended_ms.is_some());
        assert_eq!(is_suspended, Some(token.is_suspended), "suspension flag of token {key:?}");
        let user = all_rows.get(&principals::principal(token.tenant, token.principal));
        let user = user.map(|row| PrincipalRow::decode(row).unwrap()).map(|row| (row.kind, row.is_disabled));
        let copied = token.user.map(|role| (PrincipalKind::User(role), token.is_disabled));
        assert_eq!(copied, user, "a token's role or state differs from its user's");
    }
    assert_eq!(all_rows.range(keys::all(Family::Credential)).count(), credential_count);
    audit_provisioners(all_rows);
}

/// Checks that the provisioners' indexes list exactly their tenants, and that only their own keys have the role.
fn audit_provisioners(all_rows: &MemoryRows) {
    let mut provisioners: Vec<TenantId> = Vec::new();
    let mut ids: BTreeSet<keys::Key> = BTreeSet::new();
    let mut names: BTreeMap<keys::Key, TenantId> = BTreeMap::new();
    for (key, row) in rows_of::<Provisioning>(all_rows, Family::Provisioning) {
        let tenant = keys::tenant_in(&key).unwrap();
        let existing = all_rows.get(&keys::tenant(tenant)).map(|row| TenantRow::decode(row).unwrap());
        match row {
            Provisioning::Provisioner => {
                assert!(existing.is_some(), "a deleted tenant is still a provisioner");
                provisioners.push(tenant);
            }
            Provisioning::ProvisionedBy(provisioner) => {
                ids.insert(provisioned_tenant(provisioner, tenant));
                names.extend(existing.map(|row| (provisioned_name(provisioner, &row.name), tenant)));
            }
        }
    }
    let stored_ids = all_rows.range(keys::all(Family::ProvisionedTenant)).map(|(key, _)| key.clone());
    assert_eq!(stored_ids.collect::<BTreeSet<_>>(), ids);
    let stored_names = rows_of::<TenantNameRow>(all_rows, Family::ProvisionedName);
    let stored_names = stored_names.into_iter().map(|(key, row)| (key, row.tenant));
    assert_eq!(stored_names.collect::<BTreeMap<_, _>>(), names);
    for (key, token) in rows_of::<TokenRow>(all_rows, Family::Token) {
        let is_own_key = token.user.is_none() && !token.administrator;
        let has_role = is_own_key && provisioners.contains(&token.tenant);
        assert_eq!(token.provisioner, has_role, "provisioner flag of token {key:?}");
    }
}

pub fn principal_id(principal_number: u8) -> PrincipalId {
    // Shifted above the UUID's version bits.
    PrincipalId::from_random(u128::from(principal_number) << 80)
}

/// The token of a numbered user key, distinct from all tenants' own tokens.
pub fn user_token(key_number: u8) -> TokenHash {
    TokenHash([key_number; 32])
}

pub fn user(name: &str) -> PrincipalRef {
    PrincipalRef::User(name.to_owned())
}

pub fn group(name: &str) -> PrincipalRef {
    PrincipalRef::Group(name.to_owned())
}

fn in_tenant_1(change: PrincipalChange) -> Change {
    Change::Principals { tenant: tenant_id(1), change }
}

/// Creates a user or a group.
pub fn create(principal_number: u8, name: &str, kind: PrincipalKind) -> Change {
    in_tenant_1(PrincipalChange::Create { id: principal_id(principal_number), name: name.to_owned(), kind })
}

pub fn delete_principal(removed: PrincipalRef) -> Change {
    in_tenant_1(PrincipalChange::Delete(removed))
}

pub fn set_role(user: &str, role: Role) -> Change {
    in_tenant_1(PrincipalChange::SetRole { user: user.to_owned(), role })
}

/// Adds a member to a group.
pub fn add(group: &str, member: PrincipalRef) -> Change {
    in_tenant_1(PrincipalChange::AddMember { group: group.to_owned(), member })
}

/// Removes a member from a group.
pub fn remove(group: &str, member: PrincipalRef) -> Change {
    in_tenant_1(PrincipalChange::RemoveMember { group: group.to_owned(), member })
}

pub fn identity(subject: &str) -> Identity {
    Identity { issuer: "https://id.example".to_owned(), subject: subject.to_owned() }
}

/// The token hash that a gateway sends for an issuer's subject.
pub fn identity_token(subject: &str) -> TokenHash {
    TokenHash(identity(subject).token_hash())
}

pub fn add_identity(user: &str, subject: &str) -> Change {
    in_tenant_1(PrincipalChange::AddIdentity { user: user.to_owned(), identity: identity(subject) })
}

/// The secret of a numbered key, whose token is `user_token(key_number)`.
pub fn secret(key_number: u8) -> NewSecret {
    let id = KeyId::from_random(u128::from(key_number) << 64);
    NewSecret { id, token: user_token(key_number), encrypted: EncryptedSecret(vec![key_number; 3]) }
}

/// A key with the token `user_token(key_number)`, for a user or for the tenant itself.
pub fn key(key_number: u8, user: Option<&str>, access: Access) -> NewKey {
    NewKey {
        tenant: tenant_id(1),
        name: format!("token {key_number}"),
        user: user.map(str::to_owned),
        principal: principal_id(key_number + 100),
        access,
        secret: secret(key_number),
        ends_ms: None,
    }
}

pub fn create_user_key(key_number: u8, user: &str, access: Access) -> Change {
    Change::MakeKey(key(key_number, Some(user), access))
}

/// Grants `relation` on `path`.
pub fn permit(path: &str, to: Grantee, relation: Relation) -> Action {
    let change = PermissionChange::Grant { relation, expires_ms: None };
    Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
}

impl MultiTenant<'_> {
    /// Changes the first tenant's users, with the token `caller_token`.
    pub fn change_principals(
        &mut self,
        caller_token: TokenHash,
        change: Change,
    ) -> Result<Answer, ErrorCode> {
        self.act_as(caller_token, Action::Administer(Administer { change, idempotency: None }))
    }

    /// Applies an action in the tree that `caller` names.
    pub fn in_tree(&mut self, caller: Caller, action: Action) -> Result<Answer, ErrorCode> {
        let command = ClientCommand { token: caller.token, ..self.command(action) };
        match self.op(Op::ClientInTree { tree: caller.tree.unwrap(), command }) {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    /// The size of a file of `tenant`, as seen with `token`.
    pub fn visible_size(&self, token: TokenHash, tenant: u8, path: &str) -> Result<u64, ErrorCode> {
        let caller = Caller::new(token, Some(tenant_id(tenant)));
        let inspect =
            |rows: &dyn Rows| with_error_code(query::resolve(rows, caller, path, ChunkRange::default()));
        view(self.engine, inspect).map(|(entry, _)| entry.size)
    }

    /// Stores a test content at `path`, with ids that no other put uses.
    pub fn store_file(
        &mut self,
        token: TokenHash,
        path: &str,
        content_number: u64,
    ) -> Result<Answer, ErrorCode> {
        let id_seed = u128::from(content_number) << 100;
        let file = put(path, with_copy(content_number, u128::from(content_number) + 9_000));
        let file = PutFile { entry_id: EntryId::from_random(id_seed), directory_seed: id_seed + 1, ..file };
        self.act_as(token, Action::PutFile(file))
    }
}

/// Runs the user and group conformance tests on an engine.
pub fn check_principals(engine: &mut dyn Engine) {
    // The tokens of user keys 1 and 2, which are created below.
    const ANN: TokenHash = TokenHash([1; 32]);
    const EVE: TokenHash = TokenHash([2; 32]);
    let mut driver = MultiTenant::open(engine, 2);
    for (content_number, path) in (1..).zip(["d/a", "d/sub/b", "own"]) {
        driver.store_file(token(1), path, content_number).unwrap();
    }
    driver.store_file(token(2), "theirs", 4).unwrap();
    let not_found = Err(ErrorCode::NotFound);

    // `Answer::Key` carries the id of any new principal, here a user.
    assert_eq!(
        driver.change_principals(TOKEN, create(1, "ann", PrincipalKind::User(Role::Member))),
        Ok(Answer::Key { id: principal_id(1) })
    );
    driver.change_principals(TOKEN, create(2, "eve", PrincipalKind::User(Role::Manager))).unwrap();
    driver.change_principals(TOKEN, create_user_key(1, "ann", Access::Write)).unwrap();
    driver.change_principals(TOKEN, create_user_key(2, "eve", Access::Write)).unwrap();
    // A manager has full access and manages users. A new user has no access.
    assert_eq!((driver.visible_size(EVE, 1, "own"), driver.visible_size(EVE, 1, "d/a")), (Ok(103), Ok(101)));
    for path in ["d/a", "own", "d/", "", "nowhere"] {
        assert_eq!(driver.visible_size(ANN, 1, path), not_found, "{path:?}");
    }
    assert_eq!(driver.store_file(ANN, "d/new", 5), Err(ErrorCode::NotFound));
    for (caller_token, expected_error) in [(ANN, ErrorCode::Forbidden), (token(1), ErrorCode::Forbidden)] {
        assert_eq!(
            driver.change_principals(caller_token, create(9, "nine", PrincipalKind::Group)),
            Err(expected_error)
        );
    }
    driver.change_principals(EVE, create(3, "staff", PrincipalKind::Group)).unwrap();
    driver.change_principals(EVE, create(4, "all", PrincipalKind::Group)).unwrap();

    // Grant to the user directly, and through a nested group.
    driver.act(1, permit("d", Grantee::Named(user("ann")), Relation::VIEWER)).unwrap();
    driver.act(1, permit("d/sub", Grantee::Named(group("all")), Relation::EDITOR)).unwrap();
    assert_eq!(
        (driver.visible_size(ANN, 1, "d/a"), driver.visible_size(ANN, 1, "own")),
        (Ok(101), not_found)
    );
    assert_eq!(driver.store_file(ANN, "d/sub/new", 5), Err(ErrorCode::Forbidden));
    driver.change_principals(EVE, add("all", group("staff"))).unwrap();
    driver.change_principals(EVE, add("staff", user("ann"))).unwrap();
    driver.engine.restart(AFTER_CRASH);
    driver.store_file(ANN, "d/sub/new", 5).unwrap();
    assert_eq!(driver.store_file(ANN, "d/new", 6), Err(ErrorCode::Forbidden));
    driver.change_principals(EVE, remove("all", group("staff"))).unwrap();
    assert_eq!(driver.store_file(ANN, "d/sub/newer", 6), Err(ErrorCode::Forbidden));

    // A grant to another tenant applies to its managers. A grant to one of its groups applies to the group's
    // members.
    driver.act(2, permit("theirs", Grantee::Tenant { name: "t1".into() }, Relation::VIEWER)).unwrap();
    assert_eq!(
        (driver.visible_size(EVE, 2, "theirs"), driver.visible_size(ANN, 2, "theirs")),
        (Ok(104), not_found)
    );
    // `Grantee::Key` names any principal by its id, here the group `staff`.
    let staff = Grantee::Key { tenant: "t1".into(), principal: principal_id(3) };
    driver.act(2, permit("theirs", staff, Relation::VIEWER)).unwrap();
    assert_eq!(driver.visible_size(ANN, 2, "theirs"), Ok(104));

    // An external identity gives the same access as the user's key.
    assert_eq!(driver.change_principals(EVE, add_identity("ann", "a-1")), Err(ErrorCode::Forbidden));
    driver.change_principals(TOKEN, add_identity("eve", "e-1")).unwrap();
    driver.change_principals(EVE, add_identity("ann", "a-1")).unwrap();
    driver.engine.restart(AFTER_CRASH);
    assert_eq!(
        (
            driver.visible_size(identity_token("a-1"), 1, "d/a"),
            driver.visible_size(identity_token("a-1"), 1, "own")
        ),
        (Ok(101), not_found)
    );
    assert_eq!(driver.change_principals(EVE, add_identity("eve", "a-1")), Err(ErrorCode::AlreadyExists));

    // Access ends as soon as the deletion or role change commits.
    driver.change_principals(EVE, delete_principal(group("staff"))).unwrap();
    assert_eq!(driver.visible_size(ANN, 2, "theirs"), not_found);
    driver.change_principals(TOKEN, set_role("eve", Role::Member)).unwrap();
    assert_eq!(
        (driver.visible_size(EVE, 1, "own"), driver.visible_size(EVE, 2, "theirs")),
        (not_found, not_found)
    );
    driver.change_principals(TOKEN, delete_principal(user("ann"))).unwrap();
    for removed_token in [ANN, identity_token("a-1")] {
        assert_eq!(driver.visible_size(removed_token, 1, "d/a"), Err(ErrorCode::Unauthenticated));
    }
    driver.change_principals(TOKEN, create(5, "ann", PrincipalKind::User(Role::Member))).unwrap();
    driver.change_principals(TOKEN, create_user_key(1, "ann", Access::Write)).unwrap();
    driver.change_principals(TOKEN, add_identity("ann", "a-1")).unwrap();
    for reused_token in [ANN, identity_token("a-1")] {
        assert_eq!(
            driver.visible_size(reused_token, 1, "d/a"),
            not_found,
            "a reused name inherits no access"
        );
    }

    driver.administer(Change::SuspendTenant { tenant: tenant_id(1) }).unwrap();
    driver.administer(Change::RenameTenant { tenant: tenant_id(1), name: "renamed".to_owned() }).unwrap();
    driver.engine.restart(AFTER_CRASH);
    for tenant_token in [ANN, identity_token("a-1"), token(1)] {
        assert_eq!(driver.visible_size(tenant_token, 1, "own"), Err(ErrorCode::Forbidden));
    }
    driver.administer(Change::ResumeTenant { tenant: tenant_id(1) }).unwrap();
    assert_eq!(
        (driver.visible_size(token(1), 1, "own"), driver.visible_size(ANN, 1, "own")),
        (Ok(103), not_found)
    );

    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    for removed_token in [ANN, identity_token("a-1")] {
        assert_eq!(driver.visible_size(removed_token, 2, "theirs"), Err(ErrorCode::Unauthenticated));
    }
    driver.sweep();
    let all_rows = dump(driver.engine);
    for family in
        [Family::Principal, Family::PrincipalName, Family::Identity, Family::Grant, Family::GrantIndex]
    {
        let row_count = all_rows.range(keys::all(family)).count();
        assert_eq!(row_count, 0, "rows of {family:?} are left");
    }
}
