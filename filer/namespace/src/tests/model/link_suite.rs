//! Engine conformance tests for links between tenants' trees: access is checked after each step.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. `references` counts the uses of contents by files.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `act_in(1, 2, ..)` acts as tenant 1 in the tree of tenant 2.

use hay_common::audit::Action as AuditAction;
use hay_common::model::EntryInfo;
use hay_permissions::Relation;

use super::multi_tenant::{MultiTenant, tenant_id, token, with_error_code};
use super::*;
use crate::access::permissions::{Grantee, PermissionChange, SetPermission};
use crate::features::links::CreateLink;
use crate::features::shares::{Sharing, SharingChange};

/// Changes the permissions of tenant `grantee` on `path`.
pub fn permit(path: &str, grantee: u8, change: PermissionChange) -> Action {
    let to = Grantee::Tenant { name: tenant_id(grantee).to_string() };
    Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
}

pub fn grant(path: &str, grantee: u8, relation: Relation) -> Action {
    permit(path, grantee, PermissionChange::Grant { relation, expires_ms: None })
}

pub fn revoke(path: &str, grantee: u8) -> Action {
    permit(path, grantee, PermissionChange::Revoke { relation: None })
}

/// Creates a link at `target` that points to `source` in the tree of `source_tenant`. Ids are derived from
/// `id_seed`, which must differ between calls.
pub fn link(source_tenant: u8, source: &str, target: &str, id_seed: u64) -> Action {
    let link = CreateLink {
        source_tree: tenant_id(source_tenant),
        source: source.to_owned(),
        target: target.to_owned(),
        relation: Relation::VIEWER,
        entry_id: EntryId::from_random(u128::from(id_seed) << 100),
        directory_seed: (u128::from(id_seed) << 100) + 1,
    };
    Action::Sharing(Sharing { change: SharingChange::Link(link), idempotency: None })
}

impl MultiTenant<'_> {
    /// The size of the entry that `tenant` resolves at a path of `tree`.
    pub fn resolved_size(&self, tenant: u8, tree: u8, path: &str) -> Result<u64, ErrorCode> {
        let caller = Caller::new(token(tenant), Some(tenant_id(tree)));
        let inspect =
            |rows: &dyn Rows| with_error_code(query::resolve(rows, caller, path, ChunkRange::default()));
        view(self.engine, inspect).map(|(entry, _)| entry.size)
    }

    /// The paths below a directory, each with the tenant and path that it links to, if any.
    pub fn list_with_targets(
        &self,
        tenant: u8,
        tree: u8,
        directory: &str,
    ) -> Result<Vec<(String, Option<String>)>, ErrorCode> {
        let caller = Caller::new(token(tenant), Some(tenant_id(tree)));
        let query = ListQuery { directory: directory.to_owned(), recursive: true, ..ListQuery::default() };
        let (entries, _) = view(self.engine, |rows| with_error_code(query::list(rows, caller, &query)))?;
        let with_target = |entry: EntryInfo| {
            (entry.path, entry.link.map(|link| format!("{}:{}", link.tenant_name, link.path)))
        };
        Ok(entries.into_iter().map(with_target).collect())
    }
}

/// Runs the link conformance tests on an engine.
pub fn check_links(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 3);
    driver.put(1, "dir/f", with_copy(1, 100));
    driver.put_large(1, "dir/sub/large", &[2, 3, 4]);
    driver.put(2, "in/x", NewContent::Empty);
    let counters_before = driver.counters();

    // To place a link in another tenant's directory, the owner needs write access there.
    assert_eq!(driver.act_in(1, 2, link(1, "dir/f", "in/f", 1)), Err(ErrorCode::NotFound));
    driver.act(2, grant("in", 1, Relation::EDITOR)).unwrap();
    driver.act_in(1, 2, link(1, "dir/f", "in/f", 2)).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "in/f"), Ok(vec![copy(100).id]));
    // To link to another tenant's directory, the receiver must already have read access.
    assert_eq!(driver.act(2, link(1, "dir", "theirs", 3)), Err(ErrorCode::NotFound));
    driver.act(1, grant("dir/", 2, Relation::VIEWER)).unwrap();
    driver.act(2, link(1, "dir", "theirs/", 4)).unwrap();
    driver.engine.restart(AFTER_CRASH);
    assert_eq!(driver.chunk_copy_ids(2, "theirs/sub/large"), driver.chunk_copy_ids(1, "dir/sub/large"));
    let expected = [("theirs/f", None), ("theirs/sub/", None), ("theirs/sub/large", None)];
    let expected = expected.map(|(path, links_to): (_, Option<String>)| (path.to_owned(), links_to));
    assert_eq!(driver.list_with_targets(2, 2, "theirs/"), Ok(expected.to_vec()));
    let counters_after = driver.counters();
    assert_eq!(
        (counters_after.references, counters_after.copies),
        (counters_before.references, counters_before.copies),
        "the link adds no references"
    );

    // The owner's changes are visible immediately.
    driver.put(1, "dir/f", with_copy(7, 700));
    assert_eq!(driver.chunk_copy_ids(2, "in/f"), Ok(vec![copy(700).id]));
    driver.act(1, revoke("dir", 2)).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "theirs/sub/large"), Err(ErrorCode::LinkRevoked));
    assert!(
        driver.chunk_copy_ids(2, "in/f").is_ok() && driver.chunk_copy_ids(2, "theirs/f").is_ok(),
        "the file has its own grant"
    );
    driver.act(1, delete("dir/f", NOT_RECURSIVE)).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "in/f"), Err(ErrorCode::LinkDangling));

    // Deleting links does not delete their targets.
    driver.act(2, delete("in/", RECURSIVE)).unwrap();
    driver.act(2, delete("theirs", NOT_RECURSIVE)).unwrap();
    assert_eq!(driver.chunk_copy_ids(1, "dir/sub/large").unwrap().len(), 3);
    assert_eq!(
        driver.share_events(2),
        [(AuditAction::CreateLink, "in/f".to_owned()), (AuditAction::CreateLink, "theirs".to_owned())]
    );
    driver.act(1, delete("dir/", RECURSIVE)).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
}
