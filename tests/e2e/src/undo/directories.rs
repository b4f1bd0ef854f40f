//! The snapshots of a directory, found by its present path.

use reqwest::Method;
use serde_json::{Value, json};

use super::Caller;
use crate::harness::shared_server;

impl Caller {
    /// The address, root address, present path and number of files of each snapshot of a directory.
    async fn snapshots_of(&self, path: &str) -> Value {
        let route = format!("/api/nfs/directory-snapshots?path={path}");
        let page = self.api.send(Method::GET, &route, &[], "").await.ok().json();
        let summary = |found: &Value| {
            json!([found["address"], found["root_address"], found["present_path"], found["totals"]["files"]])
        };
        page["snapshots"].as_array().unwrap().iter().map(summary).collect()
    }
}

#[tokio::test]
async fn snapshots_of_a_directory_follow_renames_and_reveal_nothing_around_it() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    let owner = admin.tenant("undo-directories");
    admin.run("user create undo-directories ann").ok();
    let ann = admin.key("undo-directories ann --user ann");
    owner.put_all(&["desk/hr/pay", "desk/team/notes/a", "desk/team/old/b", "hidden/c"]).await;
    owner.run("snapshot create before-grant /desk").ok();
    owner.run("permission grant /desk/team --to user:ann").ok();
    owner.run("snapshot create s /desk").ok();
    let (team, notes) = ("tenant:/@s/desk/team/", "tenant:/@s/desk/team/notes/");
    assert_eq!(ann.snapshots_of("/desk/team/notes").await, json!([[notes, team, "desk/team/notes/", null]]));
    owner.run("snapshot delete before-grant --yes").ok();
    for path in ["/", "/desk", "/desk/hr", "/desk/team/never", "/tenant:/@s/desk/hr"] {
        assert_eq!(ann.snapshots_of(path).await, json!([]), "{path}");
    }

    // After the second rename, the change feed's last record no longer has the saved name.
    for rename in ["/desk /job", "/job/team /job/crew", "/job/crew /job/squad", "/job/squad/old /hidden/old"]
    {
        owner.run(&format!("mv {rename}")).ok();
    }
    owner.put_all(&["desk/new", "job/team/new"]).await;
    assert_eq!(ann.snapshots_of("/job/squad").await, json!([[team, team, "job/squad/", null]]));
    let whole = "tenant:/@s/desk/";
    assert_eq!(owner.snapshots_of("/").await, json!([[whole, whole, "job/", 3]]));
    assert_eq!(owner.snapshots_of("/job/squad/notes").await, json!([[notes, whole, "job/squad/notes/", 3]]));
    for later in ["/desk", "/job/team"] {
        assert_eq!(owner.snapshots_of(later).await, json!([]), "{later}");
    }
    // Ann can still open the saved directory, but must not learn where it went.
    let old = "tenant:/@s/desk/team/old/";
    assert_eq!(ann.snapshots_of(old).await, json!([[old, team, null, null]]));
    assert_eq!(ann.snapshots_of("/hidden/old").await, json!([]));
}

#[tokio::test]
async fn restore_to_a_renamed_directory_keeps_files_from_a_later_audience() {
    let server = shared_server();
    let admin = Caller::admin(&server);
    let owner = admin.tenant("undo-audience");
    admin.run("user create undo-audience ann").ok();
    owner.put_all(&["desk/hr/pay", "open/menu"]).await;
    owner.run("permission grant /open --to user:ann").ok();
    owner.run("snapshot create s /desk").ok();
    owner.run("mv /desk/hr /hr").ok();
    let moved = json!([["tenant:/@s/desk/hr/", "tenant:/@s/desk/", "hr/", 1]]);
    assert_eq!(owner.snapshots_of("/hr").await, moved);

    owner.run("mv /desk /job").ok();
    owner.run("mv /open /job/hr").ok();
    let restore =
        |to| owner.post("restore", json!({ "from": "tenant:/@s/desk/", "to": to, "existing": "keep" }));
    restore("job/").await.refused(412, "precondition_failed");
    owner.api.get("job/hr/pay").await.refused(404, "not_found");
    restore("copy/").await.ok();
    assert_eq!(owner.text("copy/hr/pay").await, "desk/hr/pay");
}
