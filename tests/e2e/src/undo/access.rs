//! The trash and snapshots give no access that the original path does not give.

use reqwest::Method;
use serde_json::json;

use super::Caller;
use crate::harness::shared_server;

#[tokio::test]
async fn undo_obeys_the_current_grants_of_the_original_path() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    let (owner, partner) = (admin.tenant("undo-grants"), admin.tenant("undo-partner"));
    admin.post("users", json!({ "tenant": "undo-grants", "name": "ann" })).await.ok();
    let ann = admin.key("undo-grants ann --user ann");
    owner.put_all(&["team/a", "private/b"]).await;
    owner.run("snapshot create all /").ok();
    owner.run("rm /private/b").ok();
    let private = owner.trash("/private", "id").remove(0);

    for (caller, name, tree) in
        [(ann, "user:ann", ""), (partner, "tenant:undo-partner", "tenant:undo-grants/")]
    {
        let grant = |level| {
            let body = json!({ "path": "/team", "permission": level, "to": name, "include_earlier": true });
            owner.post("permissions", body)
        };
        let (restore, pinned) =
            (format!("trash restore /{tree}team/a"), format!("tenant:/@all/{tree}team/a"));
        owner.run("rm /team/a").ok();
        grant("viewer").await.ok();
        assert!(!caller.run(&format!("trash list /{tree}")).text().contains("private"));
        assert_eq!(caller.text(&caller.trash(&format!("/{tree}team"), "address")[0]).await, "team/a");
        assert_eq!(caller.text(&pinned).await, "team/a");
        assert_eq!(caller.run(&restore).code, Some(4));

        grant("editor").await.ok();
        for source in ["all".to_owned(), format!("trash={private}")] {
            let from = format!("tenant:/@{source}/{tree}private/b");
            caller.api.get(&from).await.refused(404, "not_found");
            let request = json!({ "from": from, "to": format!("{tree}team/b") });
            caller.post("restore", request).await.refused(404, "not_found");
        }
        caller.run(&format!("{restore} --to /{tree}private/a")).assert_fails_with(&[]);
        caller.run(&format!("trash empty /{tree}team --yes")).assert_fails_with(&[]);
        caller.run(&restore).ok();
        owner.run(&format!("permission revoke /team --to {name}")).ok();
        caller.api.get(&pinned).await.refused(404, "not_found");
    }
}

#[tokio::test]
async fn undo_does_not_revive_the_files_of_a_revoked_share() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    let (owner, t) = (admin.tenant("undo-lender"), admin.tenant("undo-importer"));
    owner.put_all(&["lent/f"]).await;
    let share = owner.json("share create /lent");
    t.run(&format!("import {} /in", share["share_ref"].as_str().unwrap())).ok();
    t.run("snapshot create kept /in").ok();
    t.run("snapshot restore kept --to /early").ok();
    t.run("rm -r --yes /in").ok();
    let trashed = format!("{}f", t.trash("/", "address")[0]);
    assert_eq!(t.text(&trashed).await, "lent/f");

    owner.run(&format!("share revoke {} --yes", share["id"].as_str().unwrap())).ok();
    t.api.get(&trashed).await.refused(410, "share_withdrawn");
    t.run("trash restore /in").ok();
    for path in ["tenant:/@kept/in/f", "early/f", "in/f"] {
        t.api.get(path).await.refused(410, "share_withdrawn");
    }
}

#[tokio::test]
async fn undo_works_in_a_shared_namespace() {
    let server = shared_server();
    let t = Caller::admin(&server).tenant("undo-member");
    t.run("namespace create undo-lab").ok();
    t.run("trash period 1d --path /shared/undo-lab").ok();
    t.put_all(&["shared/undo-lab/d/f"]).await;
    t.run("snapshot create v1 /shared/undo-lab").ok();
    t.run("rm -r --yes /shared/undo-lab/d").ok();
    assert_eq!(t.run("ls --recursive --snapshot v1 /shared/undo-lab").ok().text(), "d/\nd/f\n");
    t.run("trash restore /shared/undo-lab/d").ok();
    t.run("snapshot delete v1 /shared/undo-lab --yes").ok();
    t.api.get("shared/undo-lab/d/f").await.ok();
}

#[tokio::test]
async fn undo_names_the_grants_of_a_deleted_folder_and_restores_them_on_request() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    let (owner, partner) = (admin.tenant("undo-former"), admin.tenant("undo-former-partner"));
    let status = async |path: &str| partner.api.get(&format!("tenant:undo-former/{path}")).await.is_success();
    owner.put_all(&["top/team/a", "top/private"]).await;
    owner.run("permission grant /top/team --to tenant:undo-former-partner --expires 7d").ok();

    owner.run("rm -r --yes /top").ok();
    let address = owner.trash("/top", "address")[0].replace("/top/", "/tenant:undo-former/top/");
    let listed =
        partner.api.send(Method::GET, &format!("/api/nfs/permissions/former?path={address}"), &[], "").await;
    listed.refused(404, "not_found");
    let named = owner.run("trash restore /top").ok().text();
    assert!(!status("top/team/a").await);
    let command = named.lines().find_map(|line| line.strip_prefix("  hay ")).expect(&named);
    owner.run(&command.replace('\'', "")).ok();
    assert!(status("top/team/a").await);

    owner.run("rm -r --yes /top").ok();
    let restored = owner.json("trash restore /top/team --to /moved --grants");
    assert!(restored["grants"]["restored"][0]["expires_at"].is_string(), "{restored}");
    assert!(status("moved/a").await);

    // A file that was deleted before its folder is in an item of its own.
    owner.put_all(&["singly/a", "singly/b"]).await;
    for line in [
        "permission grant /singly/a --to tenant:undo-former-partner",
        "rm /singly/a",
        "rm -r --yes /singly",
        "trash restore /singly --since 1h --grants",
    ] {
        owner.run(line).ok();
    }
    assert!(status("singly/a").await && !status("singly/b").await);

    // Another folder has taken the name, and must stay private.
    owner.run("rm -r --yes /moved").ok();
    owner.put_all(&["moved/new"]).await;
    assert_eq!(owner.run("trash restore /moved --skip-existing --grants").code, Some(6));
    assert!(!status("moved/new").await);
}
