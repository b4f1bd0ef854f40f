//! Denials in other tenants' trees, as the caller's and the owner's audit logs show them.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, Server, hay};

fn run(server: &Server, token: &str, args: &[&str]) -> String {
    hay(args, &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", token)]).ok().text()
}

fn tenant(server: &Server, name: &str) -> (Api, String) {
    run(server, server.token(), &["tenant", "create", name]);
    let token = run(server, server.token(), &["key", "create", name, "first"]).trim().to_owned();
    (server.api().with_token(Some(&token)), token)
}

/// Returns the denials of a log as `ACTION OBJECT (DETAIL) ×COUNT`, sorted. Each must name `other_tenant` as the other
/// tenant.
fn denials(server: &Server, token: &str, log: &str, other_tenant: &Value) -> Vec<String> {
    let mut counts = BTreeMap::<String, u64>::new();
    for line in run(server, token, &["audit", "list", "--tenant", log, "--json"]).lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        if record["stream"] == "denials" {
            assert!(record["other_tenant"] == *other_tenant && record["principal"].is_string(), "{record}");
            let [action, object, detail] =
                ["action", "object", "detail"].map(|f| record[f].as_str().unwrap());
            *counts.entry(format!("{action} {object} ({detail})")).or_default() +=
                record["count"].as_u64().unwrap();
        }
    }
    counts.into_iter().map(|(text, count)| format!("{text} ×{count}")).collect()
}

#[tokio::test]
async fn denials_are_logged_for_caller_and_owner() {
    let mut server = Server::start();
    let [(_, a_key), (b, b_key), (c, c_key), (d, d_key)] = ["A", "B", "C", "D"].map(|n| tenant(&server, n));
    let d_id = d.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json()["tenant"].clone();
    assert!(d_id.is_string());
    b.put("files/data.csv", "x").await.ok();
    c.put("open/file", "x").await.ok();
    c.put("revoked/file", "x").await.ok();
    for path in ["/open", "/revoked"] {
        run(&server, &c_key, &["permission", "grant", path, "--to", "tenant:D"]);
    }
    let link = json!({ "source": "tenant:C/revoked", "target": "private-name" });
    d.send(Method::POST, "/api/nfs/symlinks", &[], link.to_string()).await.ok();
    run(&server, &c_key, &["permission", "revoke", "/revoked", "--to", "tenant:D"]);
    run(&server, &b_key, &["namespace", "create", "lab", "--member", "D"]);
    run(&server, &d_key, &["namespace", "join", "lab"]);

    // Without a grant.
    for path in ["B/files/data.csv", "B/files/data.csv", "A/other", "nobody/other"] {
        d.get(&format!("tenant:{path}")).await.refused(404, "not_found");
    }
    d.put("tenant:B/files/new", "x").await.refused(404, "not_found");
    d.delete("tenant:B/files/data.csv").await.refused(404, "not_found");
    let removed = hay(&["rm", "/tenant:A/other"], &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", &d_key)]);
    assert_eq!(removed.code, Some(3));
    // As a viewer, through a revoked link, and in a shared namespace.
    d.put("tenant:C/open/new", "x").await.refused(403, "forbidden");
    d.delete("tenant:C/open/file").await.refused(403, "forbidden");
    d.get("private-name/file").await.refused(410, "link_revoked");
    d.put("shared/lab/new", "x").await.refused(403, "forbidden");
    // These are not denials.
    d.get("tenant:C/open/missing").await.refused(404, "not_found");
    server.api().get("tenant:nobody/file").await.refused(404, "not_found");
    server.api().put("tenant:nobody/file", "x").await.refused(404, "not_found");

    // A stopping filer writes its pending denials.
    assert!(server.stop().success());
    server.restart();
    let caller_denials = [
        "read private-name/file () ×1",
        // `hay rm` first looks for a file and for a directory.
        "read tenant:A/other () ×3",
        "read tenant:B/files/data.csv () ×2",
        "read tenant:nobody/other () ×1",
        "write shared/lab/new () ×1",
        "write tenant:A/other (delete) ×1",
        "write tenant:B/files/data.csv (delete) ×1",
        "write tenant:B/files/new () ×1",
        "write tenant:C/open/file (delete) ×1",
        "write tenant:C/open/new () ×1",
    ];
    assert_eq!(denials(&server, &d_key, "D", &Value::Null), caller_denials);
    assert_eq!(denials(&server, &a_key, "A", &d_id), ["read other () ×3", "write other (delete) ×1"]);
    assert_eq!(
        denials(&server, &b_key, "B", &d_id),
        ["read files/data.csv () ×2", "write files/data.csv (delete) ×1", "write files/new () ×1"]
    );
    assert_eq!(
        denials(&server, &c_key, "C", &d_id),
        ["read revoked/file () ×1", "write open/file (delete) ×1", "write open/new () ×1"]
    );
    assert_eq!(denials(&server, &b_key, "/shared/lab", &d_id), ["write new () ×1"]);
    for log in ["default", "cluster"] {
        assert_eq!(denials(&server, server.token(), log, &Value::Null), [""; 0]);
    }
    run(&server, server.token(), &["audit", "verify"]);
}
