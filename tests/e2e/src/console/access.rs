//! What the sharing views say about access, and which actions a viewer is offered.

use reqwest::Method;
use serde_json::json;

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit, switch_to};
use crate::harness::{Api, Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

const OPEN_MENU: &str = "[role=menu]:popover-open";

/// Runs a command whose arguments have no spaces.
pub(super) fn hay_as(api: &Api, command: &str) -> String {
    run(&shared_server().url(), api, &command.split(' ').collect::<Vec<_>>())
}

/// Creates an ordinary user with a key that can write.
pub(super) fn user(tenant_key: &Api, tenant: &str, name: &str) -> Api {
    let admin = shared_server().api();
    hay_as(&admin, &format!("user create {tenant} {name}"));
    tenant_key.with_token(Some(&hay_as(&admin, &format!("key create {tenant} {name} --user {name}"))))
}

async fn start_as(api: &Api) -> Browser {
    let browser = Browser::start().await;
    browser.open(&shared_server().url()).await;
    sign_in(&browser, api).await;
    browser
}

async fn go_to(browser: &Browser, path: &str) {
    browser.open(&format!("{}/ui/#/files/{path}", shared_server().url())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_states_the_reach_of_grants_shares_and_invitations() {
    let (_permit, _server) = (cluster_permit().await, shared_server());
    let (host, partner) = (tenant("console-host"), tenant("console-member"));
    let ann = user(&host, "console-host", "ann");
    let browser = start_as(&host).await;
    check_inherited_grant(&browser, &host, &ann).await;
    check_renamed_share(&browser, &host, &partner).await;
    check_invitation(&browser, &host, &partner).await;
    check_readers_of_joint_folder(&browser, &host, &ann).await;
    assert_no_browser_errors(&browser).await;
}

async fn check_inherited_grant(browser: &Browser, host: &Api, ann: &Api) {
    host.put("team/plan.txt", "Measure twice").await.ok();
    hay_as(host, "permission grant / --to user:ann");
    go_to(browser, "team/").await;
    choose_action(browser, "plan.txt", "Share").await;
    let ask = async || {
        browser.press("Revoke viewer access of ann to /").await;
        let warning =
            ["on the folder /", "ann loses it for all files of console-host, not only for plan.txt"];
        browser.shows_in("dialog", &warning).await;
    };
    ask().await;
    browser.press("Cancel").await;
    ann.get("team/plan.txt").await.ok();
    ask().await;
    browser.press("Revoke").await;
    browser.lacks_in("dialog li", "Inherited from /").await;
    ann.get("team/plan.txt").await.refused(404, "not_found");
    submit(browser, "Close").await;
}

async fn check_renamed_share(browser: &Browser, host: &Api, partner: &Api) {
    let reference = hay_as(host, "share create /team --to console-member");
    let import = json!({ "share_ref": reference, "target_path": "/copy" }).to_string();
    hay_as(host, "mv /team /crew");
    open_view(browser, "Shared by me").await;
    browser.shows_in("tr", &["/team/", "Moved or deleted"]).await;
    partner.send(Method::POST, "/api/nfs/imports", &[], import.clone()).await.refused(404, "not_found");
    assert!(hay_as(host, "share list").contains("missing"));

    hay_as(host, "mv /crew /team");
    browser.refresh().await;
    browser.shows_in("tr", &["/team/", "Active"]).await;
    partner.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();
}

async fn check_invitation(browser: &Browser, host: &Api, partner: &Api) {
    // An owner that has not joined cannot have sent it.
    tenant("console-undecided");
    hay_as(host, "namespace create console-joint --member console-member --member console-undecided=owner");
    assert!(hay_as(partner, "shared --kind invitation").contains("console-host"));
    switch_to(browser, partner).await;
    open_view(browser, "Shared with me").await;
    browser.shows_in("li", &["console-joint", "From its owner console-host ·"]).await;
    browser.press("Accept console-joint").await;
    browser.shows_in("tr", &["console-joint"]).await;
}

async fn check_readers_of_joint_folder(browser: &Browser, host: &Api, ann: &Api) {
    host.put("shared/console-joint/data/results.txt", "42").await.ok();
    hay_as(host, "permission grant /shared/console-joint/data --to console-member --permission editor");
    hay_as(host, "permission grant /shared/console-joint --to user:ann --permission editor");
    hay_as(ann, "public-link create /shared/console-joint/data/results.txt --label <b>Press</b>");
    switch_to(browser, host).await;
    go_to(browser, "shared/console-joint/data/").await;
    choose_action(browser, "results.txt", "Share").await;
    browser.press("Who can open this?").await;
    for reason in ["Member of the shared namespace", "Granted to console-member"] {
        browser.shows_in("dialog li", &["console-member", "any users it admits", reason]).await;
    }
    browser.shows_in("dialog li", &["<b>Press</b>", "Anyone with the link", "Creator: ann"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_offers_a_viewer_only_what_works() {
    let (_permit, _server) = (cluster_permit().await, shared_server());
    let owner = tenant("console-viewers");
    let viewer = user(&owner, "console-viewers", "bob");
    hay_as(&owner, "trash period 1d");
    hay_as(&owner, "public-link policy --creators viewers");
    for path in ["reports/q3.txt", "notes/old.txt", "desk/draft.txt", "desk/memo.txt"] {
        owner.put(path, "first").await.ok();
    }
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let setting = json!({ "document": versioning }).to_string();
    owner.send(Method::PUT, "/api/nfs/buckets/reports/versioning", &[], setting).await.ok();
    owner.put("reports/q3.txt", "second").await.ok();
    hay_as(&owner, "permission grant /reports --to user:bob");
    hay_as(&owner, "permission grant /notes --to user:bob");

    let browser = start_as(&viewer).await;
    go_to(&browser, "reports/").await;
    browser.shows("View only").await;
    browser.press("Actions for q3.txt").await;
    browser.shows_in(OPEN_MENU, &["Download"]).await;
    browser.lacks_in(OPEN_MENU, "Copy").await;
    browser.press("Share").await;
    browser.shows_in("dialog select", &["View and download the file"]).await;
    browser.lacks_in("dialog select", "Replace the file").await;
    submit(&browser, "Close").await;

    go_to(&browser, "reports/q3.txt").await;
    browser.shows_in("dialog", &["second"]).await;
    submit(&browser, "Close").await;
    browser.press("Versions").await;
    browser.shows_in("dialog li", &["Current"]).await;
    browser.lacks_in("dialog", "Restor").await;
    submit(&browser, "Close").await;

    hay_as(&owner, "permission grant /desk --to user:bob --permission editor");
    go_to(&browser, "reports/").await;
    choose_action(&browser, "q3.txt", "Copy").await;
    submit(&browser, "Copy").await;
    assert_eq!(owner.get("desk/q3.txt").await.ok().text(), "second");

    check_trash(&browser, &owner).await;
    assert_no_browser_errors(&browser).await;
}

async fn check_trash(browser: &Browser, owner: &Api) {
    for path in ["notes/old.txt", "desk/draft.txt", "desk/memo.txt"] {
        owner.delete(path).await.ok();
    }
    open_view(browser, "Trash").await;
    browser.press("Select memo.txt").await;
    browser.press("Select old.txt").await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &["2 files"]).await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &["Restored 1 of 2 items", "Only an editor of its folder"]).await;
    submit(browser, "Close").await;
    owner.get("desk/memo.txt").await.ok();

    choose_action(browser, "draft.txt", "Restore").await;
    submit(browser, "Restore").await;
    owner.get("desk/draft.txt").await.ok();
    browser.press("Actions for old.txt").await;
    browser.shows_in(OPEN_MENU, &["History"]).await;
    browser.lacks_in(OPEN_MENU, "Restore").await;
}
