//! Tests of admission on a real socket: heavy tenants, administration, rate limits and suspension.
//!
//! The fake filer knows the token `t`, and the tokens `t1` to `t9` of nine further tenants.

use futures::stream::FuturesUnordered;
use hay_cluster_client::filer::activity::Sender;
use hay_cluster_client::filer::call::AnyRequest;
use hay_cluster_client::filer::{Caller, CallerTenant, KeyState, RateLimits, TenantState};
use hay_common::ids::TenantId;
use hay_rpc::convert::encode_named;
use hay_rpc::v1;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::services::FakeState;
use super::sockets::{PREFACE, TestServer, frame, h2_field, read_until_closed, server, wait_until};
use super::*;
use hay_fair::Owner;

pub(super) fn tenant_of(token_hash: &[u8]) -> Option<TenantId> {
    let token = |number| if number == 0 { "t".to_owned() } else { format!("t{number}") };
    (0..10).find(|number| Sha256::digest(token(*number)).as_slice() == token_hash).map(TenantId::from_random)
}

/// Answers the requests of admission control.
pub(super) fn answer(fake_state: &mut FakeState, caller: Caller, request: AnyRequest) -> Option<Bytes> {
    let active = TenantState { is_suspended: false, limits: RateLimits::default(), weight: None };
    let state_of = |tenant| fake_state.tenant_states.get(&tenant).copied().unwrap_or(active);
    Some(match request {
        AnyRequest::TenantStates(query) => {
            encode_named(&Vec::from_iter(query.tenants.into_iter().map(state_of)))
        }
        AnyRequest::TenantOfCaller(_) | AnyRequest::DescribeCaller(_) => {
            let is_administrator = fake_state.administrator;
            let tenant = tenant_of(&caller.token.0).map(|id| CallerTenant {
                id,
                is_administrator,
                is_provisioner: false,
                state: state_of(id),
            });
            fake_state.calls.push("caller_tenant");
            let tenant = tenant.filter(|tenant| !tenant.state.is_suspended);
            match request {
                AnyRequest::TenantOfCaller(_) => encode_named(&tenant),
                _ => encode_named(&tenant.map(|tenant| (tenant, Sender::default(), None::<KeyState>))),
            }
        }
        AnyRequest::ReportActivity(_) => encode_named(&()),
        AnyRequest::BucketBehindProxy(_) => encode_named(&None::<String>),
        AnyRequest::QueuedBytes(_) => encode_named(&0_u64),
        _ => return None,
    })
}

fn head(request: &str, tenant: u128) -> String {
    format!("{request} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t{tenant}")
}

fn put(tenant: u128, length: usize) -> String {
    format!("{}\r\nContent-Length: {length}", head("PUT /api/nfs/files/f", tenant))
}

impl TestServer {
    /// Opens `count` requests, and waits until each holds a transfer permit.
    async fn hold_transfers(&self, head: &str, count: usize) -> Vec<TcpStream> {
        let (held, mut streams) = (self.app.admission.transfers.held(), Vec::new());
        for _ in 0..count {
            streams.push(self.open(format!("{head}\r\n\r\n").as_bytes()).await);
        }
        wait_until(|| self.app.admission.transfers.held() == held + count).await;
        streams
    }

    fn set_state(&self, tenant: u128, is_suspended: bool, limits: RateLimits) {
        self.services
            .0
            .lock()
            .tenant_states
            .insert(TenantId::from_random(tenant), TenantState { is_suspended, limits, weight: None });
    }
}

#[tokio::test]
async fn slow_uploads_and_long_polls_of_two_tenants_leave_a_third_its_share() {
    let poll = |tenant| head("GET /api/nfs/changes?wait=60", tenant);
    let upload = |tenant| put(tenant, 1_000_000);
    for slow_request in [&poll as &dyn Fn(u128) -> String, &upload] {
        let server =
            server(GatewayConfig { requests_max: 12, transfers_max: 12, ..GatewayConfig::default() }).await;
        let mut held = Vec::new();
        for (tenant, share) in [(1, 12), (2, 6), (3, 3)] {
            held.push(server.hold_transfers(&slow_request(tenant), share).await);
            assert_eq!(server.app.admission.requests.held(), 0, "a waiting transfer holds no request permit");
            assert_eq!(server.status(&head("GET /api/nfs/whoami", tenant), b"").await, 200);
        }
        for heavy_tenant in [1, 2] {
            let mut refused = server.open(format!("{}\r\n\r\n", put(heavy_tenant, 0)).as_bytes()).await;
            let response = read_until_closed(&mut refused).await;
            assert!(
                response.starts_with("HTTP/1.1 503") && response.contains("limit on transfers"),
                "{response}"
            );
        }
        assert_eq!(server.status(&put(4, 3), b"abc").await, 201);
    }
}

#[tokio::test]
async fn stored_weight_overrides_the_settings_unless_it_is_ignored() {
    for (uses_stored_weights, expected) in [(true, 4), (false, 0)] {
        let config = GatewayConfig { default_weight: 0, uses_stored_weights, ..GatewayConfig::default() };
        let server = server(config).await;
        let state = TenantState { is_suspended: false, limits: RateLimits::default(), weight: Some(4) };
        server.services.0.lock().tenant_states.insert(TenantId::from_random(1), state);
        assert_eq!(server.status(&head("GET /api/nfs/whoami", 1), b"").await, 200);
        let mut headers = http::HeaderMap::new();
        headers.insert("authorization", "Bearer t1".parse().unwrap());
        let caller = server.app.authenticate(&headers).await.unwrap();
        assert_eq!(server.app.reads.read_weight(&caller).await, expected);
    }
}

#[tokio::test]
async fn unread_refusals_of_http2_requests_hold_no_permits() {
    let server = server(GatewayConfig::default()).await;
    // The client's settings leave every stream a window of zero.
    let settings = frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]);
    let fields = [(":method", "GET"), (":scheme", "http"), (":path", "/api/nfs/whoami"), (":authority", "x")];
    let fields = fields.into_iter().chain([("authorization", "Bearer unknown")]);
    let fields: Vec<u8> = fields.flat_map(|(name, value)| h2_field(name, value)).collect();
    let _connection = server.open(&[PREFACE, &settings, &frame(1, 5, 1, &fields)].concat()).await;
    wait_until(|| server.services.0.lock().calls.contains(&"whoami")).await;
    wait_until(|| server.app.admission.requests.held() == 0).await;
}

#[tokio::test]
async fn request_waits_for_its_own_tenants_backlog_but_not_for_anothers() {
    let server = server(GatewayConfig { requests_max: 4, ..GatewayConfig::default() }).await;
    let whoami = |tenant| head("GET /api/nfs/whoami", tenant);
    assert_eq!(server.status(&whoami(1), b"").await, 200);
    let take = |tenant, units| {
        server.app.admission.requests.try_take(Owner::tenant(TenantId::from_random(tenant)), units)
    };
    let held = (take(1, 4).unwrap(), take(2, 2).unwrap());
    let mut waiting = server.open(format!("{}\r\nConnection: close\r\n\r\n", whoami(1)).as_bytes()).await;
    assert_eq!(server.status(&whoami(3), b"").await, 200);
    drop(held);
    assert!(read_until_closed(&mut waiting).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn administrator_gets_the_status_of_a_full_gateway_and_sees_the_overload() {
    let server =
        server(GatewayConfig { requests_max: 1, transfers_max: 1, ..GatewayConfig::default() }).await;
    server.services.0.lock().administrator = true;
    server.services.0.lock().filer_status = Some(v1::FilerStatusReply {
        cluster: Bytes::from_static(&[1; 16]),
        ready: true,
        ..Default::default()
    });
    server.set_state(1, false, RateLimits { requests_per_s: Some(1), ..RateLimits::default() });
    let _upload = server.hold_transfers(&put(1, 1_000_000), 1).await;
    assert_eq!(server.status(&put(1, 0), b"").await, 503);
    let take =
        |tenant| server.app.admission.requests.try_take(Owner::tenant(TenantId::from_random(tenant)), 1).ok();
    let _all: Vec<_> = (1..).map_while(take).collect();
    for _ in 0..10 {
        let response = server.request(&head("GET /api/nfs/cluster/status", 1), b"").await;
        let reason =
            format!("requests of tenant {} have reached the limit on transfers", TenantId::from_random(1));
        assert!(response.starts_with("HTTP/1.1 200") && response.contains(&reason), "{response}");
    }
}

#[tokio::test]
async fn request_rate_refuses_only_its_tenant_with_a_retryable_error() {
    let server = server(GatewayConfig::default()).await;
    server.set_state(1, false, RateLimits { requests_per_s: Some(1), ..RateLimits::default() });
    let (limited, other) = (head("GET /api/nfs/whoami", 1), head("GET /api/nfs/whoami", 2));
    let mut responses: FuturesUnordered<_> = (0..50).map(|_| server.request(&limited, b"")).collect();
    let refusal = loop {
        let response = responses.next().await.unwrap();
        if !response.starts_with("HTTP/1.1 200") {
            break response;
        }
    };
    for expected in ["HTTP/1.1 503", "retry-after: 1", "overloaded", "limit of 1 requests a second"] {
        assert!(refusal.contains(expected), "{refusal}");
    }
    let statuses = futures::future::join_all((0..50).map(|_| server.status(&other, b""))).await;
    assert_eq!(statuses, [200; 50]);
    assert!(server.app.admission.limits().iter().all(|limit| limit.overload().is_none()));
}

#[tokio::test]
async fn upload_that_its_limit_slows_below_the_minimum_rate_succeeds() {
    let (body_bytes_per_s_min, body_rate_window) = (100 << 20, Duration::from_secs(1));
    let server =
        server(GatewayConfig { body_bytes_per_s_min, body_rate_window, ..GatewayConfig::default() }).await;
    server.set_state(1, false, RateLimits { write_bytes_per_s: Some(1_024), ..RateLimits::default() });
    let chunked = format!("{}\r\nTransfer-Encoding: chunked", head("PUT /api/nfs/files/f", 1));
    let body = format!("800\r\n{}\r\n0\r\n\r\n", "x".repeat(0x800));
    assert_eq!(server.status(&chunked, body.as_bytes()).await, 201);
    assert_eq!(server.services.0.lock().needles.len(), 1);
}

#[tokio::test]
async fn suspension_ends_an_upload_and_a_resumed_tenant_starts_afresh() {
    let server = server(GatewayConfig::default()).await;
    let app = Arc::clone(&server.app);
    tokio::spawn(async move { app.admission.refresh_periodically().await });
    let mut other = server.hold_transfers(&format!("{}\r\nConnection: close", put(2, 3)), 1).await;
    let mut upload = server.hold_transfers(&put(1, 1 << 30), 1).await;
    server.set_state(1, true, RateLimits::default());
    let (mut reader, mut writer) = upload[0].split();
    let send = async {
        while writer.write_all(&[0; 1_000]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        std::future::pending().await
    };
    let mut status = [0; 12];
    tokio::select! {
        read = tokio::time::timeout(TEST_TIMEOUT, reader.read_exact(&mut status)) => read.unwrap().unwrap(),
        never = send => never,
    };
    assert_eq!(&status[9..], b"403");
    other[0].write_all(b"abc").await.unwrap();
    assert!(read_until_closed(&mut other[0]).await.starts_with("HTTP/1.1 201"));
    server.set_state(1, false, RateLimits::default());
    assert_eq!(server.status(&put(1, 3), b"xyz").await, 200);
}
