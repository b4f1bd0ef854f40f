//! Sharing between two tenants, through S3, and with public links.

use reqwest::Method;

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit, switch_to};
use crate::harness::{
    Api, Browser, Server, StartOptions, cluster_permit, free_address, s3_send, shared_server,
};
use crate::uploads::tenant;

const SHARED_FILE: &str = "tenant:console-owner/reports/q3.txt";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shares_with_a_second_tenant_and_revokes() {
    let _permit = cluster_permit().await;
    let (server, owner, grantee) = (shared_server(), tenant("console-owner"), tenant("console-grantee"));
    let (url, browser) = (server.url(), Browser::start().await);
    owner.put("reports/q3.txt", "Sales are up").await.ok();
    grantee.get(SHARED_FILE).await.refused(404, "not_found");

    browser.open(&url).await;
    sign_in(&browser, &owner).await;
    choose_action(&browser, "reports", "Share").await;
    assert_eq!(browser.value_of("User name").await, "", "the dialog starts with people");
    browser.click("dialog option[value=tenant]").await;
    browser.fill("Organisation name", "console-grantee").await;
    browser.press("Grant access").await;
    browser.shows_in("dialog li", &["console-grantee", "Viewer"]).await;
    assert_eq!(grantee.get(SHARED_FILE).await.ok().text(), "Sales are up");
    grantee.put(SHARED_FILE, "Sales are down").await.refused(403, "forbidden");
    submit(&browser, "Close").await;

    run(&url, &owner, &["namespace", "create", "console-study", "--member", "console-grantee"]);
    owner.put("shared/console-study/plan.txt", "Measure twice").await.ok();
    switch_to(&browser, &grantee).await;
    open_view(&browser, "Shared with me").await;
    assert!(!grantee.get("shared/console-study/plan.txt").await.is_success());
    browser.press("Accept console-study").await;
    browser.shows_in("tr", &["console-study"]).await;
    assert_eq!(grantee.get("shared/console-study/plan.txt").await.ok().text(), "Measure twice");

    browser.shows_in("tr", &["reports", "console-owner", "Viewer"]).await;
    browser.press("reports").await;
    browser.shows("View only").await;
    let shared_folder = browser.run("return location.href").await;
    browser.press("q3.txt").await;
    browser.shows_in("dialog", &["Sales are up"]).await;
    submit(&browser, "Close").await;

    switch_to(&browser, &owner).await;
    open_view(&browser, "Shared by me").await;
    browser.press("Revoke viewer access of console-grantee to /reports/").await;
    browser.lacks_in("tr", "reports").await;
    grantee.get(SHARED_FILE).await.refused(404, "not_found");

    switch_to(&browser, &grantee).await;
    open_view(&browser, "Shared with me").await;
    browser.shows_in("tr", &["console-study"]).await;
    browser.lacks_in("tr", "reports").await;
    browser.open(shared_folder.as_str().unwrap()).await;
    browser.shows("You cannot open this folder").await;
    assert_no_browser_errors(&browser).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_says_what_a_grant_opens_and_which_access_remains() {
    let _permit = cluster_permit().await;
    let (server, owner) = (shared_server(), tenant("console-review"));
    let (url, browser) = (server.url(), Browser::start().await);
    let partner = tenant("console-partner");
    owner.put("team/plan.txt", "Measure twice").await.ok();
    let json = [("content-type", "application/json")];
    let snapshot = r#"{"path":"/team/","name":"monday"}"#;
    owner.send(Method::POST, "/api/nfs/snapshots", &json, snapshot).await.ok();
    let grant = r#"{"path":"/team/","to":"tenant:console-partner","permission":"editor"}"#;
    owner.send(Method::POST, "/api/nfs/permissions", &json, grant).await.ok();

    browser.open(&url).await;
    sign_in(&browser, &owner).await;
    choose_action(&browser, "team", "Share").await;
    let in_snapshot = "tenant:/@monday/tenant:console-review/team/plan.txt";
    partner.get(in_snapshot).await.refused(404, "not_found");
    browser.click("dialog input[name=earlier]").await;
    browser.click("dialog option[value=tenant]").await;
    browser.fill("Organisation name", "console-partner").await;
    browser.press("Grant access").await;
    browser.shows("Editor access remains").await;
    partner.get(in_snapshot).await.ok();
    browser.press("Revoke editor access of console-partner to /team/").await;
    browser.shows("Access remains: viewer on /team/").await;
    browser.press("Who can open this?").await;
    browser.shows_in("dialog li", &["Granted to console-partner, on /team/", "Viewer"]).await;
    assert_no_browser_errors(&browser).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shows_who_has_access_through_a_bucket_policy() {
    let (_permit, s3) = (cluster_permit().await, free_address());
    let server =
        Server::start_with(StartOptions { args: vec![format!("--s3={s3}")], ..StartOptions::default() });
    let (url, api, browser) = (server.url(), server.api(), Browser::start().await);
    api.put("photos/cat.txt", "A cat").await.ok();
    let key = serde_json::from_str(&run(&url, &api, &["key", "create", "default", "s3", "--json"])).unwrap();
    let policy = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
        "Resource":"arn:aws:s3:::photos/*"}]}"#;
    s3_send(&key, "PUT", &format!("http://{s3}/photos?policy="), policy.as_bytes());

    let rule = ["Everyone", "s3:GetObject", "photos/*", "Allowed in S3"];
    browser.open(&url).await;
    sign_in(&browser, &api).await;
    browser.press_near("Storage", "Files").await;
    choose_action(&browser, "photos", "Share").await;
    browser.shows_in("dialog li", &rule).await;
    submit(&browser, "Close").await;
    open_view(&browser, "Shared by me").await;
    browser.shows_in("li", &rule).await;
    assert_no_browser_errors(&browser).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_creates_protects_and_revokes_public_links() {
    let _permit = cluster_permit().await;
    let (server, owner) = (shared_server(), tenant("console-links"));
    let (url, browser, anonymous) = (server.url(), Browser::start().await, owner.with_token(None));
    owner.put("q3.txt", "Sales are up").await.ok();
    let get = async |link: &str| anonymous.send(Method::GET, link.strip_prefix(&url).unwrap(), &[], "").await;
    let other = run(&url, &owner, &["public-link", "create", "/q3.txt", "--label", "Press"]);

    browser.open(&url).await;
    sign_in(&browser, &owner).await;
    choose_action(&browser, "q3.txt", "Share").await;
    browser.press("Public link").await;
    browser.fill("Label", "Auditor").await;
    browser.click("dialog input[name=follow]").await;
    browser.press("Create link").await;
    let link = browser.value_of("Link address").await;
    assert_eq!(get(&link).await.ok().text(), "Sales are up");
    browser.shows_in("dialog li", &["Auditor", "Download", "Follows name"]).await;
    submit(&browser, "Close").await;

    open_view(&browser, "Public links").await;
    browser.press("Revoke the link to /q3.txt (Auditor)").await;
    browser.lacks_in("tr", "Auditor").await;
    browser.shows_in("tr", &["Press", "Active"]).await;
    browser.lacks_in("tr", "Follows name").await;
    get(&link).await.refused(401, "unauthenticated");
    get(&other).await.ok();
    check_password_and_policy(&browser, &owner, &url).await;
    assert_no_browser_errors(&browser).await;
}

async fn check_password_and_policy(browser: &Browser, owner: &Api, url: &str) {
    let open_form_under = async |policy: &'static str| {
        let json = [("content-type", "application/json")];
        owner.send(Method::PUT, "/api/nfs/public-link-policy?path=/", &json, policy).await.ok();
        open_view(browser, "Files").await;
        choose_action(browser, "q3.txt", "Share").await;
        browser.press("Public link").await;
    };
    open_form_under(r#"{"max_lifetime":172800}"#).await;
    browser.shows_in("dialog select", &["In 2 days"]).await;
    browser.lacks_in("dialog", "In 7 days").await;
    browser.fill("Password", "sesame").await;
    browser.press("Create link").await;
    let link = browser.value_of("Link address").await;
    let link = link.strip_prefix(url).unwrap();
    let visitor = owner.with_token(None);
    visitor.send(Method::GET, link, &[], "").await.refused(401, "unauthenticated");
    let password = [("authorization", "Basic OnNlc2FtZQ==")];
    assert_eq!(visitor.send(Method::GET, link, &password, "").await.ok().text(), "Sales are up");
    browser.shows_in("dialog li", &["Download link", "Password"]).await;
    submit(browser, "Close").await;
    open_view(browser, "Public links").await;
    browser.shows_in("tr", &["q3.txt", "Password"]).await;

    open_form_under(r#"{"creators":"nobody"}"#).await;
    browser.shows_in("dialog", &["turned off public links"]).await;
    browser.lacks_in("dialog", "Create link").await;
}
