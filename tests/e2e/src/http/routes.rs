//! Routes and methods.

use super::assert_json_error;
use crate::harness::shared_server;

const METHODS: &[&str] = &["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "OPTIONS", "TRACE", "PROPFIND"];

/// Each route with its supported methods.
const ROUTES: &[(&str, &[&str])] = &[
    ("/api/nfs/files/routes/file", &["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "OPTIONS"]),
    ("/api/nfs/stream/routes/file", &["GET", "HEAD"]),
    ("/api/nfs/list/routes", &["GET", "HEAD"]),
    ("/api/nfs/chunks/routes/file", &["GET", "HEAD"]),
    ("/api/nfs/cluster/status", &["GET", "HEAD"]),
    ("/api/nfs/cluster/savings", &["GET", "HEAD"]),
    ("/api/nfs/volumes", &["GET", "HEAD", "POST"]),
    ("/api/nfs/volumes/1/verify", &["GET", "HEAD", "POST"]),
    ("/api/nfs/tenants", &["GET", "HEAD", "POST"]),
    ("/api/nfs/tenants/default", &["GET", "HEAD", "DELETE"]),
    ("/api/nfs/keys", &["GET", "HEAD", "POST"]),
    ("/api/nfs/users", &["GET", "HEAD", "POST"]),
    ("/api/nfs/groups", &["GET", "HEAD", "POST"]),
    ("/api/nfs/groups/any/members", &["GET", "HEAD", "POST", "DELETE"]),
    ("/api/nfs/audit", &["GET", "HEAD"]),
    ("/api/nfs/permissions", &["GET", "HEAD", "POST", "DELETE"]),
    ("/api/nfs/permissions/check", &["GET", "HEAD"]),
    ("/api/nfs/permissions/readers", &["GET", "HEAD"]),
    ("/api/nfs/permissions/reachable", &["GET", "HEAD"]),
    ("/api/nfs/open-files", &["GET", "HEAD"]),
    ("/api/nfs/shares", &["GET", "HEAD", "POST"]),
    ("/ui/", &["GET", "HEAD"]),
    ("/ui/console/main.js", &["GET", "HEAD"]),
    ("/ui/upload", &["GET", "HEAD"]),
    ("/healthz", &["GET", "HEAD"]),
    ("/readyz", &["GET", "HEAD"]),
    ("/metrics", &["GET", "HEAD"]),
];

#[test]
fn http_routes_refuse_unsupported_methods() {
    let server = shared_server();
    for (route, supported) in ROUTES {
        for method in METHODS.iter().filter(|m| !supported.contains(m)) {
            let context = format!("{method} {route}");
            let response = server.raw(&format!("{context} HTTP/1.1\r\nContent-Length: 0"), b"").unwrap();
            assert_json_error(&response, 405, "method_not_allowed", &context);
            let allow = response.header("allow").unwrap_or("");
            assert!(allow.contains("GET"), "{context}: 405 without a valid Allow header: {allow:?}");
        }
    }
}

#[test]
fn http_routes_that_do_not_exist_are_not_found() {
    let server = shared_server();
    for route in [
        "/",
        "/api",
        "/api/nfs",
        "/api/nfs/",
        "/api/nfs/nothing",
        "/api/nfs/filesx",
        "/index.html",
        "/api/s3/x",
    ] {
        let response = server.raw(&format!("GET {route} HTTP/1.1"), b"").unwrap();
        assert_json_error(&response, 404, "not_found", route);
    }
}

#[test]
fn http_routes_return_404_for_missing_paths() {
    let server = shared_server();
    for request in [
        "GET /api/nfs/files/routes-missing/x",
        "DELETE /api/nfs/files/routes-missing/x",
        "DELETE /api/nfs/files/routes-missing/",
        "GET /api/nfs/stream/routes-missing/x",
        "GET /api/nfs/list/routes-missing",
        "GET /api/nfs/list/routes-missing/deeper",
    ] {
        let response = server.raw(&format!("{request} HTTP/1.1"), b"").unwrap();
        assert_json_error(&response, 404, "not_found", request);
    }
    for request in ["HEAD /api/nfs/files/routes-missing/x", "HEAD /api/nfs/stream/routes-missing/x"] {
        let response = server.raw(&format!("{request} HTTP/1.1"), b"").unwrap();
        assert_eq!((response.status, response.body.len()), (404, 0), "{request}");
    }
}

#[test]
fn http_responses_have_request_id_and_no_token() {
    let server = shared_server();
    let mut seen = std::collections::BTreeSet::new();
    for request in ["GET /healthz", "GET /api/nfs/list/", "GET /api/nfs/files/no-such-file", "GET /nowhere"] {
        let response = server.raw(&format!("{request} HTTP/1.1"), b"").unwrap();
        let id = response.header("x-request-id").unwrap_or_else(|| panic!("{request}: no X-Request-Id"));
        assert!(id.len() >= 8, "{request}: {id:?}");
        assert!(seen.insert(id.to_owned()), "{request}: duplicate request id {id}");
        assert!(!response.text().contains(server.token()), "{request}");
    }
}
