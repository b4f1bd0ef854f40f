//! Names and time order in the audit log, the check of a share's recipients, and `hay whoami`.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{CommandOutput, Server, hay};

fn run(server: &Server, token: &str, command: &str) -> CommandOutput {
    hay(&command.split(' ').collect::<Vec<_>>(), &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", token)])
}

/// Runs a command that must succeed, and returns its output.
fn output(server: &Server, token: &str, command: &str) -> String {
    run(server, token, command).ok().text().trim().to_owned()
}

fn listed(server: &Server, token: &str, flags: &str) -> Vec<Value> {
    let text = output(server, token, format!("audit list --json {flags}").trim());
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Reads all pages of the audit log as the administrator, two records at a time.
async fn paged(server: &Server, query: &str) -> Vec<Value> {
    let (api, mut records, mut after) = (server.api(), Vec::new(), String::new());
    loop {
        let route = format!("/api/nfs/audit?limit=2&{query}&after={after}");
        let page = api.send(Method::GET, &route, &[], "").await.ok().json();
        assert!(page["records"].as_array().unwrap().len() <= 2, "{page}");
        records.extend(page["records"].as_array().unwrap().iter().cloned());
        let Some(next) = page["next"].as_str() else { return records };
        next.clone_into(&mut after);
    }
}

/// Returns the names of the tenant, actor and other tenant in the last record of an action.
fn names(records: &[Value], action: &str) -> Value {
    let record = records.iter().rfind(|record| record["action"] == action).unwrap();
    json!([record["tenant_name"], record["principal_name"], record["other_tenant_name"]])
}

#[tokio::test]
async fn everyday_audit_lists_names_in_time_order() {
    let server = Server::start();
    let admin = server.token();
    let [acme, globex, initech] = ["acme", "globex", "initech"].map(|tenant| {
        output(&server, admin, &format!("tenant create {tenant}"));
        output(&server, admin, &format!("key create {tenant} office"))
    });
    output(&server, admin, "user create acme eve --role manager");
    let eve = output(&server, admin, "key create acme desk --user eve");
    server.api().with_token(Some(&acme)).put("docs/a", "x").await.ok();

    // A tenant learns the name of a tenant that it has named itself, but never the name of its key.
    let reference = output(&server, &acme, "share create /docs");
    for importer in [&globex, &initech] {
        output(&server, importer, &format!("import {reference} /in"));
    }
    assert_eq!(names(&listed(&server, &acme, ""), "import_share"), json!(["acme", null, null]));
    output(&server, &acme, "share create /docs --to initech");
    assert_eq!(names(&listed(&server, &acme, ""), "import_share"), json!(["acme", null, "initech"]));
    output(&server, admin, "tenant rename initech hooli");
    output(&server, &eve, "permission grant /docs --to tenant:globex");
    output(&server, &globex, "cat /tenant:acme/docs/a");
    let own = listed(&server, &acme, "");
    assert_eq!(names(&own, "import_share"), json!(["acme", null, null]));
    assert_eq!(names(&own, "read"), json!(["acme", null, "globex"]));
    assert_eq!(names(&own, "create_share"), json!(["acme", "key:office", null]));
    assert_eq!(names(&own, "grant_permission"), json!(["acme", "user:eve", null]));
    assert_eq!(names(&own, "create_tenant"), json!(["acme", null, null]));
    assert!(own.iter().all(|record| record["tenant_name"] == "acme"), "{own:?}");

    // Time order has the same records as chain order, which remains the API's default.
    let (oldest, mut by_chain) = (paged(&server, "order=oldest").await, paged(&server, "").await);
    assert_eq!(names(&oldest, "read"), json!(["acme", "key:office", "globex"]));
    assert_eq!(listed(&server, admin, "--order chain"), by_chain);
    assert_ne!(oldest, by_chain);
    by_chain.sort_by_key(|record| record["time"].as_str().unwrap().to_owned());
    assert_eq!(oldest, by_chain);
    assert_eq!(listed(&server, admin, ""), oldest);
    let newest: Vec<Value> = oldest.iter().rev().cloned().collect();
    assert_eq!(paged(&server, "order=newest").await, newest);
    assert_eq!(listed(&server, admin, "--order newest --limit 3"), newest[..3]);
    let is_selected = |record: &&Value| record["tenant_name"] == "acme" && record["object"] == "docs/";
    let selected: Vec<Value> = newest.iter().filter(is_selected).cloned().collect();
    assert!(selected.len() > 2, "{newest:?}");
    let mut filtered = paged(&server, "order=newest&tenant=acme&path=docs/").await;
    filtered.retain(|record| record["object"] != "docs/a");
    assert_eq!(filtered, selected);

    let api = server.api();
    let page = api.send(Method::GET, "/api/nfs/audit?order=oldest&limit=1", &[], "").await.ok().json();
    let next = page["next"].as_str().unwrap();
    for query in ["order=time".to_owned(), format!("after={next}"), format!("order=newest&after={next}")] {
        api.send(Method::GET, &format!("/api/nfs/audit?{query}"), &[], "")
            .await
            .refused(400, "invalid_argument");
    }

    // The table shows names, and the id of a deleted tenant.
    let words = |line: Option<&str>| line.unwrap().split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let table = || output(&server, admin, "audit list --tenant acme --path docs/a");
    assert_eq!(
        words(table().lines().next()).join(" "),
        "TIME TENANT ACTOR OTHER TENANT ACTION OUTCOME OBJECT"
    );
    assert_eq!(
        words(table().lines().last())[1..],
        ["acme", "key:office", "globex", "read", "done", "docs/a"]
    );
    output(&server, admin, "tenant delete globex --yes");
    let read = own.iter().find(|record| record["action"] == "read").unwrap();
    assert_eq!(words(table().lines().last())[2..4], ["key:office", read["other_tenant"].as_str().unwrap()]);
    output(&server, admin, "audit verify");
}

#[tokio::test]
async fn everyday_audit_whoami_and_share_recipients_depend_on_the_role() {
    let server = Server::start();
    let admin = server.token();
    for command in ["tenant create acme", "user create acme eve --role manager", "user create acme ann"] {
        output(&server, admin, command);
    }
    let [office, eve, ann] = ["office", "desk --user eve", "phone --user ann --read-only"]
        .map(|key| output(&server, admin, &format!("key create acme {key}")));
    for (token, expected) in [
        (admin, json!(["default", null, "administrator", "write"])),
        (&office, json!(["acme", null, "tenant", "write"])),
        (&eve, json!(["acme", "eve", "manager", "write"])),
        (&ann, json!(["acme", "ann", "member", "read"])),
    ] {
        let report = run(&server, token, "whoami --json").ok().json();
        assert_eq!(json!(["tenant_name", "user", "role", "access"].map(|field| &report[field])), expected);
        assert_eq!(report["server"], server.url());
    }
    let text = output(&server, &ann, "whoami");
    let expected = format!("server {} tenant acme user ann role member access read principal", server.url());
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").starts_with(&expected), "{text}");
    assert_eq!(run(&server, "hay_wrong", "whoami").code, Some(4));

    for token in [admin, &office] {
        output(&server, token, "mkdir /docs");
    }
    run(&server, admin, "share create /docs --to acme --to acem")
        .assert_fails_with(&["acem", "did you mean \"acme\"?"]);
    let request = json!({ "path": "tenant:acme/docs/", "allowed_tenants": ["tenant:globex"] }).to_string();
    server.api().send(Method::POST, "/api/nfs/shares", &[], request).await.refused(404, "not_found");
    assert_eq!(run(&server, admin, "share list --json").ok().json()["shares"], json!([]));
    output(&server, admin, "share create /docs --to acme");
    // Other callers do not learn whether a name exists.
    for token in [&office, &eve] {
        output(&server, token, "share create /docs --to acem");
    }
}
