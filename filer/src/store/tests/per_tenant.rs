//! Tests that a deleted tenant's column family is dropped.

use hay_common::ids::{EntryId, TenantId};
use hay_namespace::command::{Administer, Change};

use super::*;

#[test]
fn deleted_tenant_loses_its_column_family() {
    let dir = tempfile::tempdir().unwrap();
    let mut engine = TestStore::open_in(PathIndexMode::RocksDbPerTenant, &dir.path().join("filer"));
    engine.apply(&commands(0));
    let families = || {
        let inside = std::fs::read_dir(dir.path().join("filer")).unwrap().map(|entry| entry.unwrap().path());
        let mut databases = inside.filter(|path| path.join("CURRENT").is_file());
        rocksdb::DB::list_cf(&rocksdb::Options::default(), databases.next().unwrap()).unwrap().len()
    };
    let mut apply = |op| engine.apply(&[Proposal { wall_ms: START_MS, op }]).remove(0);
    let administer = |sequence, change| {
        let action = Action::Administer(Administer { change, idempotency: None });
        Op::Client(ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action })
    };
    let (before, tenant) = (families(), TenantId::from_random(70));
    apply(administer(
        1,
        Change::CreateTenant { name: "other".into(), tenant, root: EntryId::from_random(71) },
    ));
    assert_eq!(families(), before + 1);
    apply(administer(2, Change::DeleteTenant { tenant }));
    while apply(Op::ClearTenants) != (Reply::Progress { done: 0, more: false }) {}
    assert_eq!(families(), before);
}
