//! Runs the examples of `docs/operations/tiers.md` exactly as the page shows them.

use std::process::{Command, Stdio};

use super::admin::{Admin, TIMEOUT};
use crate::harness::{Environment, Server, StartOptions, hay_binary, root};

/// The first code block in this language.
fn block<'a>(page: &'a str, language: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("```{language}\n")).expect("the page has such a block");
    rest.split_once("```").unwrap().0
}

/// Runs the example under `heading`. Returns its working directory and server.
fn run_example(heading: &str) -> (tempfile::TempDir, Server) {
    let page = std::fs::read_to_string(root().join("docs/operations/tiers.md")).unwrap();
    let (_, example) = page.split_once(heading).unwrap();
    assert!(example.contains("`hay server --config tiers.yaml`"), "the page starts the server differently");
    let working_dir = tempfile::tempdir().unwrap();
    std::fs::write(working_dir.path().join("tiers.yaml"), block(example, "yaml")).unwrap();
    let bin = working_dir.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    std::os::unix::fs::symlink(hay_binary(), bin.join("hay")).unwrap();
    let server = Server::start_in(
        StartOptions {
            dir: Some(working_dir.path().join("data")),
            args: vec!["--config".into(), "tiers.yaml".into()],
            ..StartOptions::default()
        },
        Environment { working_dir: Some(working_dir.path().to_owned()), ..Environment::default() },
    );

    let output = Command::new("timeout")
        .args([&TIMEOUT.as_secs().to_string(), "bash", "-evc", block(example, "sh")])
        .current_dir(working_dir.path())
        .env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()))
        .env_remove("HAY_SERVER")
        .env_remove("HAY_TOKEN")
        .env_remove("HAY_CREDENTIALS")
        .envs(crate::harness::NO_PROFILE_ENV)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let admin = Admin(server.endpoint());
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{}:\n{stdout}\n{stderr}{}", output.status, admin.state());
    (working_dir, server)
}

#[test]
fn tiers_guide_erasure_example_works_as_written() {
    let (_working_dir, _server) = run_example("## Erasure coding");
}

#[test]
fn tiers_guide_example_works_as_written() {
    let (working_dir, server) = run_example("## Watch data move");
    for directory in ["ssd/volume", "hdd/volume", "archive"] {
        assert!(working_dir.path().join(directory).is_dir(), "{directory} is not in the working directory");
    }
    Admin(server.endpoint()).until_reply("the status counts the moves", "tiers", |status| {
        status["moved_bytes"].as_u64() >= Some(1_000_000) && status["bucket_requests"].as_u64() > Some(0)
    });
}
