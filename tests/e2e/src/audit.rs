//! The audit log: records of administrative actions and denials, and their verification.

use std::time::Duration;

use serde_json::Value;

use crate::harness::{Ran, Server, eventually, hay};

/// Denials are written to the log within a minute.
const TOLD_WITHIN: Duration = Duration::from_secs(150);

fn run(server: &Server, args: &[&str]) -> Ran {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Formats the listed records as `ACTION OBJECT OUTCOME`.
fn told(ran: Ran) -> Vec<String> {
    let text = ran.ok().text();
    let records = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let field = |record: &Value, name: &str| record[name].as_str().unwrap().to_owned();
    records.map(|r| ["action", "object", "outcome"].map(|name| field(&r, name)).join(" ")).collect()
}

#[tokio::test]
async fn audit_tells_what_was_done_and_refused_and_is_verified() {
    let mut server = Server::start();
    run(&server, &["tenant", "create", "acme"]).ok();
    let token =
        run(&server, &["key", "create", "acme", "laptop", "--read-only"]).ok().text().trim().to_owned();
    run(&server, &["key", "create", "acme", "phone"]).ok();
    let theirs = server.api().with_token(Some(&token));
    theirs.put("file", "x").await.refused(403, "forbidden");
    run(&server, &["key", "revoke", "acme", "phone", "--yes"]).ok();
    let list = |server: &Server| told(run(server, &["audit", "list", "--tenant", "acme", "--json"]));
    let all = [
        "create_tenant acme done",
        "create_key laptop done",
        "create_key phone done",
        "revoke_key phone done",
        "write file forbidden",
    ];
    eventually("what was refused is told, too", TOLD_WITHIN, || {
        let told = list(&server);
        if told == all { Ok(()) } else { Err(format!("{told:?}")) }
    });
    let keys = told(run(&server, &["audit", "list", "--tenant", "acme", "--path", "lap", "--json"]));
    assert_eq!(keys, [all[1]]);

    // A tenant sees only its own records.
    let own = |args: &[&str]| hay(args, &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", &token)]);
    assert_eq!(told(own(&["audit", "list", "--json"])), all);
    for other in ["cluster", "default", "nobody"] {
        assert_eq!(own(&["audit", "list", "--tenant", other]).code, Some(3), "{other}");
    }
    let seen = own(&["audit", "list"]).ok().text();
    assert!(!seen.contains("hay_") && seen.contains("laptop"), "{seen}");

    let verified = run(&server, &["audit", "verify", "--json"]).ok().json();
    let chains = verified["chains"].as_array().unwrap();
    assert!(chains.len() >= 2 && chains.iter().all(|chain| chain["problem"].is_null()), "{verified}");
    let theirs = run(&server, &["audit", "verify", "--tenant", "acme", "--json"]).ok().json();
    assert_eq!(theirs["chains"][0]["stream"], "deeds");
    let head = theirs["chains"][0]["head"].as_str().unwrap().to_owned();
    run(&server, &["key", "create", "acme", "desk"]).ok();
    server.kill();
    server.restart();
    // The saved head is still in the chain, and an altered one is rejected.
    run(&server, &["audit", "verify", "--tenant", "acme", "--head", &head]).ok();
    let other = format!("{}0", &head[..head.len() - 1]);
    let other = if other == head { format!("{}1", &head[..head.len() - 1]) } else { other };
    run(&server, &["audit", "verify", "--tenant", "acme", "--head", &other]).fails_naming(&[&other]);
}
