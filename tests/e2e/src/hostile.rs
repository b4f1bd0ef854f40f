//! Attempts to gain more access to other tenants than was granted.

use futures::future::join;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, Response, Server, hay, load_permit, seed, shared_server, test_size};

fn admin(server: &Server, args: &[&str]) -> String {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]).ok().text()
}

fn tenant(server: &Server, name: &str) -> Api {
    admin(server, &["tenant", "create", name]);
    let token = admin(server, &["key", "create", name, "first"]);
    server.api().with_token(Some(token.trim()))
}

async fn post(api: &Api, route: &str, body: &Value) -> Response {
    api.send(Method::POST, &format!("/api/nfs/{route}"), &[], body.to_string()).await
}

async fn import(api: &Api, reference: &str, target: &str) -> Response {
    post(api, "imports", &json!({ "share_ref": reference, "target_path": target })).await
}

/// Returns variants of a secret, each with one character replaced, removed or appended.
fn altered(secret: &str) -> Vec<String> {
    let mut all = vec![format!("{secret}0"), format!(" {secret}0"), String::new()];
    for index in 0..secret.len() {
        let replacement = if secret.as_bytes()[index] == b'0' { '1' } else { '0' };
        let (before, after) = (&secret[..index], &secret[index + 1..]);
        all.extend([format!("{before}{replacement}{after}"), format!("{before}{after}")]);
    }
    all.retain(|variant| variant != secret);
    all
}

#[tokio::test]
async fn hostile_altered_references_and_tokens_are_rejected() {
    let server = shared_server();
    let (owner, attacker) = (tenant(&server, "altered-owner"), tenant(&server, "altered-thief"));
    owner.put("f", "x").await.ok();
    let created = post(&owner, "shares", &json!({ "path": "f" })).await.ok().json();
    let reference = created["share_ref"].as_str().unwrap();
    for forged in altered(reference) {
        import(&attacker, &forged, "in").await.refused(404, "not_found");
    }
    let issued = post(&owner, "tokens", &json!({})).await.ok().json();
    for secret in [owner.token().unwrap(), issued["token"].as_str().unwrap()] {
        assert_eq!(owner.with_token(Some(secret)).get("f").await.ok().body, "x");
        for forged in altered(secret).into_iter().filter(|forged| !forged.starts_with(' ')) {
            owner.with_token(Some(&forged)).get("f").await.refused(401, "unauthenticated");
        }
    }
    // The unaltered reference still works.
    assert_eq!(import(&attacker, reference, "in").await.status, 201);
}

/// Tests path traversal segments, and tenant names that look like paths in another tree.
#[tokio::test]
async fn hostile_tenant_names_reach_no_other_tree() {
    let server = shared_server();
    let owner = tenant(&server, "named");
    owner.put("reports/2026", "secret").await.ok();
    for (n, name) in
        ["named:reports", "named%2Freports", "tenant:named", "named\\reports"].into_iter().enumerate()
    {
        let other = tenant(&server, name);
        other.put("reports/2026", format!("content {n}")).await.ok();
        assert_eq!(other.get("reports/2026").await.ok().body, format!("content {n}"));
        assert_eq!(other.get(&format!("tenant:{name}/reports/2026")).await.ok().body, format!("content {n}"));
        other.get("tenant:named/reports/2026").await.refused(404, "not_found");
    }
    let grantee = tenant(&server, "named-guest");
    grantee.put("own", "own").await.ok();
    for traversal_path in [
        "tenant:named-guest/../tenant:named/reports/2026",
        "tenant:named-guest/%2e%2e/tenant:named/reports/2026",
        "tenant:named-guest%2f..%2ftenant:named%2freports%2f2026",
        "tenant:named-guest/own/%2E%2E/%2e./reports/2026",
        "tenant:named-guest//tenant:named/reports/2026",
        "tenant%3Anamed-guest/..%2freports/2026",
        "tenant:/reports/2026",
        "tenant:named%00/reports/2026",
    ] {
        for method in ["GET", "HEAD", "PUT", "DELETE"] {
            let body = if method == "PUT" { "\r\nContent-Length: 1" } else { "" };
            let token = grantee.token().unwrap();
            let request = format!(
                "{method} /api/nfs/files/{traversal_path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
                 Authorization: Bearer {token}{body}\r\n\r\n{}",
                if method == "PUT" { "x" } else { "" }
            );
            let response =
                crate::harness::RawConnection::exchange(server.address(), request.as_bytes()).unwrap();
            assert_eq!(response.status, 400, "{method} {traversal_path}: {}", response.text());
        }
    }
    // A different spelling is a different name, which no tenant has.
    for other in
        ["tenant:NAMED/reports/2026", "tenant:named /reports/2026", "tenant:tenant:named/reports/2026"]
    {
        grantee.get(other).await.refused(404, "not_found");
    }
}

#[tokio::test]
async fn hostile_reused_tenant_name_inherits_no_access() {
    let server = shared_server();
    let (owner, original_tenant) = (tenant(&server, "reused-owner"), tenant(&server, "reused"));
    owner.put("dir/file", "x").await.ok();
    post(&owner, "permissions", &json!({ "path": "/dir", "permission": "owner", "to": "tenant:reused" }))
        .await
        .ok();
    let request = json!({ "path": "dir/", "allowed_tenants": ["tenant:reused"] });
    let share = post(&owner, "shares", &request).await.ok().json();
    assert_eq!(original_tenant.get("tenant:reused-owner/dir/file").await.ok().body, "x");
    // Owner rights on one directory do not let a tenant grant itself access to the root.
    let grant = json!({ "path": "/tenant:reused-owner/", "permission": "owner", "to": "tenant:reused" });
    post(&original_tenant, "permissions", &grant).await.refused(404, "not_found");
    admin(&server, &["tenant", "delete", "reused", "--yes"]);
    let successor = tenant(&server, "reused");
    successor.get("tenant:reused-owner/dir/file").await.refused(404, "not_found");
    import(&successor, share["share_ref"].as_str().unwrap(), "in").await.refused(403, "forbidden");
}

/// Either the import wins the race and is then revoked, or it fails.
#[tokio::test]
async fn hostile_import_racing_revocation_gains_no_access() {
    let server = shared_server();
    let (owner, partner) = (tenant(&server, "races-owner"), tenant(&server, "races-friend"));
    for n in 0..30 {
        owner.put(&format!("dir/{n}"), format!("{n}")).await.ok();
    }
    let (mut random, mut imports_won) = (StdRng::seed_from_u64(seed()), 0);
    let rounds = test_size("HAY_ROUNDS", 30, 1_000);
    for round in 0..rounds {
        let share = post(&owner, "shares", &json!({ "path": "dir/" })).await.ok().json();
        let (id, reference) = (share["id"].as_str().unwrap(), share["share_ref"].as_str().unwrap());
        let target = format!("in/{round}");
        let pause = std::time::Duration::from_micros(random.random_range(0..3_000));
        let revoke = async {
            tokio::time::sleep(pause).await;
            owner.send(Method::DELETE, &format!("/api/nfs/shares/{id}"), &[], "").await
        };
        let (imported, revoked) = join(import(&partner, reference, &target), revoke).await;
        assert_eq!(revoked.status, 204);
        match imported.status {
            201 => {
                imports_won += 1;
                partner.get(&format!("{target}/7")).await.refused(410, "share_withdrawn");
            }
            _ => {
                imported.refused(404, "not_found");
                partner.get(&format!("{target}/7")).await.refused(404, "not_found");
            }
        }
    }
    println!("{imports_won} of {rounds} imports came before the revocation");
}

/// The concurrency limit applies per tenant, so that several tokens cannot take all permits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_tenant_with_many_tokens_cannot_take_all_permits() {
    /// The gateway's limit on concurrent long polls of the change feed.
    const PERMITS: usize = 1_024;
    /// The gateway's limit on streams per HTTP/2 connection.
    const STREAMS: usize = 64;
    let _permit = load_permit().await;
    let server = Server::start();
    let (greedy_tenant, other) = (tenant(&server, "many-tokens"), tenant(&server, "one-token"));
    let mut tokens = vec![greedy_tenant.token().unwrap().to_owned()];
    for n in 0..4 {
        tokens.push(admin(&server, &["key", "create", "many-tokens", &format!("k{n}")]).trim().to_owned());
    }
    let long_poll = |api: &Api, seconds: u32| {
        let (api, path) = (api.clone(), format!("/api/nfs/changes?wait={seconds}"));
        async move { api.send(Method::GET, &path, &[], "").await.status }
    };
    let connect = |n: usize| greedy_tenant.with_token(Some(&tokens[n % tokens.len()])).over_http2();
    let connections: Vec<Api> = (0..(PERMITS + PERMITS / 4) / STREAMS).map(connect).collect();
    let poll = |n: usize| {
        let request = long_poll(&connections[n % connections.len()], 60);
        async move { (n, request.await) }
    };
    let mut waiting = tokio::task::JoinSet::new();
    (0..PERMITS + PERMITS / 4).for_each(|n| drop(waiting.spawn(poll(n))));
    // Requests that get no permit are refused immediately.
    let mut refused = 0;
    while refused < PERMITS / 4 {
        match waiting.join_next().await.unwrap().unwrap() {
            (_, 503) => refused += 1,
            // On a busy machine a long poll may time out before all others have arrived.
            (n, _) => drop(waiting.spawn(poll(n))),
        }
    }
    assert_eq!(long_poll(&other, 1).await, 200);
    println!("at least {refused} of {} requests were refused", PERMITS + PERMITS / 4);
}
