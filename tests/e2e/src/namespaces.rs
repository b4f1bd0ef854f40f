//! Shared namespaces, tested on the shared server.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, CommandOutput, Pattern, Response, hay, seed, shared_server};

fn admin(args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", shared_server().credentials().to_str().unwrap())])
}

/// Creates a tenant and returns an API client with a writable key.
fn tenant(name: &str) -> Api {
    admin(&["tenant", "create", name]).ok();
    let token = admin(&["key", "create", name, "first"]).ok().text();
    shared_server().api().with_token(Some(token.trim()))
}

fn run(api: &Api, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_SERVER", &shared_server().url()), ("HAY_TOKEN", api.token().unwrap())])
}

async fn create(api: &Api, request: &Value) -> Response {
    api.send(Method::POST, "/api/nfs/namespaces", &[], request.to_string()).await
}

async fn rename(api: &Api, from: &str, to: &str) -> Response {
    api.send(Method::POST, "/api/nfs/rename", &[], json!({ "from": from, "to": to }).to_string()).await
}

#[tokio::test]
async fn namespaces_share_files_among_current_members() {
    // Keep the shared server alive for this test.
    let _server = shared_server();
    let (member_a, member_b, outsider) = (tenant("ns-A"), tenant("ns-B"), tenant("ns-C"));
    // The request from the requirements. Members added by an administrator join immediately.
    let request = json!({ "path": "/shared/consortium", "members": ["tenant:ns-A", "tenant:ns-B"], "default_permission": "editor" });
    let created = create(&shared_server().api(), &request).await;
    assert_eq!(created.status, 201, "{}", created.text());
    let namespace = created.json();
    assert_eq!(
        (&namespace["path"], &namespace["default_permission"]),
        (&request["path"], &request["default_permission"])
    );
    let is_joined_editor = |member: &Value| member["joined"] == true && member["permission"] == "editor";
    assert_eq!(
        namespace["members"].as_array().unwrap().iter().filter(|member| is_joined_editor(member)).count(),
        2
    );
    create(&outsider, &json!({ "path": "/shared/consortium" })).await.refused(409, "already_exists");

    // Small and large files are immediately visible in the other members' trees.
    let large = Pattern::new(seed(), 20 << 20);
    let stored = member_a.put("shared/consortium/plans/large", large.bytes()).await.ok().json();
    assert_eq!(stored["path"], "shared/consortium/plans/large");
    assert!(large.matches(&member_b.get("shared/consortium/plans/large").await.ok().body));
    assert_eq!(
        member_b.get_with("shared/consortium/plans/large", &[("range", "bytes=0-9")]).await.status,
        206
    );
    member_b.put("shared/consortium/plans/small", "from B").await.ok();
    let read = member_a.get("shared/consortium/plans/small").await.ok();
    assert_eq!((read.text().as_str(), read.header("x-haystore-link")), ("from B", None));
    for path in ["shared/consortium/plans/small", "tenant:ns-A/shared/consortium/plans/small"] {
        outsider.get(path).await.refused(404, "not_found");
    }
    let usage = member_a.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json();
    assert_eq!(usage["logical_bytes"], 0, "members are not charged for the namespace");

    // Operations inside the namespace work as in any tree, but its mount point cannot be changed this way.
    let listed = member_a.list_page("shared", "").await.ok().json();
    assert_eq!(
        (&listed["entries"][0]["path"], &listed["entries"][0]["type"]),
        (&json!("shared/consortium"), &json!("mount"))
    );
    let listed = member_a.list_all("shared/consortium", true, 2).await;
    assert!(listed.iter().any(|(path, _)| path == "shared/consortium/plans/small"), "{listed:?}");
    rename(&member_a, "/shared/consortium/plans/small", "/shared/consortium/notes").await.ok();
    assert_eq!(member_b.get("shared/consortium/notes").await.ok().body, "from B");
    member_a.put("own", "private").await.ok();
    rename(&member_a, "/own", "/shared/consortium/own").await.refused(400, "invalid_argument");
    rename(&member_a, "/shared", "/elsewhere").await.refused(409, "is_directory");
    rename(&member_a, "/shared/", "/elsewhere/").await.refused(409, "directory_not_empty");
    member_a.delete("shared/consortium").await.refused(400, "invalid_path");
    let recursive_delete =
        member_a.send(Method::DELETE, "/api/nfs/files/shared/?recursive=true", &[], "").await;
    recursive_delete.refused(409, "directory_not_empty");

    // The namespace's quota applies to all members.
    admin(&["namespace", "quota", "consortium", "--bytes", &((20 << 20) + 10).to_string()]).ok();
    member_b.put("shared/consortium/more", "more than ten").await.refused(413, "quota_exceeded");
    member_b.put("shared/consortium/more", "ten").await.ok();
    assert_eq!(run(&member_b, &["namespace", "quota", "consortium", "--bytes", "none"]).code, Some(4));

    admin(&["namespace", "remove-member", "consortium", "ns-B"]).ok();
    member_b.get("shared/consortium/notes").await.refused(410, "link_revoked");
    // A write must not create a file in the former member's own tree either. With a larger body, the client
    // might not receive the error.
    for bytes in [b"by a former member".to_vec(), vec![7; 1 << 20]] {
        member_b.put("shared/consortium/notes", bytes).await.refused(410, "link_revoked");
    }
    assert_eq!(member_a.get("shared/consortium/notes").await.ok().body, "from B");
    admin(&["namespace", "add-member", "consortium", "ns-B"]).ok();
    assert_eq!(member_b.get("shared/consortium/notes").await.ok().body, "from B");
    admin(&["namespace", "delete", "consortium", "--yes"]).ok();
    for api in [&member_a, &member_b] {
        api.get("shared/consortium/notes").await.refused(410, "link_dangling");
    }
    run(&member_a, &["rm", "/shared/consortium"]).ok();
    run(&member_b, &["namespace", "leave", "consortium"]).ok();
    for api in [&member_a, &member_b] {
        api.get("shared/consortium/notes").await.refused(404, "not_found");
    }
}

#[tokio::test]
async fn namespaces_are_joined_by_invitation() {
    let _server = shared_server();
    let (owner, partner) = (tenant("ns-owner"), tenant("ns-friend"));
    run(&owner, &["namespace", "create", "lab", "--member", "ns-friend"]).ok();
    partner.get("shared/lab/x").await.refused(404, "not_found");
    let listed = run(&partner, &["namespace", "list"]).ok().text();
    assert!(listed.contains("/shared/lab") && listed.contains("invited as viewer"), "{listed}");
    run(&partner, &["namespace", "join", "lab"]).ok();

    let local = tempfile::tempdir().unwrap();
    let (source, copy) = (local.path().join("source"), local.path().join("copy"));
    std::fs::create_dir_all(source.join("deep/empty")).unwrap();
    std::fs::write(source.join("deep/a"), "a").unwrap();
    std::fs::write(source.join("b"), "b").unwrap();
    let (source, copy) = (source.to_str().unwrap(), copy.to_str().unwrap());
    run(&owner, &["put", "-r", source, "/shared/lab/in"]).ok();
    run(&partner, &["get", "-r", "/shared/lab/in", copy]).ok();
    run(&partner, &["diff", "-r", copy, "/shared/lab/in"]).ok();
    assert_eq!(std::fs::read(format!("{copy}/deep/a")).unwrap(), b"a");
    let root_download = run(&partner, &["get", "-r", "/", &format!("{copy}-all")]).ok().text();
    assert!(root_download.contains("1 shared namespace skipped"), "{root_download}");

    // An administrator whose tenant is not a member gets a hint with a member's path, instead of the policy
    // of the administrator's own tree.
    admin(&["usage", "content", "/tenant:ns-owner/shared/lab"]).assert_fails_with(&["directory"]);
    for policy in ["encryption", "chunking"] {
        // The hint may name either member.
        let hint = ["as /tenant:ns-", "/shared/lab/in"];
        admin(&[policy, "show", "/shared/lab/in"]).assert_fails_with(&hint);
        admin(&[policy, "set", "/shared/lab/in", "inherit"]).assert_fails_with(&hint);
        admin(&[policy, "set", "/tenant:ns-owner/shared/lab/in", "inherit"]).ok();
    }
    // The path is accepted if it exists in the administrator's own tree.
    shared_server().api().put("shared/lab/in/own", "own").await.ok();
    for policy in ["encryption", "chunking"] {
        admin(&[policy, "set", "/shared/lab/in", "inherit"]).ok();
    }

    partner.delete("shared/lab/in/b").await.refused(403, "forbidden");
    run(&owner, &["namespace", "add-member", "lab", "ns-friend", "--permission", "editor"]).ok();
    run(&partner, &["mv", "/shared/lab/in/b", "/shared/lab/c"]).ok();
    run(&partner, &["rm", "-r", "--yes", "/shared/lab/in"]).ok();
    assert_eq!(run(&owner, &["ls", "/shared/lab"]).ok().text().trim(), "c");

    // The change feed reports paths under the member's mount point, and the owner can read the namespace's
    // audit log.
    let changes = "/api/nfs/changes?prefix=/shared/lab/&after=oldest";
    let changes = partner.send(Method::GET, changes, &[], "").await.ok().json();
    let is_rename = |change: &&Value| change["path"] == "shared/lab/c" && change["from"] == "shared/lab/in/b";
    assert!(changes["changes"].as_array().unwrap().iter().any(|change| is_rename(&change)), "{changes}");
    let log = run(&owner, &["audit", "list", "--tenant", "/shared/lab", "--json"]).ok().text();
    assert!(log.contains("create_namespace") && log.contains("renamed to c"), "{log}");
    assert_ne!(run(&partner, &["audit", "list", "--tenant", "/shared/lab"]).code, Some(0));

    // A user needs a grant, as for any other directory of the tenant.
    admin(&["user", "create", "ns-friend", "ann"]).ok();
    let token = admin(&["key", "create", "ns-friend", "ann-key", "--user", "ann"]).ok().text();
    let ann = shared_server().api().with_token(Some(token.trim()));
    ann.get("shared/lab/c").await.refused(404, "not_found");
    run(&partner, &["permission", "grant", "/shared/lab", "--to", "user:ann"]).ok();
    assert_eq!(ann.get("shared/lab/c").await.ok().body, "b");
    ann.put("shared/lab/c", "x").await.refused(403, "forbidden");

    run(&partner, &["namespace", "leave", "lab"]).ok();
    for api in [&partner, &ann] {
        api.get("shared/lab/c").await.refused(404, "not_found");
    }
    run(&owner, &["namespace", "delete", "lab", "--yes"]).ok();
    assert!(!run(&owner, &["namespace", "list"]).ok().text().contains("lab"));
}
