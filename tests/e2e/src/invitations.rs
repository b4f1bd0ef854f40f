//! Writes of a tenant that is invited to a shared namespace but has not joined.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, CommandOutput, Response, hay, hay_with_input, shared_server};

fn tenant(name: &str) -> Api {
    let server = shared_server();
    let admin = server.credentials();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
    run(&["tenant", "create", name]);
    server.api().with_token(Some(run(&["key", "create", name, "first"]).trim()))
}

fn run(api: &Api, args: &[&str]) -> CommandOutput {
    hay_with_input(args, &[("HAY_SERVER", &shared_server().url()), ("HAY_TOKEN", api.token().unwrap())], b"x")
}

async fn post(api: &Api, route: &str, body: Value) -> Response {
    api.send(Method::POST, &format!("/api/nfs/{route}"), &[], body.to_string()).await
}

#[tokio::test]
async fn invitations_refuse_every_kind_of_write_until_the_tenant_joins() {
    let _server = shared_server();
    let (owner, invited) = (tenant("invites-B"), tenant("invites-D"));
    owner.put("theirs", "x").await.ok();
    run(&owner, &["permission", "grant", "/theirs", "--to", "tenant:invites-D"]).ok();
    let share = post(&owner, "shares", json!({ "path": "theirs" })).await.ok().json();
    invited.put("dir/own", "own").await.ok();
    let path = "shared/invites/f";
    let earlier_upload =
        post(&invited, "upload/init", json!({ "path": path, "total_size": 1 })).await.ok().json();
    let earlier_upload = format!("/api/nfs/upload/{}", earlier_upload["upload_id"].as_str().unwrap());
    invited.send(Method::PUT, &format!("{earlier_upload}/chunk/0"), &[], "x").await.ok();
    run(&owner, &["namespace", "create", "invites", "--member", "invites-D=editor"]).ok();

    let (file_url, metadata) = (format!("/api/nfs/files/{path}"), format!("path {}", STANDARD.encode(path)));
    let tus = [("tus-resumable", "1.0.0"), ("upload-length", "1"), ("upload-metadata", metadata.as_str())];
    let import = json!({ "share_ref": share["share_ref"], "target_path": path });
    let link = json!({ "source": "tenant:invites-B/theirs", "target": path });
    for (kind, response) in [
        ("empty", invited.put(path, "").await),
        ("staged", invited.put(path, "x").await),
        ("one chunk", invited.put(path, vec![1; 20_000]).await),
        ("streamed", invited.put(path, vec![1; 100_000]).await),
        ("the mount path", invited.put("shared/invites", "x").await),
        ("directory", invited.put("shared/invites/", "").await),
        ("copy", invited.put_with(path, &[("x-haystore-copy-source", "/dir/own")], "").await),
        ("append", invited.send(Method::PATCH, &format!("{file_url}?append=true"), &[], "x").await),
        ("concat", post(&invited, "concat", json!({ "path": path, "parts": [{ "path": "dir/own" }] })).await),
        ("rename", post(&invited, "rename", json!({ "from": "dir/own", "to": path })).await),
        ("rename dir", post(&invited, "rename", json!({ "from": "dir/", "to": "shared/invites/" })).await),
        ("upload", post(&invited, "upload/init", json!({ "path": path, "total_size": 1 })).await),
        ("earlier upload", invited.send(Method::POST, &format!("{earlier_upload}/complete"), &[], "").await),
        ("partial", invited.send(Method::POST, &file_url, &[("upload-complete", "?0")], "").await),
        ("tus", invited.send(Method::POST, "/api/tus", &tus, "").await),
        ("import", post(&invited, "imports", import).await),
        ("link", post(&invited, "symlinks", link).await),
    ] {
        let text = response.text();
        assert!(response.status == 403 && text.contains("hay namespace join invites"), "{kind}: {text}");
    }
    let join_hint = ["hay namespace join invites"];
    run(&invited, &["put", "-", "/shared/invites/plan.txt"]).assert_fails_with(&join_hint);
    let policy = invited.send(Method::GET, "/api/nfs/chunking?path=/shared/invites/", &[], "").await;
    assert!(policy.text().contains(join_hint[0]), "{}", policy.text());

    run(&invited, &["namespace", "join", "invites"]).ok();
    run(&invited, &["put", "-", "/shared/invites/plan.txt"]).ok();
    assert_eq!(owner.get("shared/invites/plan.txt").await.ok().body, "x");

    // A former member still has its revoked mount point when it is invited again, and must also join first.
    run(&owner, &["namespace", "remove-member", "invites", "invites-D"]).ok();
    run(&owner, &["namespace", "add-member", "invites", "invites-D"]).ok();
    run(&invited, &["put", "-", "/shared/invites/plan.txt"]).assert_fails_with(&join_hint);
}

#[tokio::test]
async fn invitations_keep_existing_folder_and_join_suggests_move() {
    let _server = shared_server();
    let (owner, invited) = (tenant("taken-B"), tenant("taken-D"));
    invited.put("shared/taken/old", "old").await.ok();
    run(&owner, &["namespace", "create", "taken", "--member", "taken-D"]).ok();
    invited.put("shared/taken/new", "new").await.ok();
    owner.get("shared/taken/new").await.refused(404, "not_found");

    run(&invited, &["namespace", "join", "taken"])
        .assert_fails_with(&["`hay mv /shared/taken /shared/taken.own`"]);
    run(&invited, &["mv", "/shared/taken", "/shared/taken.own"]).ok();
    run(&invited, &["namespace", "join", "taken"]).ok();
    assert_eq!(invited.get("shared/taken.own/old").await.ok().body, "old");
    invited.get("shared/taken/old").await.refused(404, "not_found");
}
