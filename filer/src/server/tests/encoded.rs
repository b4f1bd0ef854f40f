//! Tests of commands and queries that arrive in the postcard encoding.

use hay_common::ids::{EntryId, KeyId, NodeId, TenantId};
use hay_metadata::action::Action;
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::keys::{EncryptedSecret, NewSecret};
use hay_metadata::offsite::LastPointStep;
use hay_metadata::query::{MetadataQuery, MetadataReply};
use hay_metadata::shared_with_me::{SharedWithMePage, SharedWithMeQuery};
use hay_metadata::tenants::{Administer, Change};
use hay_proto::convert::{from_postcard, to_postcard};

use super::*;
use crate::limits::ENCRYPTED_SECRET_BYTES_MAX;

fn administer(sequence: u64, change: Change) -> v1::Command {
    let action = Action::Administer(Administer { change, idempotency: None });
    command(sequence, v1::command::Op::Action(to_postcard(&action)))
}

async fn query(filer: &Filer, token: TokenHash, query: Bytes) -> Result<MetadataReply, ErrorCode> {
    let request = v1::QueryRequest { caller: Some(Caller::from(&token).into()), query };
    let reply = filer.query(Request::new(request)).await.map_err(|status| rpc::to_failure(&status).code)?;
    Ok(from_postcard("reply", &reply.into_inner().reply).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postcard_commands_are_applied_and_limited() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let tenant = TenantId::from_random(77);
    let create =
        |name: &str| Change::CreateTenant { name: name.into(), tenant, root: EntryId::from_random(78) };
    let encrypted = EncryptedSecret(vec![0; ENCRYPTED_SECRET_BYTES_MAX + 1]);
    let secret = NewSecret { id: KeyId::from_random(79), token: TokenHash([8; 32]), encrypted };
    let commands = vec![
        administer(1, create("")),
        administer(2, Change::RotateKey { tenant, name: "key".into(), secret, overlap_ms: 0 }),
        command(3, v1::command::Op::Action(Bytes::from_static(&[127]))),
        administer(4, create("acme")),
    ];
    let outcomes = commit(&filer, commands).await;
    let codes: Vec<_> = outcomes.iter().map(|outcome| code(&outcome.failure)).collect();
    assert_eq!(codes, [Some("invalid_argument"), Some("too_large"), Some("overloaded"), None]);
    let created = hay_metadata::action::Outcome::try_from(outcomes[3].clone()).unwrap();
    assert_eq!(created.id, Some(*tenant.as_bytes()));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postcard_queries_are_answered_and_checked() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let list = |after| {
        to_postcard(&MetadataQuery::SharedWithMe(SharedWithMeQuery { kinds: Vec::new(), after, limit: 10 }))
    };
    let empty = MetadataReply::SharedWithMe(SharedWithMePage { items: Vec::new(), next: None });
    assert_eq!(query(&filer, TOKEN, list(None)).await, Ok(empty));
    assert_eq!(query(&filer, TokenHash([0xee; 32]), list(None)).await, Err(ErrorCode::Unauthenticated));
    assert_eq!(query(&filer, TOKEN, list(Some(vec![0xff]))).await, Err(ErrorCode::InvalidArgument));
    let trailing = [&list(None)[..], &[0]].concat();
    assert_eq!(query(&filer, TOKEN, trailing.into()).await, Err(ErrorCode::InvalidArgument));
    assert_eq!(query(&filer, TOKEN, Bytes::from_static(&[127])).await, Err(ErrorCode::Overloaded));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_filer_may_ask_only_for_a_last_point() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let list = MetadataQuery::SharedWithMe(SharedWithMeQuery { kinds: Vec::new(), after: None, limit: 10 });
    let last_point = MetadataQuery::LastPoint(LastPointStep::Request);
    for (query, refusal) in [(list, Some(ErrorCode::Forbidden)), (last_point, None)] {
        let caller = Some(Caller::from(&TOKEN).into());
        let mut request = Request::new(v1::QueryRequest { caller, query: to_postcard(&query) });
        request.extensions_mut().insert(rpc::Peer { role: rpc::Role::Filer, node: NodeId::from_random(1) });
        assert_eq!(filer.query(request).await.err().map(|status| rpc::to_failure(&status).code), refusal);
    }
    filer.shutdown().await.unwrap();
}
