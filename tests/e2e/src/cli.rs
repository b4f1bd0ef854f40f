//! The `hay` commands as a user runs them: text output, JSON output and exit codes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::harness::{
    CommandOutput, OFFLINE_ENV, Server, etag_of, free_address, hay, hay_binary, hay_with_input, shared_server,
};

/// Runs a command against `server`, using its credentials file.
fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Finds all commands by walking the `--help` output, and checks that output.
fn commands() -> Vec<Vec<String>> {
    let mut found = vec![vec![]];
    let mut pending: Vec<Vec<String>> = vec![vec![]];
    while let Some(prefix) = pending.pop() {
        let mut args: Vec<&str> = prefix.iter().map(String::as_str).collect();
        args.push("--help");
        let output = hay(&args, &[]).ok();
        let help = output.text();
        assert!(help.contains("Usage:") && help.len() > 100, "{}: {help}", output.command);
        assert!(output.stderr.is_empty(), "{}: {}", output.command, output.stderr);
        // The top-level commands have several headings.
        let start = if prefix.is_empty() { "Files:\n" } else { "Commands:\n" };
        let Some((_, list)) = help.split_once(start) else { continue };
        let end = if prefix.is_empty() { "Options:" } else { "" };
        for line in list.lines().take_while(|line| line.trim() != end) {
            // Command names are indented by two columns. Wrapped descriptions are indented further.
            let Some(name) = line.strip_prefix("  ").filter(|l| !l.starts_with(' ')) else { continue };
            let name = name.split_whitespace().next().unwrap().to_owned();
            if name != "help" {
                let mut command = prefix.clone();
                command.push(name);
                found.push(command.clone());
                pending.push(command);
            }
        }
    }
    found
}

#[test]
fn cli_every_command_has_help() {
    let commands = commands();
    for expected in ["server", "put", "get", "ls", "cat", "rm", "stat", "bench"] {
        assert!(commands.iter().any(|c| c == &[expected]), "no command {expected}");
    }
    for expected in [["cluster", "status"], ["volume", "list"], ["volume", "show"]] {
        assert!(commands.iter().any(|c| c == &expected), "no command {expected:?}");
    }
    let version = hay(&["--version"], &[]).ok().text();
    assert!(version.starts_with("hay ") && version.contains('.'), "{version}");
}

#[test]
fn cli_usage_errors_exit_with_2() {
    for args in [
        &["frobnicate"][..],
        &["put"],
        &["put", "only-one"],
        &["ls", "--no-such-flag"],
        &["get", "-j", "0", "/x"],
        &["volume", "show", "seven"],
        &["volume", "seal"],
        &["volume", "verify"],
        &["volume", "compact", "3", "--all"],
        &["volume", "create", "--class", "tiny"],
        &["server", "--http", "nowhere"],
        &["completions", "no-such-shell"],
    ] {
        let output = hay(args, &[]).assert_fails_with(&[]);
        assert_eq!(output.code, Some(2), "{}: {}", output.command, output.stderr);
        assert!(!output.stderr.trim().is_empty() && output.stdout.is_empty(), "{}", output.command);
    }
}

#[test]
fn cli_loopback_needs_no_proxy_or_certificates() {
    let server = shared_server();
    let credentials = server.credentials();
    let credentials_env = [("HAY_CREDENTIALS", path_str(&credentials))];
    hay(&["ls", "/"], &[&OFFLINE_ENV[..], &credentials_env].concat()).ok();
}

#[test]
fn cli_put_get_cat_ls_stat_rm_of_one_file() {
    let server = shared_server();
    let dir = tempfile::tempdir().unwrap();
    let (source, downloaded) = (dir.path().join("notes.txt"), dir.path().join("back.txt"));
    fs::write(&source, "some notes").unwrap();

    run(&server, &["put", path_str(&source), "/cli/one/notes.txt"]).ok();
    run(&server, &["put", path_str(&source), "/cli/one/into/"]).ok();
    let again = run(&server, &["put", path_str(&source), "/cli/one/into"]).ok().text();
    assert!(again.starts_with("/cli/one/into/notes.txt "), "{again}");
    run(&server, &["put", "--content-type", "text/plain", path_str(&source), "/cli/one/typed"]).ok();

    run(&server, &["get", "/cli/one/notes.txt", path_str(&downloaded)]).ok();
    assert_eq!(fs::read_to_string(&downloaded).unwrap(), "some notes");
    run(&server, &["get", "/cli/one/into/notes.txt", path_str(dir.path())]).ok();
    assert_eq!(run(&server, &["get", "/cli/one/notes.txt", "-"]).ok().text(), "some notes");
    assert_eq!(
        run(&server, &["cat", "/cli/one/notes.txt", "/cli/one/typed"]).ok().text(),
        "some notessome notes"
    );

    let listed = run(&server, &["ls", "/cli/one"]).ok().text();
    for name in ["notes.txt", "into", "typed"] {
        assert!(listed.contains(name), "{listed}");
    }
    let recursive_listing = run(&server, &["ls", "-r", "/cli/one"]).ok().text();
    assert!(recursive_listing.contains("into/notes.txt"), "{recursive_listing}");
    let long_listing = run(&server, &["ls", "-l", "/cli/one"]).ok().text();
    assert!(long_listing.contains("10"), "sizes are shown: {long_listing}");

    let stat = run(&server, &["stat", "/cli/one/typed"]).ok().text();
    assert!(stat.contains("text/plain") && stat.contains(etag_of(b"some notes").trim_matches('"')), "{stat}");

    run(&server, &["rm", "/cli/one/notes.txt"]).ok();
    let failed = run(&server, &["cat", "/cli/one/notes.txt"]).assert_fails_with(&["notes.txt"]);
    assert_eq!(failed.code, Some(3));
    assert_eq!(run(&server, &["rm", "/cli/one/notes.txt"]).code, Some(3));
    assert_eq!(run(&server, &["stat", "/cli/one/notes.txt"]).code, Some(3));
    assert_eq!(run(&server, &["ls", "/cli/one/nothing"]).code, Some(3));
    assert_eq!(run(&server, &["get", "/cli/one/nothing", path_str(&downloaded)]).code, Some(3));
    assert_eq!(
        fs::read_to_string(&downloaded).unwrap(),
        "some notes",
        "a failed get leaves the old file alone"
    );
}

#[test]
fn cli_pipes_bytes_through_stdin_and_stdout() {
    let server = shared_server();
    let credentials = server.credentials();
    let env = [("HAY_CREDENTIALS", path_str(&credentials))];
    let bytes = crate::harness::Pattern::new(crate::harness::seed(), 9_000_001).bytes();
    hay_with_input(&["put", "-", "/cli/pipe"], &env, &bytes).ok();
    let downloaded = hay(&["cat", "/cli/pipe"], &env).ok();
    assert!(downloaded.stdout == bytes, "{} bytes received", downloaded.stdout.len());
    assert!(downloaded.stderr.is_empty(), "{}", downloaded.stderr);
    hay_with_input(&["put", "-", "/cli/pipe-empty"], &env, b"").ok();
    assert!(hay(&["cat", "/cli/pipe-empty"], &env).ok().stdout.is_empty());
}

#[test]
fn cli_json_is_the_only_stdout_output() {
    let server = shared_server();
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("folder/sub")).unwrap();
    fs::write(dir.path().join("folder/a"), "a").unwrap();
    fs::write(dir.path().join("folder/sub/b"), "bb").unwrap();
    let folder = dir.path().join("folder");
    let downloaded = dir.path().join("back");

    let put = run(&server, &["put", "-r", "--json", path_str(&folder), "/cli/json"]).ok().json();
    assert_eq!(put["files"].as_u64(), Some(2), "{put}");
    assert_eq!(put["bytes"].as_u64(), Some(3), "{put}");
    let get = run(&server, &["--json", "get", "-r", "/cli/json", path_str(&downloaded)]).ok().json();
    assert_eq!(get["files"].as_u64(), Some(2), "{get}");
    let ls = run(&server, &["ls", "-r", "--json", "/cli/json"]).ok().json();
    let paths: Vec<&str> =
        ls["entries"].as_array().unwrap().iter().filter_map(|e| e["path"].as_str()).collect();
    assert!(paths.contains(&"cli/json/sub/b"), "{paths:?}");
    let stat = run(&server, &["stat", "--json", "/cli/json/a"]).ok().json();
    assert_eq!(stat["size"].as_u64(), Some(1), "{stat}");
    for args in [
        &["cluster", "status", "--json"][..],
        &["volume", "list", "--json"],
        &["usage", "--json"],
        &["rm", "-r", "--dry-run", "--json", "/cli/json"],
        &["put", "--json", path_str(&folder.join("a")), "/cli/json/again"],
        &["mkdir", "--json", "/cli/json/dir"],
        &["diff", "-r", "--json", path_str(&downloaded), "/cli/json/sub"],
    ] {
        run(&server, args).json();
    }
    let volumes = run(&server, &["volume", "list", "--json"]).ok().json();
    let id = volumes["volumes"][0]["id"].as_u64().unwrap_or_else(|| panic!("{volumes}")).to_string();
    run(&server, &["volume", "show", &id, "--json"]).ok().json();
    assert_eq!(run(&server, &["volume", "show", "4000000000"]).code, Some(3));

    // Errors are JSON too, with an error code that matches the exit code.
    let missing = run(&server, &["stat", "--json", "/cli/json/missing"]);
    assert_eq!((missing.code, missing.json()["error"]["code"].as_str()), (Some(3), Some("not_found")));
    run(&server, &["rm", "-r", "--yes", "--json", "/cli/json"]).ok().json();
}

#[test]
fn cli_recursive_rm_requires_confirmation() {
    let server = shared_server();
    let credentials = server.credentials();
    let env = [("HAY_CREDENTIALS", path_str(&credentials))];
    for name in ["a", "sub/b", "sub/c"] {
        hay_with_input(&["put", "-", &format!("/cli/rm/{name}")], &env, b"x").ok();
    }
    let dry_run = run(&server, &["rm", "-r", "--dry-run", "/cli/rm"]).ok();
    for name in ["cli/rm/a", "cli/rm/sub/b", "cli/rm/sub/c"] {
        assert!(dry_run.text().contains(name), "{}", dry_run.text());
    }
    // Without a terminal to prompt on, deletion requires --yes.
    run(&server, &["rm", "-r", "/cli/rm"]).assert_fails_with(&["--yes"]);
    run(&server, &["rm", "/cli/rm"]).assert_fails_with(&[]);
    assert_eq!(run(&server, &["cat", "/cli/rm/sub/c"]).ok().text(), "x", "nothing was deleted");
    run(&server, &["rm", "-r", "--yes", "/cli/rm"]).ok();
    assert_eq!(run(&server, &["ls", "/cli/rm"]).code, Some(3));
}

#[test]
fn cli_recursive_transfers_handle_symlinks_and_errors() {
    let server = shared_server();
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("folder");
    fs::create_dir_all(folder.join("empty")).unwrap();
    fs::write(folder.join("file"), "x").unwrap();
    fs::write(dir.path().join("outside"), "outside").unwrap();
    std::os::unix::fs::symlink("../outside", folder.join("link")).unwrap();
    let put = run(&server, &["put", "-r", "--json", path_str(&folder), "/cli/links"]).ok().json();
    assert_eq!(put["files"].as_u64(), Some(1), "{put}");
    assert_eq!(put["skipped"]["symlinks"].as_u64(), Some(1), "the link is counted: {put}");
    assert_eq!(run(&server, &["cat", "/cli/links/link"]).code, Some(3));
    run(&server, &["put", "-r", "--follow", path_str(&folder), "/cli/followed"]).ok();
    assert_eq!(run(&server, &["cat", "/cli/followed/link"]).ok().text(), "outside");
    let downloaded = dir.path().join("back");
    run(&server, &["get", "-r", "/cli/links", path_str(&downloaded)]).ok();
    assert!(downloaded.join("empty").is_dir(), "empty directories are kept");
    assert!(!downloaded.join("link").exists());

    // Errors: a directory without -r in either direction, and a missing source.
    run(&server, &["put", path_str(&folder), "/cli/folder"]).assert_fails_with(&["-r"]);
    run(&server, &["put", path_str(&dir.path().join("missing")), "/cli/x"]).assert_fails_with(&["missing"]);
    run(&server, &["get", "/cli/links", path_str(&dir.path().join("x"))]).assert_fails_with(&["-r"]);
}

#[test]
fn cli_diff_reports_differences() {
    let server = shared_server();
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("folder");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("same"), "same").unwrap();
    fs::write(folder.join("other"), "one").unwrap();
    run(&server, &["put", "-r", path_str(&folder), "/cli/diff"]).ok();
    run(&server, &["diff", "-r", path_str(&folder), "/cli/diff"]).ok();
    fs::write(folder.join("other"), "two").unwrap();
    fs::write(folder.join("only-here"), "x").unwrap();
    let output = run(&server, &["diff", "-r", path_str(&folder), "/cli/diff"]);
    assert_eq!(output.code, Some(1), "{}", output.stderr);
    assert!(
        output.text().contains("other")
            && output.text().contains("only-here")
            && !output.text().contains("same\n")
    );
}

#[test]
fn cli_reports_connection_and_credential_errors() {
    let server = shared_server();
    let credentials = server.credentials();
    // An address that is unused and that no other test will use.
    let unused_address = free_address();
    let url = format!("http://{unused_address}");
    let failed = hay(&["ls", "/"], &[("HAY_SERVER", &url), ("HAY_TOKEN", "hay_x")])
        .assert_fails_with(&[&unused_address.to_string()]);
    assert_eq!(failed.code, Some(5));
    let denied = hay(&["ls", "/"], &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", "hay_wrong")])
        .assert_fails_with(&[]);
    assert_eq!(denied.code, Some(4));
    assert!(!denied.stderr.contains("hay_wrong"), "the token is shown: {}", denied.stderr);
    let invalid =
        hay(&["ls", "/"], &[("HAY_SERVER", "not a url"), ("HAY_TOKEN", "hay_x")]).assert_fails_with(&[]);
    assert_eq!(invalid.code, Some(2));

    // A credentials file that other users can read is rejected.
    let dir = tempfile::tempdir().unwrap();
    let copied_credentials = dir.path().join("credentials.toml");
    fs::copy(&credentials, &copied_credentials).unwrap();
    for mode in [0o644, 0o640, 0o604, 0o666] {
        fs::set_permissions(&copied_credentials, fs::Permissions::from_mode(mode)).unwrap();
        let output = hay(&["ls", "/", "--credentials", path_str(&copied_credentials)], &[])
            .assert_fails_with(&["chmod 600", path_str(&copied_credentials)]);
        assert_eq!(output.code, Some(2), "{mode:o}");
        assert!(!output.stderr.contains(server.token()));
    }
    fs::set_permissions(&copied_credentials, fs::Permissions::from_mode(0o600)).unwrap();
    hay(&["ls", "/", "--credentials", path_str(&copied_credentials)], &[]).ok();
    // An explicit credentials file takes precedence over a token in the environment.
    hay(&["ls", "/", "--credentials", path_str(&copied_credentials)], &[("HAY_TOKEN", "hay_wrong")]).ok();

    fs::write(&copied_credentials, format!("token = \"{}\"\nserver = 7\n", server.token())).unwrap();
    let output = hay(&["ls", "/", "--credentials", path_str(&copied_credentials)], &[])
        .assert_fails_with(&[path_str(&copied_credentials)]);
    assert!(!output.stderr.contains(server.token()), "the file's token is shown: {}", output.stderr);
    let missing = dir.path().join("missing.toml");
    hay(&["ls", "/", "--credentials", path_str(&missing)], &[]).assert_fails_with(&[path_str(&missing)]);
}

#[test]
fn cli_get_does_not_follow_symlinks_out_of_target() {
    let server = shared_server();
    let dir = tempfile::tempdir().unwrap();
    let credentials = server.credentials();
    let env = [("HAY_CREDENTIALS", path_str(&credentials))];
    hay_with_input(&["put", "-", "/cli/escape/d/inner"], &env, b"theirs").ok();
    // The target has a symlink to another location where a directory would be created.
    let target = dir.path().join("target");
    let elsewhere = dir.path().join("elsewhere");
    fs::create_dir_all(&target).unwrap();
    fs::create_dir_all(&elsewhere).unwrap();
    std::os::unix::fs::symlink(&elsewhere, target.join("d")).unwrap();
    let output = run(&server, &["get", "-r", "/cli/escape", path_str(&target)]);
    let followed = elsewhere.join("inner").exists();
    assert!(!followed, "get -r wrote through a link out of its target (exit code {:?})", output.code);
}

#[test]
fn cli_wait_succeeds_or_times_out() {
    let server = shared_server();
    run(&server, &["wait", "--timeout", "180s"]).ok();
    let dir = tempfile::tempdir().unwrap();
    let missing_file = dir.path().join("credentials.toml");
    hay(&["wait", "--timeout", "1s", "--credentials", path_str(&missing_file)], &[]).assert_fails_with(&[]);
}

#[test]
fn cli_generates_completions_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = hay(&["completions", shell], &[]).ok().text();
        assert!(script.contains("hay") && script.len() > 1_000, "{shell}");
    }
}

#[test]
fn cli_closed_pipe_does_not_panic() {
    let server = shared_server();
    let credentials = server.credentials();
    for n in 0..50 {
        hay_with_input(
            &["put", "-", &format!("/cli/pipe-many/{n}")],
            &[("HAY_CREDENTIALS", path_str(&credentials))],
            b"x",
        )
        .ok();
    }
    let script = format!("'{}' ls -r / | head -n 1", hay_binary().display());
    let output = std::process::Command::new("sh")
        .args(["-c", &script])
        .env("HAY_CREDENTIALS", &credentials)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!stderr.contains("panicked"), "{stderr}");

    // The exit code still reports the difference when the reader closes the pipe.
    let empty_dir = tempfile::tempdir().unwrap();
    let diff_script = format!(
        "{{ '{}' diff -r '{}' /cli/pipe-many; echo code $? >&2; }} | true",
        hay_binary().display(),
        path_str(empty_dir.path())
    );
    let output = std::process::Command::new("sh")
        .args(["-c", &diff_script])
        .env("HAY_CREDENTIALS", &credentials)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("code 1"), "{stderr}");
}

#[test]
fn cli_cluster_key_is_created_private_and_rejected_if_exposed() {
    let dir = tempfile::tempdir().unwrap();
    let in_dir = |args: &[&str]| {
        let output =
            std::process::Command::new(hay_binary()).args(args).current_dir(dir.path()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert_eq!(in_dir(&["cluster", "new-key", "cluster.key"]).0, Some(0));
    let key = dir.path().join("cluster.key");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    let (code, stderr) = in_dir(&["cluster", "new-key", "cluster.key"]);
    assert!(code == Some(1) && stderr.contains("already"), "{code:?} {stderr}");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let (code, stderr) =
        in_dir(&["master", "--dir", "m", "--cluster-key", "cluster.key", "--listen", "127.0.0.1:0"]);
    assert!(code == Some(1) && stderr.contains("chmod 600 cluster.key"), "{code:?} {stderr}");
    assert!(!dir.path().join("m").exists(), "no data directory was created");
}
