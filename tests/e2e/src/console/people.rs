//! Setting up a colleague, who then previews the files that were granted.

use reqwest::Method;
use serde_json::json;

use super::{assert_no_browser_errors, choose_action, run, sign_in, submit, switch_to};
use crate::harness::{Api, Browser, Server, StartOptions, cluster_permit};

const S3_URL: &str = "https://s3.example.test";
/// WebDriver's code for the key.
const RIGHT_ARROW: &str = "\u{e014}";
/// Files as spreadsheets save them, each with its cells.
const TABLES: [(&[u8], &str); 5] = [
    (b"\xef\xbb\xbfa,b\r\n\"1,\"\"2\"\"\r\n3\",<b>\r\n\r\n5\" disk", "a|b/1,\"2\"\n3|<b>/5\" disk|"),
    (b"K\xc3\xb6ln;1,5\rZ\xfcrich;2,5\r", "Köln|1,5/Z\u{fffd}rich|2,5"),
    (b"\xff\xfea\0\t\0b\0\n\0c\0\t\0", "a|b/c|"),
    (b"sep=,\na;b,c\n", "a;b|c"),
    (b"a,\"b;c\"\nd,\"e;f\"\n", "a|b;c/d|e;f"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_sets_up_a_colleague_who_previews_files() {
    let _permit = cluster_permit().await;
    let args = ["--s3", "127.0.0.1:0", "--s3-public-url", S3_URL].map(str::to_owned).to_vec();
    let server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let (url, api, browser) = (server.url(), server.api(), Browser::start().await);
    run(&url, &api, &["tenant", "create", "acme"]);
    run(&url, &api, &["group", "create", "acme", "staff"]);
    for (index, (bytes, _)) in TABLES.into_iter().enumerate() {
        // Windows gives CSV files this type.
        let headers = [("content-type", "application/vnd.ms-excel")];
        api.put_with(&format!("tenant:acme/team/{index}.csv"), &headers, bytes).await.ok();
    }
    api.put("tenant:acme/team/page.pdf", "<script>localStorage.ran = 'yes'</script>").await.ok();
    run(&url, &api, &["permission", "grant", "/tenant:acme/team", "--to", "group:staff"]);

    browser.open(&format!("{url}/ui/#/keys/acme")).await;
    sign_in(&browser, &api).await;
    browser.press("Create key").await;
    browser.fill("Name", "laptop").await;
    browser.fill("User", "carol").await;
    browser.press("Create user and key").await;
    let token = browser.value_of("Token").await;
    let configuration = browser.until("return document.querySelector('textarea')?.value").await.to_string();
    assert!(configuration.contains(S3_URL) && configuration.contains(&token), "{configuration}");
    browser.press("Choose folders").await;
    browser.fill("Folder", "desk/carol").await;
    browser.press("Grant access").await;
    browser.press("Create folder and grant").await;
    browser.shows_in("dialog li", &["/desk/carol/", "Viewer"]).await;

    browser.open(&format!("{url}/ui/#/people/acme")).await;
    choose_action(&browser, "carol", "Access").await;
    browser.press("Groups").await;
    browser.press("Add to staff").await;
    browser.shows_in("dialog li", &["staff", "Member"]).await;
    browser.press("Access").await;
    browser.shows_in("dialog li", &["/team/", "Through the group staff"]).await;
    submit(&browser, "Close").await;

    let carol = api.with_token(Some(&token));
    carol.send(Method::GET, "/api/nfs/permissions?tenant=default", &[], "").await.refused(403, "forbidden");
    disable_and_enable(&browser, &url, &carol).await;
    switch_to(&browser, &carol).await;
    check_previews(&browser, &url, &carol).await;
    assert_no_browser_errors(&browser).await;
}

async fn disable_and_enable(browser: &Browser, url: &str, carol: &Api) {
    choose_action(browser, "carol", "Disable").await;
    submit(browser, "Disable user").await;
    browser.shows_in("tr", &["carol", "Disabled"]).await;
    carol.get("team/0.csv").await.refused(403, "forbidden");
    choose_action(browser, "carol", "Enable").await;
    submit(browser, "Enable user").await;
    carol.get("team/0.csv").await.ok();

    browser.open(&format!("{url}/ui/#/keys/acme")).await;
    choose_action(browser, "laptop", "Disable").await;
    submit(browser, "Disable key").await;
    browser.shows_in("tr", &["laptop", "Disabled"]).await;
    assert!(!carol.get("team/0.csv").await.is_success());
    choose_action(browser, "laptop", "Enable").await;
    submit(browser, "Enable key").await;
    carol.get("team/0.csv").await.ok();

    browser.open(&format!("{url}/ui/#/audit/acme")).await;
    browser.shows_in("tr", &["Disable user", "carol"]).await;
    browser.shows_in("tr", &["Enable user", "carol"]).await;
}

async fn check_previews(browser: &Browser, url: &str, api: &Api) {
    browser.open(&format!("{url}/ui/#/files/team/")).await;
    browser.press("0.csv").await;
    let cells = "return [...document.querySelectorAll('.sheet tr')]
        .map(({ cells }) => [...cells].map((cell) => cell.textContent).join('|')).join('/')";
    for (index, (_, expected)) in TABLES.into_iter().enumerate() {
        browser.shows_in("dialog h2", &[&format!("{index}.csv")]).await;
        assert_eq!(browser.until(cells).await, expected);
        browser.write("dialog header button", RIGHT_ARROW).await;
    }

    // A page that is named like a PDF file reaches only the browser's PDF viewer.
    let source = browser.until("return document.querySelector('iframe')?.src").await;
    let framed =
        api.send(Method::GET, source.as_str().unwrap().strip_prefix(url).unwrap(), &[], "").await.ok();
    let headers = ["content-type", "content-security-policy", "x-content-type-options"];
    assert_eq!(headers.map(|name| framed.header(name)), ["application/pdf", "sandbox", "nosniff"].map(Some));
    assert!(framed.header("content-disposition").unwrap().starts_with("inline"));
    browser
        .until("return document.querySelector('iframe').contentDocument?.contentType !== 'text/html'")
        .await;
    assert_eq!(browser.run("return localStorage.ran").await, json!(null));
}
