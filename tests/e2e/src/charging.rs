//! Usage reports, and charging for contents that several tenants store.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, CommandOutput, Pattern, Server, eventually_async, hay, seed, shared_server};

/// The charging policy is polled every 5 seconds, and the Raft log's clock, by which usage accrues,
/// advances every 10.
const CHARGING_TIMEOUT: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn tenant(server: &Server, name: &str) -> Api {
    run(server, &["tenant", "create", name]).ok();
    let token = run(server, &["key", "create", name, "first"]).ok().text().trim().to_owned();
    server.api().with_token(Some(&token))
}

async fn get(api: &Api, path: &str) -> Value {
    api.send(Method::GET, path, &[], "").await.ok().json()
}

/// Sets the charging policy and waits until it is in force.
async fn set_charging_policy(server: &Server, mode: &str) {
    let policy = run(server, &["usage", "charging", mode, "--json"]).ok().json();
    assert_eq!(policy["charging"], mode);
    let api = server.api();
    eventually_async("the charges are recalculated", CHARGING_TIMEOUT, async || {
        let state = get(&api, "/api/nfs/usage/charging").await;
        // `reckoning` is true while the charges are being recalculated.
        if state["in_force"] == mode && state["reckoning"] == false { Ok(()) } else { Err(state.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn charging_policies_apportion_shared_content() {
    // Use a private server, because the charging policy applies to all tenants.
    let server = Server::start();
    let (one, two) = (tenant(&server, "one"), tenant(&server, "two"));
    let shared_bytes = Pattern::new(seed(), 100_001).bytes();
    let large = Pattern::new(seed() + 1, (8 << 20) + 5).bytes();
    one.put("same", shared_bytes.clone()).await.ok();
    two.put("a/same", shared_bytes.clone()).await.ok();
    two.put("b/same", shared_bytes.clone()).await.ok();
    two.put("large", large).await.ok();

    let hash = one.head("same").await.ok().etag().trim_matches('"').to_owned();
    let content = run(&server, &["usage", "content", "/tenant:two/a/same", "--json"]).ok().json();
    assert_eq!((&content["content_hash"], &content["ref_count"]), (&json!(hash), &json!(3)));
    assert_eq!(content["tenant_refs"], json!({ "tenant:one": 1, "tenant:two": 2 }));
    assert_eq!(content["charged_bytes"], json!({ "tenant:one": 100_001, "tenant:two": 200_002 }));
    let shown = run(&server, &["usage", "content", "/tenant:two/large"]).ok().text();
    assert_eq!(shown.lines().count(), 3, "{shown}");
    assert_eq!(run(&server, &["usage", "content", &"0".repeat(64)]).code, Some(3));
    for directory in ["/tenant:two/a", "/tenant:two/a/", "/tenant:two/"] {
        run(&server, &["usage", "content", directory]).assert_fails_with(&["directory"]);
    }
    for path in [&format!("contents/{hash}"), "usage/charging", "usage/contents?path=a/same"] {
        let refused = two.send(Method::GET, &format!("/api/nfs/{path}"), &[], "").await;
        refused.refused(403, "forbidden");
    }

    let charges = async || {
        let content = get(&server.api(), &format!("/api/nfs/contents/{hash}")).await;
        ["tenant:one", "tenant:two"].map(|name| content["charged_bytes"][name].as_u64().unwrap_or_default())
    };
    set_charging_policy(&server, "split").await;
    assert_eq!(charges().await, [50_001, 50_000]);
    set_charging_policy(&server, "first_owner").await;
    assert_eq!(charges().await, [100_001, 0]);
    one.delete("same").await.ok();
    assert_eq!(charges().await, [0, 100_001], "the next owner pays once the first deletes its file");

    // Usage accrues by the Raft log's clock, which advances every ten seconds.
    let report = eventually_async("usage accrues", CHARGING_TIMEOUT, async || {
        let report = get(&two, "/api/nfs/usage/report").await;
        let used = report["total"]["stored_byte_hours"].as_u64().unwrap();
        if used > 0 { Ok(report) } else { Err(report.to_string()) }
    })
    .await;
    assert_eq!((&report["name"], &report["charging"]), (&json!("two"), &json!("first_owner")));
    let stored = 2 * 100_001 + (8 << 20) + 5;
    assert_eq!((&report["total"]["bytes"], &report["total"]["files"]), (&json!(stored), &json!(3)));
    let days = report["days"].as_array().unwrap().len();
    let table = run(&server, &["usage", "report", "two", "--csv"]).ok().text();
    let lines: Vec<_> = table.lines().collect();
    assert!(lines[0].starts_with("tenant,day,stored_byte_hours,"), "{table}");
    assert!(lines.len() >= days + 2 && lines.last().unwrap().contains(",total,"), "{table}");
    assert!(run(&server, &["usage", "report", "two"]).ok().text().contains("total"));
    one.send(Method::GET, "/api/nfs/usage/report?tenant=two", &[], "").await.refused(403, "forbidden");
    let reversed_range = "/api/nfs/usage/report?from=2026-12-31&to=2026-12-01";
    two.send(Method::GET, reversed_range, &[], "").await.refused(400, "invalid_argument");
    set_charging_policy(&server, "full").await;
}

#[tokio::test]
async fn charging_reports_imports_to_both_tenants() {
    let server = shared_server();
    let (owner, partner) = (tenant(&server, "charged-owner"), tenant(&server, "charged-importer"));
    owner.put("data", "to be shared").await.ok();
    let created = json!({ "path": "data", "allowed_tenants": ["tenant:charged-importer"] }).to_string();
    let created = owner.send(Method::POST, "/api/nfs/shares", &[], created).await.ok().json();
    let import = json!({ "share_ref": created["share_ref"], "target_path": "imported" }).to_string();
    partner.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();

    let hash = partner.head("imported").await.ok().etag().trim_matches('"').to_owned();
    let imported = get(&partner, "/api/nfs/shares/contents").await;
    let owner_id = get(&owner, "/api/nfs/whoami").await["tenant"].clone();
    assert_eq!(imported["contents"][0]["content_hash"], hash);
    assert_eq!(
        (&imported["contents"][0]["tenant"], imported["contents"].as_array().unwrap().len()),
        (&owner_id, 1)
    );
    assert_eq!(imported["contents"][0]["share_type"], "explicit");
    let exported = get(&owner, &format!("/api/nfs/shares/contents?to_others=true&hash={hash}")).await;
    assert_eq!(exported["contents"].as_array().unwrap().len(), 1);
    assert_eq!(get(&owner, "/api/nfs/shares/contents").await["contents"], json!([]));
    let listed = run(&server, &["share", "contents", "--tenant", "charged-importer"]).ok().text();
    assert!(listed.contains(&hash), "{listed}");
    for (api, name) in [(&partner, "shared_in_bytes"), (&owner, "shared_out_bytes")] {
        assert_eq!(get(api, "/api/nfs/usage/report").await["total"][name], 12, "{name}");
    }
    partner.delete("imported").await.ok();
    assert_eq!(get(&partner, "/api/nfs/shares/contents").await["contents"], json!([]));

    let import = json!({ "share_ref": created["share_ref"], "target_path": "again" }).to_string();
    partner.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();
    assert_eq!(get(&partner, "/api/nfs/shares/contents").await["contents"][0]["content_hash"], hash);
    let share = format!("/api/nfs/shares/{}", created["id"].as_str().unwrap());
    owner.send(Method::DELETE, &share, &[], "").await.ok();
    assert_eq!(get(&partner, "/api/nfs/shares/contents").await["contents"], json!([]));
    assert_eq!(get(&owner, "/api/nfs/shares/contents?to_others=true").await["contents"], json!([]));
}
