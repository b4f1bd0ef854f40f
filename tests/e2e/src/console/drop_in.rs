//! The console of a server in the drop-in mode for MinIO.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use super::assert_no_browser_errors;
use crate::harness::{
    Browser, ChildGuard, START_TIMEOUT, cluster_permit, eventually, free_address, hay_binary,
};

const WARNING: &str = "The root password is weak";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_root_credentials_sign_in_with_a_standing_warning() {
    let (_permit, dir, address) = (cluster_permit().await, tempfile::tempdir().unwrap(), free_address());
    std::fs::create_dir(dir.path().join("photos")).unwrap();
    let mut minio = Command::new(hay_binary());
    minio.arg0("minio").arg("server").arg(dir.path()).stdout(Stdio::null()).stderr(Stdio::null());
    minio.args(["--address=127.0.0.1:0", &format!("--console-address={address}")]);
    minio.env_clear().envs([("MINIO_ROOT_USER", "admin"), ("MINIO_ROOT_PASSWORD", "pässword")]);
    let _server = ChildGuard(minio.spawn().unwrap());
    let browser = Browser::start().await;
    let credentials = eventually("the administrator's token", START_TIMEOUT, || {
        std::fs::read_to_string(dir.path().join(".haystore/credentials.toml"))
            .map_err(|error| error.to_string())
    });

    browser.open(&format!("http://{address}/")).await;
    browser.fill("User", "admin").await;
    for (password, result) in [("password", "user or password is wrong"), ("pässword", WARNING)] {
        browser.fill("Password", password).await;
        browser.press("Sign in").await;
        browser.shows(result).await;
    }
    browser.refresh().await;
    browser.shows_in("main", &[WARNING, "photos"]).await;

    browser.press("Sign out").await;
    browser.press("Use a token").await;
    browser.fill("Token", credentials.lines().find(|line| line.starts_with("token")).unwrap()).await;
    browser.press("Sign in").await;
    browser.shows_in("nav", &["Access keys"]).await;
    assert_no_browser_errors(&browser).await;
}
