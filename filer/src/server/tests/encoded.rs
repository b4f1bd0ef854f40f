//! Tests of what a filer checks in the commands and requests that it receives.

use hay_common::ids::{KeyId, NodeId, TenantId};
use hay_metadata::caller::TokenHash;
use hay_metadata::keys::{EncryptedSecret, NewSecret};
use hay_metadata::offsite::LastPointStep;
use hay_metadata::requests::{Backups, Bootstrap};
use hay_metadata::shared_with_me::{SharedWithMePage, SharedWithMeQuery};
use hay_rpc::{Peer, Role};

use super::*;
use crate::limits::ENCRYPTED_SECRET_BYTES_MAX;

fn administer(sequence: u64, change: Change) -> v1::Command {
    command(sequence, administration(change))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_are_applied_and_limited() {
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
        v1::Command { action: Bytes::from_static(&[127]), ..administer(3, create("other")) },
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
async fn requests_are_answered_and_checked() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let list = |after| SharedWithMeQuery { kinds: Vec::new(), after, limit: 10 };
    assert_eq!(call(&filer, list(None)).await, Ok(SharedWithMePage { items: Vec::new(), next: None }));
    assert_eq!(call(&filer, list(Some(vec![0xff]))).await, Err(ErrorCode::InvalidArgument));
    let refused = call_as(&filer, Caller::from(&TokenHash([0xee; 32])), list(None)).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::Unauthenticated);
    let anonymous =
        v1::QueryRequest { caller: None, ..v1::QueryRequest::new(Caller::from(&TOKEN), &WHOAMI.into()) };
    let refused = send(&filer, Method::Query, Request::new(anonymous)).await.unwrap_err();
    assert_eq!(hay_rpc::to_failure(&refused).code, ErrorCode::InvalidArgument);
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_is_refused_from_another_role_or_through_another_method() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    let bootstrap = Bootstrap { tenant: "default".into(), token: TOKEN, renew: false };
    let cases: [(AnyRequest, Method, &[Role]); 5] = [
        (WHOAMI.into(), Method::Query, &[Role::Gateway]),
        (changes(Since::Now).into(), Method::Changes, &[Role::Gateway]),
        (Backups { actor: None, change: None }.into(), Method::Perform, &[Role::Gateway]),
        (bootstrap.into(), Method::Perform, &[Role::Filer]),
        (LastPointStep::Request.into(), Method::Query, &[Role::Gateway, Role::Filer]),
    ];
    for (request, own_method, senders) in cases {
        for role in [Role::Master, Role::VolumeServer, Role::Filer, Role::Gateway, Role::Admin] {
            for method in [Method::Query, Method::Changes, Method::Perform] {
                let mut message = Request::new(v1::QueryRequest::new(Caller::from(&TOKEN), &request));
                message.extensions_mut().insert(Peer { role, node: NodeId::from_random(1) });
                let refusal =
                    send(&filer, method, message).await.err().map(|status| hay_rpc::to_failure(&status).code);
                let is_allowed = method == own_method && senders.contains(&role);
                assert_eq!(
                    refusal,
                    (!is_allowed).then_some(ErrorCode::Forbidden),
                    "{request:?}, {role}, {method:?}"
                );
            }
        }
    }
    filer.shutdown().await.unwrap();
}
