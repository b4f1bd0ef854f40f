//! Profiles, the spellings of sizes, durations and addresses, and text files from any editor.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use hay_common::clock::SystemClock;
use hay_common::units::parse_timestamp;
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{
    CommandOutput, Server, StartOptions, free_address, hay, hay_binary, hay_with_timeout, shared_server,
};

/// A user with an empty environment and home directory.
struct User(TempDir);

impl User {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a shell command in the home directory.
    fn sh(&self, script: &str) -> CommandOutput {
        let output = Command::new("/bin/sh")
            .args(["-c", &format!("hay() {{ \"$HAY\" \"$@\"; }}; {script}")])
            .env_clear()
            .env("HAY", hay_binary())
            .env("HOME", self.0.path())
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let output = CommandOutput {
            command: script.to_owned(),
            code: output.status.code(),
            stdout: output.stdout,
            stderr,
        };
        assert!(
            !format!("{}{}", output.text(), output.stderr).contains("hay_"),
            "a token was printed: {output:?}"
        );
        output
    }

    /// The tenant that `hay` acts for, after the shell commands or variables in `prefix`.
    fn tenant(&self, prefix: &str, flags: &str) -> Value {
        self.sh(&format!("{prefix} hay whoami --json {flags}")).ok().json()["tenant_name"].clone()
    }
}

fn admin(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn new_tenant(server: &Server, name: &str) -> String {
    admin(server, &["tenant", "create", name]).ok();
    admin(server, &["key", "create", name, "first"]).ok().text().trim().to_owned()
}

fn write_private(path: &Path, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Encodes text as Windows PowerShell does.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn login_keeps_the_server_after_a_change_of_directory() {
    let (server, user) = (shared_server(), User::new());
    let (url, token) = (server.url(), new_tenant(&server, "login-work"));
    write_private(&user.path("store/data/credentials.toml"), fs::read(server.credentials()).unwrap());
    let administrator = user.tenant("cd store;", "");
    user.sh("hay ls /").assert_fails_with(&["hay login"]);
    user.sh("hay login").assert_fails_with(&["name the server"]);
    user.sh(&format!("hay login {url}")).assert_fails_with(&["no token was given"]);
    assert_eq!(
        user.sh(&format!("echo wrong | hay login {url}")).assert_fails_with(&["not saved"]).code,
        Some(4)
    );
    assert!(!user.path(".config").exists());

    user.sh("cd store; hay login").ok();
    assert_eq!(user.tenant("", ""), administrator);
    let paths = ["", "profiles", "profiles/default.toml", "current"];
    assert_eq!(paths.map(|path| mode(&user.path(".config/hay").join(path))), [0o700, 0o700, 0o600, 0o600]);
    user.sh("XDG_CONFIG_HOME=$HOME/other hay ls /").assert_fails_with(&["no server and token"]);

    user.sh(&format!("cd store; echo {token} | hay login {url} --profile work")).ok();
    assert_eq!(user.tenant("", ""), "login-work");
    let listed = json!([
        { "name": "default", "server": url, "current": false },
        { "name": "work", "server": url, "current": true },
    ]);
    assert_eq!(user.sh("hay profile list --json").ok().json()["profiles"], listed);

    // Every other source takes precedence over the current profile, but not over the flag.
    let file = "HAY_CREDENTIALS=store/data/credentials.toml";
    for source in ["cd store;", file, &format!("HAY_TOKEN={}", server.token()), "HAY_PROFILE=default"] {
        assert_eq!(user.tenant(source, ""), administrator, "{source}");
        assert_eq!(user.tenant(source, "--profile work"), "login-work", "{source}");
    }
    user.sh("hay wait --timeout 0s").assert_fails_with(&["--profile work"]);
    user.sh("hay wait --profile work").ok();

    user.sh("hay logout --dry-run && hay ls / && hay logout").ok();
    user.sh("hay ls /").assert_fails_with(&["no server and token"]);
    user.sh("hay profile use work").assert_fails_with(&["no profile work"]);
    user.sh("hay profile use default && hay ls / && hay profile remove default").ok();
    assert_eq!(fs::read_dir(user.path(".config/hay/profiles")).unwrap().count(), 0);
}

#[test]
fn profile_is_confined_to_its_server_and_directory() {
    let (server, user) = (shared_server(), User::new());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (url, other) = (server.url(), format!("http://{}", listener.local_addr().unwrap()));
    let certificate = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert;
    write_private(&user.path("ca.pem"), utf16(&certificate.pem()));
    user.sh(&format!("HAY_TOKEN={} hay login {url} --ca-file ca.pem", server.token())).ok();
    let saved = fs::read_to_string(user.path(".config/hay/profiles/default.toml")).unwrap();
    assert!(saved.contains(user.path("ca.pem").canonicalize().unwrap().to_str().unwrap()));
    assert_eq!(user.sh(&format!("cd /; hay whoami --server {url}")).ok().stderr, "");

    for script in [
        format!("hay ls / --server {other}"),
        format!("HAY_SERVER={url},{other} hay ls /"),
        format!("hay ls / --profile default --server {other}"),
    ] {
        user.sh(&script).assert_fails_with(&["no token for", "the profile default"]);
    }
    user.sh(&format!("HAY_CREDENTIALS={} hay login {other} --profile b", server.credentials().display()))
        .assert_fails_with(&["no token was given"]);
    let token = server.token();
    user.sh(&format!("HAY_SERVER={url} HAY_TOKEN={token} hay login {other} --profile b"))
        .assert_fails_with(&["no token was given"]);
    user.sh(&format!("HAY_SERVER={url} HAY_TOKEN={token} hay login {url}/")).ok();
    user.sh(&format!("HAY_TOKEN={token} hay login {token}")).assert_fails_with(&["the server's URL"]);
    user.sh(&format!("echo token | hay login {other}")).assert_fails_with(&["--force"]);
    assert!(listener.accept().is_err(), "the other server was contacted");

    write_private(&user.path(".config/victim.toml"), "");
    for command in ["profile remove", "profile use", "login --profile", "ls --profile"] {
        user.sh(&format!("hay {command} ../../victim")).assert_fails_with(&["a profile name has"]);
    }
    assert!(user.path(".config/victim.toml").exists());
    // An unset shell variable must not select the current profile.
    for command in ["ls", "logout"] {
        user.sh(&format!("hay {command} --profile ''")).assert_fails_with(&["a profile name has"]);
    }
    user.sh("HAY_PROFILE= hay ls /").ok();
}

#[tokio::test]
async fn sizes_and_durations_take_common_spellings() {
    let server = shared_server();
    let token = new_tenant(&server, "spellings");
    for (text, bytes) in [
        ("1.5TB", 1_500_000_000_000_u64),
        ("500Mi", 500 << 20),
        ("1e9", 1_000_000_000),
        ("2 gigabytes", 2_000_000_000),
    ] {
        let quota = admin(&server, &["tenant", "quota", "spellings", "--bytes", text, "--json"]).ok().text();
        assert!(quota.contains(&bytes.to_string()), "{text}: {quota}");
    }
    for (flag, cause) in [("--bytes=-1G", "negative"), ("--bytes=16EiB", "too large")] {
        admin(&server, &["tenant", "quota", "spellings", flag]).assert_fails_with(&[cause]);
    }

    let url = server.url();
    let run = |args: &[&str]| hay(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", &token)]);
    run(&["mkdir", "/d"]).ok();
    let clock = SystemClock::shared();
    for (args, minutes) in [
        (&["key", "create", "spellings", "second", "--expires", "7d"][..], 7 * 1440),
        (&["share", "create", "/d", "--expires", "PT1H30M"], 90),
        (
            &[
                "permission",
                "grant",
                "/d",
                "--to",
                "tenant:default",
                "--permission",
                "viewer",
                "--expires",
                "36.5 Hours",
            ],
            2190,
        ),
    ] {
        let before_ms = clock.wall_ms();
        let args = [args, &["--json"]].concat();
        let created = if args[0] == "key" { admin(&server, &args) } else { run(&args) }.ok().json();
        let expires_ms = parse_timestamp(created["expires_at"].as_str().unwrap()).unwrap();
        assert!(
            (before_ms..=clock.wall_ms()).contains(&(expires_ms - minutes * 60_000)),
            "{args:?}: {created}"
        );
    }
    run(&["share", "create", "/d", "--expires", "3M"]).assert_fails_with(&["--expires", "months"]);

    let api = server.api();
    let set_quota = async |body: Value| {
        api.send(Method::PUT, "/api/nfs/tenants/spellings/quota", &[], body.to_string()).await
    };
    let quota = set_quota(json!({ "hard_bytes": "1.5 GiB", "soft_bytes": 1e9, "hard_objects": null }))
        .await
        .ok()
        .text();
    assert!(
        quota.contains("\"hard_bytes\":1610612736") && quota.contains("\"soft_bytes\":1000000000"),
        "{quota}"
    );
    for bad in [json!("-1G"), json!(-1), json!(1.5), json!("1e30")] {
        set_quota(json!({ "hard_bytes": bad })).await.refused(400, "invalid_argument");
    }
    api.send(Method::POST, "/api/nfs/tokens?ttl=11h60m", &[], "").await.ok();
    api.send(Method::POST, "/api/nfs/tokens?ttl=12h1s", &[], "").await.refused(400, "invalid_argument");
}

#[test]
fn server_takes_host_names_and_files_from_any_editor() {
    let user = User::new();
    let path = |name: &str| user.path(name).to_str().unwrap().to_owned();
    write_private(&user.path("master.key"), utf16(&"ab".repeat(32)));
    let keys = hay(&["encryption", "new-master-key", &path("master.key"), "--json"], &[]).ok().json();
    assert_eq!(keys["master_keys"].as_array().unwrap().len(), 2);
    let operations = free_address();
    let settings = format!(
        "operations = \"localhost:{}\"  \nfree_space_reserve = 1e6\ncache_size_mb = \"64Mi\"\nscrub_every = \"P2W\"\n\
         background_rate = \"50MB/s\"\nmaster_key_file = {:?}",
        operations.port(),
        path("master.key")
    );
    write_private(&user.path("hay.toml"), utf16(&settings));
    let args = ["--http", "localhost:0", "--config", &path("hay.toml")].map(str::to_owned).to_vec();
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    assert!(server.address().ip().is_loopback());
    std::net::TcpStream::connect(("localhost", operations.port())).unwrap();

    let credentials = fs::read_to_string(server.credentials()).unwrap();
    for bytes in [
        format!("\u{feff}{}", credentials.trim_end()).into_bytes(),
        credentials.replace('\n', " \r").into_bytes(),
        [b"# caf\xe9\r\n", credentials.as_bytes()].concat(),
        utf16(&credentials),
    ] {
        write_private(&server.credentials(), bytes);
        admin(&server, &["ls", "/"]).ok();
    }
    let cluster_key = server.dir().join("cluster.key");
    write_private(&cluster_key, utf16(&fs::read_to_string(&cluster_key).unwrap().replace('\n', " \n")));
    assert!(server.stop().success());
    server.restart();
    admin(&server, &["ls", "/"]).ok();
}

#[test]
fn errors_name_the_file_and_line_but_no_secret() {
    let user = User::new();
    for bytes in
        [&utf16("server = \"x\"\n\ntoken = hay_secret\n")[..], b"server = \"x\"\r\rtoken = \"hay_\xe9\""]
    {
        write_private(&user.path("c.toml"), bytes);
        user.sh("hay ls / --credentials c.toml").assert_fails_with(&["c.toml", "line 3"]);
    }
    let (dir, config) = (user.path("data"), user.path("hay.yaml"));
    write_private(&config, "gc_grace: 1h\rhttp: localhost\r");
    let args = ["server", "--dir", dir.to_str().unwrap(), "--config", config.to_str().unwrap()];
    hay_with_timeout(Duration::from_secs(120), &args).assert_fails_with(&["hay.yaml, line 2", "HOST:PORT"]);
}
