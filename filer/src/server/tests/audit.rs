//! Tests of the audit log on a complete filer.

use hay_common::audit::{Action as AuditAction, CLUSTER, Chain, Outcome, Record, Stream};
use hay_common::ids::{ContentHash, EntryId, PrincipalId, TenantId, UploadId};
use hay_metadata::permissions::Intent;
use hay_metadata::requests::OpenTree;
use hay_metadata::shares::ShareQuery;
use hay_namespace::audit::query::AuditQuery;
use hay_namespace::charging::report::Period;
use hay_namespace::charging::shared::SharedQuery;
use hay_namespace::command::{AuditedRead, Caller, Change};
use hay_namespace::feed::query::{ChangesQuery, Since};
use hay_namespace::schema::charging::Side;
use hay_namespace::schema::values::Access;
use hay_rpc::{RequestId, to_failure, with_request_id};

use super::feed::administer;
use super::group::eventually;
use super::*;

async fn records(filer: &Filer, chain: Chain) -> Vec<Record> {
    let request = AuditQuery { tenant: Some(chain.tenant), ..AuditQuery::default() };
    let page = filer.core.audit(TOKEN, request).await.unwrap();
    let parts = page.parts.into_iter().filter(|part| part.chain == chain);
    parts.flat_map(|part| part.records).map(|sealed| Record::decode(&sealed.record).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_action_is_audited_with_its_request_id() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let tenant = TenantId::from_random(77);
    let change = Change::CreateTenant { name: "acme".into(), tenant, root: EntryId::from_random(78) };
    let op = administration(change);
    let done = with_request_id(RequestId(0xfe), commit(&filer, vec![command(1, op)])).await;
    assert_eq!(done[0].failure, None);
    let recorded = records(&filer, Chain { tenant, stream: Stream::Admin }).await;
    assert_eq!(recorded.len(), 1);
    assert_eq!((recorded[0].event.object.as_str(), recorded[0].event.request), ("acme", Some(0xfe)));
    assert!(recorded[0].event.principal.is_some() && recorded[0].event.outcome == Outcome::Done);
    filer.core.log_chain_heads().await.unwrap();
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cross_tenant_read_is_audited_before_the_reply() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let tenant = TenantId::from_random(77);
    let change = Change::CreateTenant { name: "acme".into(), tenant, root: EntryId::from_random(78) };
    let in_acme = || Some(v1::Caller { tree: tenant.to_wire(), ..caller().unwrap() });
    let file = Action::PutFile(put("d/file", with_copy(1, 100)));
    for command in [
        command(1, administration(change)),
        v1::Command { caller: in_acme(), ..command(2, file.clone()) },
        command(3, file),
    ] {
        assert_eq!(commit(&filer, vec![command]).await[0].failure, None);
    }
    let read = async |caller, path: &'static str, chunks| {
        let item = v1::ResolveItem { caller, path: Bytes::from(path), chunks, ..Default::default() };
        let query = Request::new(v1::ResolveBatchRequest { items: vec![item] });
        assert_eq!(filer.resolve_batch(query).await.unwrap().into_inner().items[0].failure, None);
        records(&filer, Chain { tenant, stream: Stream::CrossTenantReads }).await
    };
    // Not recorded: reads in the caller's own tree, directories, metadata-only lookups, and a repeated read
    // of the same file.
    assert!(read(caller(), "d/file", 8).await.is_empty());
    assert!(read(in_acme(), "d/", 8).await.is_empty());
    assert!(read(in_acme(), "d/file", 0).await.is_empty());
    let recorded = read(in_acme(), "d/file", 8).await;
    let event = &recorded[0].event;
    assert_eq!((event.action, event.object.as_str()), (AuditAction::Read, "d/file"));
    assert!(event.principal.is_some() && event.other.is_some() && event.entry.is_some());
    assert_eq!(read(in_acme(), "d/file", 8).await, recorded);
    filer.shutdown().await.unwrap();
    let late =
        AuditedRead { token: TOKEN, request: None, path: "late".into(), entry: EntryId::from_random(1) };
    assert!(
        filer.core.record_read(tenant, late, false).await.is_err(),
        "a read must fail after shutdown instead of hanging"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_lookup_in_another_tree_is_audited() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let (tenant, token) = (TenantId::from_random(77), crate::TokenHash([9; 32]));
    let acme = Change::CreateTenant { name: "acme".into(), tenant, root: EntryId::from_random(78) };
    administer(&filer, 1, acme).await;
    let principal = PrincipalId::from_random(79);
    let key = Change::CreateKey { tenant, name: "key".into(), principal, token, access: Access::Write };
    administer(&filer, 2, key).await;
    // Only the last lookup is a denial. The first is in the caller's own tree, and an administrator can open
    // every tree.
    for (caller_token, tenant_name) in
        [(token, "acme"), (TOKEN, "acme"), (TOKEN, "nobody"), (token, "default")]
    {
        let caller =
            Some(v1::Caller { token_hash: Bytes::copy_from_slice(&caller_token.0), ..Default::default() });
        let (path, tenant) = (Bytes::from("secret"), tenant_name.to_owned());
        let item = v1::ResolveItem { caller, path, tenant, ..Default::default() };
        let query = Request::new(v1::ResolveBatchRequest { items: vec![item] });
        let found = filer.resolve_batch(query).await.unwrap().into_inner();
        assert_eq!(code(&found.items[0].failure), Some("not_found"), "a denial looks like a missing file");
    }
    let path = "secret".to_owned();
    let open = OpenTree { tenant: "nobody".to_owned(), path, intent: Intent::Read };
    assert_eq!(call(&filer, open).await, Err(ErrorCode::NotFound));
    let in_missing_tree = Caller::new(TOKEN, Some(TenantId::from_random(80)));
    assert_eq!(
        filer.core.follow_link(in_missing_tree, "a".to_owned()).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    let recorded = eventually("the denial is recorded", async || {
        filer.core.flush_denials().await.unwrap();
        let recorded = records(&filer, Chain { tenant, stream: Stream::Denials }).await;
        (!recorded.is_empty()).then_some(recorded)
    })
    .await;
    let recorded: Vec<_> =
        recorded.iter().map(|record| (&*record.event.object, record.event.outcome)).collect();
    assert_eq!(recorded, [("tenant:default/secret", Outcome::Forbidden)]);
    // The administrator's tenant sees only the attempt on its own tree.
    let own_tenant = filer.core.whoami(TOKEN, &WHOAMI).await.unwrap().principal.tenant;
    let recorded = records(&filer, Chain { tenant: own_tenant, stream: Stream::Denials }).await;
    let recorded: Vec<_> =
        recorded.iter().map(|record| (&*record.event.object, record.event.other)).collect();
    assert_eq!(recorded, [("secret", Some(tenant))]);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_denied_query_is_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let (core, token) = (&filer.core, crate::TokenHash([9; 32]));
    let unknown_caller = Caller::from(&token);
    let period = Period { tenant: None, from_ms: 0, to_ms: 0 };
    let shared = SharedQuery { side: Side::From, hash: None, after: Vec::new(), limit: 0 };
    let changes = ChangesQuery { since: Since::Now, prefix: String::new(), limit: 0 };
    let refused = [
        core.audit(token, AuditQuery::default()).await.err(),
        core.usage_report(token, period).await.err(),
        core.charging(token).await.err(),
        core.content(token, ContentHash([1; 32])).await.err(),
        core.shares(unknown_caller, ShareQuery { after: None, limit: 0 }).await.err(),
        core.shared_contents(unknown_caller, shared).await.err(),
        core.changes(unknown_caller, changes, Duration::ZERO).await.err(),
        core.find_upload(unknown_caller, UploadId::from_random(1)).await.err(),
        core.follow_link(unknown_caller, "a".to_owned()).await.err(),
    ];
    for refused in &refused {
        assert_eq!(refused.as_ref().map(|failure| failure.code), Some(ErrorCode::Unauthenticated));
    }
    let counted = eventually("all denials are counted", async || {
        core.flush_denials().await.unwrap();
        let recorded = records(&filer, Chain { tenant: CLUSTER, stream: Stream::Denials }).await;
        let counted = [AuditAction::Administer, AuditAction::Read, AuditAction::Write].map(|action| -> u64 {
            let matching = recorded.iter().filter(|record| record.event.action == action);
            matching.map(|record| record.event.count).sum()
        });
        (counted.iter().sum::<u64>() >= refused.len() as u64).then_some(counted)
    })
    .await;
    assert_eq!(counted, [4, 4, 1]);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_of_bad_tokens_causes_few_records_and_commands() {
    const FLOOD: u64 = 5_000;
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let applied = || filer.group_status().applied.unwrap().index;
    let before = applied();
    for n in 0..FLOOD {
        let token = crate::TokenHash([n.to_be_bytes(); 4].concat().try_into().unwrap());
        let refused = call_as(&filer, Caller::from(&token), WHOAMI).await.unwrap_err();
        assert_eq!(to_failure(&refused).code, ErrorCode::Unauthenticated);
    }
    let chain = Chain { tenant: CLUSTER, stream: Stream::Denials };
    let recorded = eventually("all denials are counted", async || {
        filer.core.flush_denials().await.unwrap();
        let recorded = records(&filer, chain).await;
        (recorded.iter().map(|record| record.event.count).sum::<u64>() == FLOOD).then_some(recorded)
    })
    .await;
    // The count includes log time ticks.
    let commands = applied() - before;
    assert!(recorded.len() < 50 && commands < 500, "{} records, {commands} commands", recorded.len());
    filer.shutdown().await.unwrap();
}
