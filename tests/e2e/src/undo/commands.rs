//! Everyday use, quotas and bad input.

use reqwest::Method;
use serde_json::json;

use super::Caller;
use crate::harness::{START_TIMEOUT, eventually, shared_server};

#[tokio::test]
async fn undo_trash_restores_all_or_part_and_never_overwrites_silently() {
    let server = shared_server();
    let t = Caller::admin(&server).tenant("undo-trash");
    t.put_all(&["data/a", "data/b", "data/sub/c"]).await;
    assert!(t.run("rm -r --yes /data").ok().stderr.contains("hay trash restore /data/"));
    assert_eq!(t.trash("/", "files"), ["3"]);
    t.run("trash restore /data --dry-run").ok();
    t.api.get("data/a").await.refused(404, "not_found");
    t.run("trash restore /data/sub --to /other").ok();
    assert_eq!(t.text("other/c").await, "data/sub/c");

    t.api.put("data/a", "new").await.ok();
    for line in ["trash restore /data", "trash restore /data --dry-run"] {
        t.run(line).assert_fails_with(&["/data/ already exists", "--replace"]);
    }
    assert_eq!(t.json("trash restore /data --skip-existing")["restored"]["skipped"], 1);
    assert_eq!([t.text("data/a").await, t.text("data/b").await], ["new", "data/b"]);
    t.run("trash restore /data/a --replace").ok();
    assert_eq!(t.text("data/a").await, "data/a");
    assert_eq!(t.text(&t.trash("/data/a", "address")[0]).await, "new");
}

#[tokio::test]
async fn undo_trash_loses_only_what_is_selected_or_expired() {
    let server = shared_server();
    let t = Caller::admin(&server).tenant("undo-empty");
    t.put_all(&["d/a", "d/a.bak", "db", "\u{1b}[2J", "brief", "final"]).await;
    t.run("rm /d/a /d/a.bak /db /\u{1b}[2J").ok();
    assert!(!t.run("trash list").ok().text().contains('\u{1b}'));
    t.run("trash empty").assert_fails_with(&["--yes"]);
    t.run("trash empty --dry-run").ok();
    for route in ["/api/nfs/trash", "/api/nfs/trash?path=/&dry_run=true", "/api/nfs/trash/x"] {
        t.api.send(Method::DELETE, route, &[], "").await.refused(400, "invalid_argument");
    }
    t.run(&format!("trash empty --yes --id {}", t.trash("/", "id")[0])).ok();
    t.run("trash empty --yes /d/a").ok();
    assert_eq!(t.trash("/d", "path"), ["d/a.bak"]);
    t.run("trash empty --yes /d").ok();

    t.run("trash period 1s").ok();
    t.run("rm /brief").ok();
    t.run("trash period off").ok();
    assert_eq!(t.run("rm /final").ok().stderr, "");
    eventually("the item expires", START_TIMEOUT, || match t.trash("/", "path") {
        paths if paths == ["db"] => Ok(()),
        paths => Err(format!("{paths:?}")),
    });
}

#[tokio::test]
async fn undo_snapshot_is_read_like_a_directory() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    // A tenant's name can look like the middle of an address.
    let (t, partner) = (admin.tenant("undo-read"), admin.tenant("@v1"));
    t.put_all(&["data/a", "data/sub/b"]).await;
    assert_eq!(t.json("snapshot create v1 /data")["address"], "tenant:/@v1/data/");
    t.run("rm -r --yes /data").ok();

    assert_eq!(t.run("ls --recursive --snapshot v1 /data").ok().text(), "a\nsub/\nsub/b\n");
    assert!(t.run("archive --snapshot v1 /data").ok().text().contains("data/sub/b"));
    let dir = tempfile::tempdir().unwrap();
    admin.run(&format!("get -r --snapshot v1 /tenant:undo-read/data {}", dir.path().display())).ok();
    assert_eq!(std::fs::read(dir.path().join("sub/b")).unwrap(), b"data/sub/b");
    t.run("cp -r /tenant:/@v1/data /copy").ok();
    assert_eq!(t.text("copy/sub/b").await, "data/sub/b");
    let url =
        t.post("presign", json!({ "path": "/tenant:/@v1/data/a", "method": "download" })).await.ok().json();
    let anonymous = t.api.with_token(None);
    assert_eq!(
        anonymous.send(Method::GET, url["url"].as_str().unwrap(), &[], "").await.ok().text(),
        "data/a"
    );
    let share = t.json("share create /tenant:/@v1/data");
    partner.run(&format!("import {} /pinned", share["share_ref"].as_str().unwrap())).ok();
    assert_eq!(admin.text("tenant:@v1/pinned/sub/b").await, "data/sub/b");

    t.api.put("tenant:/@v1/data/a", "x").await.refused(400, "invalid_path");
    for (line, message) in [
        ("rm /tenant:/@v1/data/a", "read-only"),
        ("snapshot create v1 /copy", "exists"),
        ("snapshot create V_1 /copy", "lower-case"),
        ("snapshot restore v2", "hay snapshot list"),
        ("snapshot delete v1", "--yes"),
        ("trash restore /never", "not in the trash"),
        ("trash period 30", "needs a unit"),
        ("trash period 1d --path /copy", "no trash period of its own"),
    ] {
        t.run(line).assert_fails_with(&[message]);
    }
    assert_eq!(t.json("snapshot restore v1 /data/a --to /copy/sub/")["to"], "/copy/sub/a");
    t.run("snapshot delete v1 --dry-run").ok();
    admin.run("snapshot restore v1 /tenant:undo-read --to /own").assert_fails_with(&["another tenant"]);
    admin.run("snapshot restore v1 /tenant:undo-read").ok();
    t.run("snapshot delete v1 --yes").ok();
    t.api.get("tenant:/@v1/data/a").await.refused(404, "not_found");
    assert_eq!(t.text("data/a").await, "data/a");
}

#[tokio::test]
async fn undo_trash_and_snapshots_count_against_the_quota() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    let t = admin.tenant("undo-quota");
    admin.run("tenant quota undo-quota --bytes 200").ok();
    t.api.put("d/f", vec![1; 100]).await.ok();
    t.run("snapshot create one /d").ok();
    t.run("snapshot create two /d").assert_fails_with(&["quota"]);
    t.run("snapshot restore one --to /e").assert_fails_with(&["quota"]);
    t.run("rm /d/f").ok();
    assert_eq!(t.api.put("g", "x").await.error_code(), "quota_exceeded");
    for (line, bytes) in [
        ("trash restore /d/f", 200),
        ("rm /d/f", 200),
        ("trash empty --yes", 100),
        ("snapshot delete one --yes", 0),
    ] {
        t.run(line).ok();
        assert_eq!(t.json("usage")["logical_bytes"], bytes, "{line}");
    }
}
