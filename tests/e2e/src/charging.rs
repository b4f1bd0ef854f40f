//! Usage reports, and charging for contents that several tenants store.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, Pattern, Ran, Server, eventually_async, hay, seed, shared_server};

/// The charging policy is polled every 5 seconds, and log time advances every 10.
const RECKONED_WITHIN: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> Ran {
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
async fn charge(server: &Server, mode: &str) {
    let said = run(server, &["usage", "charging", mode, "--json"]).ok().json();
    assert_eq!(said["charging"], mode);
    let api = server.api();
    eventually_async("what that comes to is reckoned", RECKONED_WITHIN, async || {
        let state = get(&api, "/api/nfs/usage/charging").await;
        if state["in_force"] == mode && state["reckoning"] == false { Ok(()) } else { Err(state.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn charging_of_contents_that_several_tenants_have() {
    // Use a private server, because the charging policy applies to all tenants.
    let server = Server::start();
    let (one, two) = (tenant(&server, "one"), tenant(&server, "two"));
    let same = Pattern::new(seed(), 100_001).bytes();
    let large = Pattern::new(seed() + 1, (8 << 20) + 5).bytes();
    one.put("same", same.clone()).await.ok();
    two.put("a/same", same.clone()).await.ok();
    two.put("b/same", same.clone()).await.ok();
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
        run(&server, &["usage", "content", directory]).fails_naming(&["directory"]);
    }
    for path in [&format!("contents/{hash}"), "usage/charging", "usage/contents?path=a/same"] {
        let refused = two.send(Method::GET, &format!("/api/nfs/{path}"), &[], "").await;
        refused.refused(403, "forbidden");
    }

    let paid = async || {
        let content = get(&server.api(), &format!("/api/nfs/contents/{hash}")).await;
        ["tenant:one", "tenant:two"].map(|name| content["charged_bytes"][name].as_u64().unwrap_or_default())
    };
    charge(&server, "split").await;
    assert_eq!(paid().await, [50_001, 50_000]);
    charge(&server, "first_owner").await;
    assert_eq!(paid().await, [100_001, 0]);
    one.delete("same").await.ok();
    assert_eq!(paid().await, [0, 100_001], "when the first lets it go the next one pays");

    // Usage accrues by log time, which advances every ten seconds.
    let report = eventually_async("something was used", RECKONED_WITHIN, async || {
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
    let mixed = "/api/nfs/usage/report?from=2026-12-31&to=2026-12-01";
    two.send(Method::GET, mixed, &[], "").await.refused(400, "invalid_argument");
    charge(&server, "full").await;
}

#[tokio::test]
async fn charging_tells_each_side_what_came_by_a_share() {
    let server = shared_server();
    let (owner, friend) = (tenant(&server, "gives-B"), tenant(&server, "gives-A"));
    owner.put("data", "to be shared").await.ok();
    let made = json!({ "path": "data", "allowed_tenants": ["tenant:gives-A"] }).to_string();
    let made = owner.send(Method::POST, "/api/nfs/shares", &[], made).await.ok().json();
    let import = json!({ "share_ref": made["share_ref"], "target_path": "theirs" }).to_string();
    friend.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();

    let hash = friend.head("theirs").await.ok().etag().trim_matches('"').to_owned();
    let theirs = get(&friend, "/api/nfs/shares/contents").await;
    let owners = get(&owner, "/api/nfs/whoami").await["tenant"].clone();
    assert_eq!(theirs["contents"][0]["content_hash"], hash);
    assert_eq!(
        (&theirs["contents"][0]["tenant"], theirs["contents"].as_array().unwrap().len()),
        (&owners, 1)
    );
    assert_eq!(theirs["contents"][0]["share_type"], "explicit");
    let given = get(&owner, &format!("/api/nfs/shares/contents?to_others=true&hash={hash}")).await;
    assert_eq!(given["contents"].as_array().unwrap().len(), 1);
    assert_eq!(get(&owner, "/api/nfs/shares/contents").await["contents"], json!([]));
    let listed = run(&server, &["share", "contents", "--tenant", "gives-A"]).ok().text();
    assert!(listed.contains(&hash), "{listed}");
    for (api, name) in [(&friend, "shared_in_bytes"), (&owner, "shared_out_bytes")] {
        assert_eq!(get(api, "/api/nfs/usage/report").await["total"][name], 12, "{name}");
    }
    friend.delete("theirs").await.ok();
    assert_eq!(get(&friend, "/api/nfs/shares/contents").await["contents"], json!([]));

    let import = json!({ "share_ref": made["share_ref"], "target_path": "again" }).to_string();
    friend.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();
    assert_eq!(get(&friend, "/api/nfs/shares/contents").await["contents"][0]["content_hash"], hash);
    let share = format!("/api/nfs/shares/{}", made["id"].as_str().unwrap());
    owner.send(Method::DELETE, &share, &[], "").await.ok();
    assert_eq!(get(&friend, "/api/nfs/shares/contents").await["contents"], json!([]));
    assert_eq!(get(&owner, "/api/nfs/shares/contents?to_others=true").await["contents"], json!([]));
}
