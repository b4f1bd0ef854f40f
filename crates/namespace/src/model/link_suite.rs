//! Engine conformance tests for links between tenants' trees: access is checked after each step.
//!
//! A *content* is a chunk of file data, and a *copy* is one stored instance of it. Test content `n` has 100 +
//! `n` bytes. Driver methods take the number of the acting tenant (`n`), or its token, first.

use hay_common::audit::Action as AuditAction;
use hay_common::model::EntryInfo;
use hay_permissions::Relation;

use super::multi_tenant::{MultiTenant, code, tenant_id, token};
use super::*;
use crate::links::CreateLink;
use crate::permissions::{Grantee, PermissionChange, SetPermission};
use crate::shares::{Sharing, SharingChange};

pub fn permit(path: &str, to: u8, change: PermissionChange) -> Action {
    let to = Grantee::Tenant { name: tenant_id(to).to_string() };
    Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
}

pub fn grant(path: &str, to: u8, relation: Relation) -> Action {
    permit(path, to, PermissionChange::Grant { relation, expires_ms: None })
}

pub fn revoke(path: &str, to: u8) -> Action {
    permit(path, to, PermissionChange::Revoke { relation: None })
}

/// Creates a link to a path of tenant `from`. Ids are derived from `n`.
pub fn link(from: u8, source: &str, target: &str, n: u64) -> Action {
    let link = CreateLink {
        source_tree: tenant_id(from),
        source: source.to_owned(),
        target: target.to_owned(),
        relation: Relation::VIEWER,
        entry_id: EntryId::from_random(u128::from(n) << 100),
        directory_seed: (u128::from(n) << 100) + 1,
    };
    Action::Sharing(Sharing { change: SharingChange::Link(link), idempotency: None })
}

impl MultiTenant<'_> {
    /// The size of the entry that tenant `n` resolves at a path of `tree`.
    pub fn resolved_size(&self, n: u8, tree: u8, path: &str) -> Result<u64, ErrorCode> {
        let caller = Caller { token: token(n), tree: Some(tenant_id(tree)) };
        let inspect = |rows: &dyn Rows| code(query::resolve(rows, caller, path, ChunkRange::default()));
        view(self.engine, inspect).map(|(entry, _)| entry.size)
    }

    /// The paths below a directory, each with its link target, if any.
    pub fn list_with_targets(
        &self,
        n: u8,
        tree: u8,
        directory: &str,
    ) -> Result<Vec<(String, Option<String>)>, ErrorCode> {
        let caller = Caller { token: token(n), tree: Some(tenant_id(tree)) };
        let query = ListQuery { directory: directory.to_owned(), recursive: true, ..ListQuery::default() };
        let (entries, _) = view(self.engine, |rows| code(query::list(rows, caller, &query)))?;
        let with_target =
            |e: EntryInfo| (e.path, e.link.map(|link| format!("{}:{}", link.tenant_name, link.path)));
        Ok(entries.into_iter().map(with_target).collect())
    }
}

/// Runs the link conformance tests on an engine.
pub fn check_links(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 3);
    driver.put(1, "dir/f", with_copy(1, 100));
    driver.put_large(1, "dir/sub/large", &[2, 3, 4]);
    driver.put(2, "in/x", NewContent::Empty);
    let before = driver.counters();

    // To place a link in another tenant's directory, the owner needs write access there.
    assert_eq!(driver.act_in(1, 2, link(1, "dir/f", "in/f", 1)), Err(ErrorCode::NotFound));
    driver.act(2, grant("in", 1, Relation::EDITOR)).unwrap();
    driver.act_in(1, 2, link(1, "dir/f", "in/f", 2)).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "in/f"), Ok(vec![copy(100).id]));
    // To link to another tenant's directory, the receiver must already have read access.
    assert_eq!(driver.act(2, link(1, "dir", "theirs", 3)), Err(ErrorCode::NotFound));
    driver.act(1, grant("dir/", 2, Relation::VIEWER)).unwrap();
    driver.act(2, link(1, "dir", "theirs/", 4)).unwrap();
    driver.engine.restart(true);
    assert_eq!(driver.chunk_copy_ids(2, "theirs/sub/large"), driver.chunk_copy_ids(1, "dir/sub/large"));
    let expected = [("theirs/f", None), ("theirs/sub/", None), ("theirs/sub/large", None)];
    let expected = expected.map(|(path, to): (_, Option<String>)| (path.to_owned(), to));
    assert_eq!(driver.list_with_targets(2, 2, "theirs/"), Ok(expected.to_vec()));
    let after = driver.counters();
    assert_eq!(
        (after.references, after.copies),
        (before.references, before.copies),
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
    driver.act(1, delete("dir/f", false)).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "in/f"), Err(ErrorCode::LinkDangling));

    // Deleting links does not delete their targets.
    driver.act(2, delete("in/", true)).unwrap();
    driver.act(2, delete("theirs", false)).unwrap();
    assert_eq!(driver.chunk_copy_ids(1, "dir/sub/large").unwrap().len(), 3);
    assert_eq!(
        driver.share_events(2),
        [(AuditAction::CreateLink, "in/f".to_owned()), (AuditAction::CreateLink, "theirs".to_owned())]
    );
    driver.act(1, delete("dir/", true)).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
}
