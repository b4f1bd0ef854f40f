//! Every route except the health checks requires a bearer token, and no other form of credential works.

use reqwest::Method;

use super::assert_json_error;
use crate::harness::{RawConnection, shared_server};

/// The methods and routes that must require a token.
const PROTECTED_ROUTES: &[(&str, &str)] = &[
    ("GET", "/api/nfs/files/auth/file"),
    ("HEAD", "/api/nfs/files/auth/file"),
    ("PUT", "/api/nfs/files/auth/file"),
    ("DELETE", "/api/nfs/files/auth/file"),
    ("PUT", "/api/nfs/files/auth/new/"),
    ("GET", "/api/nfs/stream/auth/file"),
    ("HEAD", "/api/nfs/stream/auth/file"),
    ("GET", "/api/nfs/list/auth"),
    ("GET", "/api/nfs/chunks/auth/file"),
    ("GET", "/api/nfs/entries/auth/file"),
    ("PATCH", "/api/nfs/entries/auth/file"),
    ("GET", "/api/nfs/list/"),
    ("GET", "/api/nfs/cluster/status"),
    ("GET", "/api/nfs/volumes"),
    ("POST", "/api/nfs/rename"),
    ("GET", "/api/nfs/tenants"),
    ("DELETE", "/api/nfs/tenants/default"),
    ("GET", "/api/nfs/tenants/default/limits"),
    ("PUT", "/api/nfs/tenants/default/limits"),
    ("GET", "/api/nfs/tiers/weights/default"),
    ("PUT", "/api/nfs/tiers/weights/default"),
    ("POST", "/api/nfs/tenants/default/suspend"),
    ("POST", "/api/nfs/tenants/default/rename"),
    ("GET", "/api/nfs/keys"),
    ("DELETE", "/api/nfs/keys/any"),
    ("POST", "/api/nfs/keys/any/rotate"),
    ("POST", "/api/nfs/keys/any/disable"),
    ("POST", "/api/nfs/keys/any/enable"),
    ("GET", "/api/nfs/keys/any/policy"),
    ("POST", "/api/nfs/policy-keys"),
    ("POST", "/api/nfs/tokens"),
    ("GET", "/api/nfs/users"),
    ("PUT", "/api/nfs/users/any"),
    ("DELETE", "/api/nfs/groups/any"),
    ("POST", "/api/nfs/groups/any/members"),
    ("GET", "/api/nfs/shares"),
    ("POST", "/api/nfs/shares"),
    ("DELETE", "/api/nfs/shares/any"),
    ("POST", "/api/nfs/imports"),
    ("POST", "/api/nfs/symlinks"),
    ("GET", "/api/nfs/permissions"),
    ("POST", "/api/nfs/permissions"),
    ("DELETE", "/api/nfs/permissions?path=/&to=everybody"),
    ("GET", "/api/nfs/permissions/check?path=/&permission=viewer"),
    ("GET", "/api/nfs/permissions/readers?path=/"),
    ("GET", "/api/nfs/permissions/reachable?principal=user:any"),
    ("GET", "/api/nfs/open-files?path=/"),
    ("POST", "/api/nfs/open-files/end"),
    ("POST", "/api/nfs/symlinks/accept"),
    ("POST", "/api/nfs/public-links/any/resume"),
    ("GET", "/api/nfs/list/tenant:default/"),
    ("GET", "/api/nfs/no/such/route"),
    ("POST", "/api/nfs/files/auth/file"),
    ("GET", "/api"),
    ("GET", "/"),
    ("GET", "/healthz/deeper"),
    ("GET", "/healthzz"),
];

#[tokio::test]
async fn http_auth_requires_valid_token_on_guarded_routes() {
    let server = shared_server();
    let api = server.api();
    api.put("auth/file", "kept").await.ok();
    let valid_token = server.token().to_owned();
    let altered_token = format!(
        "{}{}",
        &valid_token[..valid_token.len() - 1],
        if valid_token.ends_with('0') { '1' } else { '0' }
    );
    let credentials = [
        ("no header", String::new()),
        ("another token", "Authorization: Bearer 0123456789abcdef0123456789abcdef\r\n".to_owned()),
        ("one digit wrong", format!("Authorization: Bearer {altered_token}\r\n")),
        (
            "a prefix of the token",
            format!("Authorization: Bearer {}\r\n", &valid_token[..valid_token.len() / 2]),
        ),
        ("the token and more", format!("Authorization: Bearer {valid_token}0\r\n")),
        ("an empty token", "Authorization: Bearer \r\n".to_owned()),
        ("no scheme", format!("Authorization: {valid_token}\r\n")),
        ("basic", "Authorization: Basic YWRtaW46YWRtaW4=\r\n".to_owned()),
        ("not ASCII", "Authorization: Bearer \u{e9}\u{e9}\r\n".to_owned()),
        ("longer than any token", format!("Authorization: Bearer {}\r\n", "a".repeat(2000))),
        ("another header", format!("X-Auth-Token: {valid_token}\r\n")),
        ("cookie", format!("Cookie: token={valid_token}\r\n")),
    ];
    for (method, route) in PROTECTED_ROUTES {
        for (name, header) in &credentials {
            let body = if *method == "PUT" { "Content-Length: 3\r\n\r\nbad" } else { "\r\n" };
            let request = format!(
                "{method} {route} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}{body}"
            );
            let context = format!("{method} {route} with {name}");
            let response = RawConnection::exchange(server.address(), request.as_bytes())
                .unwrap_or_else(|e| panic!("{context}: {e}"));
            if *method == "HEAD" {
                assert_eq!(response.status, 401, "{context}");
            } else {
                assert_json_error(&response, 401, "unauthenticated", &context);
            }
            let challenge = response.header("www-authenticate").unwrap_or("");
            assert!(challenge.starts_with("Bearer"), "{context}: 401 without a challenge: {challenge:?}");
            assert!(!response.text().contains(&valid_token), "{context}: the response contains the token");
        }
    }
    let in_query = format!("/api/nfs/files/auth/file?token={valid_token}&access_token={valid_token}");
    let response = api.with_token(None).send(Method::GET, &in_query, &[], "").await;
    response.refused(401, "unauthenticated");

    assert_eq!(api.get("auth/file").await.ok().body, "kept");
    assert_eq!(api.head("auth/new/").await.status, 404);
}

#[tokio::test]
async fn http_auth_leaves_health_open() {
    let server = shared_server();
    let anonymous = server.api().with_token(None);
    for path in ["/healthz", "/readyz"] {
        let response = anonymous.send(Method::GET, path, &[], "").await;
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        assert!(!response.text().contains(server.token()));
    }
}

#[tokio::test]
async fn http_auth_accepts_the_scheme_in_any_case() {
    let server = shared_server();
    server.api().put("auth-case/file", "x").await.ok();
    for scheme in ["Bearer", "bearer", "BEARER"] {
        let value = format!("{scheme} {}", server.token());
        let response = server
            .api()
            .with_token(None)
            .send(Method::GET, "/api/nfs/files/auth-case/file", &[("authorization", &value)], "")
            .await;
        assert_eq!(response.status, 200, "{scheme}");
    }
}
