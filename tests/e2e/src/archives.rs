//! Directory downloads as tar and zip archives, verified with standard tools.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use crate::harness::{
    Api, CommandOutput, Pattern, RawConnection, Response, Server, compare_trees, eventually, hay,
    hay_with_input, seed, shared_server,
};

/// Generous, because 64 archives start in sequence while other tests run.
const START_TIMEOUT: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

async fn archive(api: &Api, path: &str, format: &str) -> Response {
    let request = json!({ "path": path, "format": format }).to_string();
    api.send(Method::POST, "/api/nfs/archive", &[], request).await
}

/// Unpacks an archive into a directory, and fails the test if the tool reports a problem.
fn unpack(archive: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    let mut program = match archive.extension().is_some_and(|extension| extension == "zip") {
        true => {
            let script = "import zipfile, sys; z = zipfile.ZipFile(sys.argv[1]); assert z.testzip() is None; z.extractall(sys.argv[2])";
            let mut python = Command::new("python3");
            python.args(["-c", script]).args([archive, to]);
            python
        }
        false => {
            let mut tar = Command::new("tar");
            tar.arg("-xf").arg(archive).arg("-C").arg(to);
            tar
        }
    };
    let output = program.output().unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn archives_contain_whole_directory() {
    let server = shared_server();
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("source");
    fs::create_dir_all(source.join("empty/as well")).unwrap();
    fs::create_dir_all(source.join("größe/数")).unwrap();
    fs::write(source.join("größe/数/leer"), "").unwrap();
    fs::write(source.join("größe").join("ö".repeat(120)), "a long name").unwrap();
    // Cover a file of several chunks, a file that is read in parts, and a listing of several pages.
    fs::write(source.join("large"), Pattern::new(seed(), (9 << 20) + 3).bytes()).unwrap();
    fs::write(source.join("middle"), Pattern::new(seed(), 100_001).bytes()).unwrap();
    for n in 0..250 {
        fs::write(source.join(format!("file {n}")), format!("{n}").repeat(n)).unwrap();
    }
    run(&server, &["put", "-r", path_str(&source), "/archives/all"]).ok();
    for name in ["a.tar", "a.zip"] {
        let (file, to) = (dir.path().join(name), dir.path().join(format!("unpacked {name}")));
        run(&server, &["archive", "/archives/all", "-o", path_str(&file)]).ok();
        unpack(&file, &to);
        assert_eq!(compare_trees(&source, &to), [""; 0], "{name}");
        assert!(to.join("empty/as well").is_dir(), "{name}: empty directories");
        let age = fs::metadata(to.join("middle")).unwrap().modified().unwrap().elapsed().unwrap_or_default();
        assert!(age < Duration::from_secs(24 * 3600), "{name}: {age:?}");
    }
    // Archive a subdirectory to stdout, then check the error cases.
    let piped = run(&server, &["archive", "/archives/all/größe"]).ok();
    fs::write(dir.path().join("piped.tar"), &piped.stdout).unwrap();
    unpack(&dir.path().join("piped.tar"), &dir.path().join("piped"));
    assert_eq!(compare_trees(&source.join("größe"), &dir.path().join("piped")), [""; 0]);
    assert_eq!(run(&server, &["archive", "/archives/nothing"]).code, Some(3));
    run(&server, &["archive", "/archives/all/middle"]).assert_fails_with(&["/archives/all/middle"]);
    run(&server, &["--json", "archive", "/archives/all"]).assert_fails_with(&["-o"]);
}

#[tokio::test]
async fn archives_list_unreadable_files() {
    let server = shared_server();
    let admin = server.api();
    let tenant = |name: &str| {
        run(&server, &["tenant", "create", name]).ok();
        let token = run(&server, &["key", "create", name, "first"]).ok().text().trim().to_owned();
        admin.with_token(Some(&token))
    };
    let (owner, partner) = (tenant("archives-a"), tenant("archives-b"));
    owner.put("data", "shared content").await.ok();
    let post = async |api: &Api, path: &str, body: serde_json::Value| {
        api.send(Method::POST, &format!("/api/nfs/{path}"), &[], body.to_string()).await.ok().json()
    };
    let share = post(&owner, "shares", json!({ "path": "/data" })).await;
    post(&partner, "imports", json!({ "share_ref": share["share_ref"], "target_path": "/all/imported" }))
        .await;
    partner.put("all/own", "kept").await.ok();
    // A grantee gets everything except the imported file, which the partner may not share further.
    let grantee = tenant("archives-c");
    let grant = json!({ "path": "/all", "permission": "viewer", "to": "tenant:archives-c" });
    post(&partner, "permissions", grant).await;
    let tar_text = archive(&grantee, "/tenant:archives-b/all", "tar").await.ok().text();
    assert!(tar_text.contains("\nimported: forbidden: ") && tar_text.contains("kept"), "{tar_text}");
    let id = share["id"].as_str().unwrap();
    owner.send(Method::DELETE, &format!("/api/nfs/shares/{id}"), &[], "").await.ok();

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("all.tar");
    let (url, token) = (server.url(), partner.token().unwrap().to_owned());
    let env = [("HAY_SERVER", url.as_str()), ("HAY_TOKEN", token.as_str())];
    let output = hay_with_input(&["archive", "/all", "-o", path_str(&file)], &env, b"");
    assert_eq!((output.code, output.stderr.contains("1 file")), (Some(6), true), "{}", output.stderr);
    unpack(&file, &dir.path().join("to"));
    let names = crate::harness::regular_files(&dir.path().join("to"));
    assert_eq!(names.len(), 2, "{names:?}");
    let (omitted, own) = (&names[0].relative, &names[1].relative);
    assert!(path_str(omitted).starts_with("haystore-left-out-"), "{names:?}");
    assert_eq!(fs::read_to_string(dir.path().join("to").join(own)).unwrap(), "kept");
    let omitted = fs::read_to_string(dir.path().join("to").join(omitted)).unwrap();
    assert!(omitted.contains("\nimported: share_withdrawn: "), "{omitted}");

    // An archive gives no access beyond what reading the individual files would.
    for format in ["tar", "zip"] {
        archive(&owner, "/tenant:archives-b/all", format).await.refused(404, "not_found");
        archive(&admin.with_token(None), "/all", format).await.refused(401, "unauthenticated");
    }
    archive(&partner, "/all", "rar").await.refused(400, "invalid_argument");
}

#[test]
fn archives_release_permits_on_disconnect() {
    let server = Server::start();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("large"), Pattern::new(seed(), 64 << 20).bytes()).unwrap();
    run(&server, &["put", path_str(&dir.path().join("large")), "/folder/large"]).ok();
    let body = br#"{"path":"/folder"}"#;
    let head = format!("POST /api/nfs/archive HTTP/1.1\r\nContent-Length: {}", body.len());
    let request_archive = || {
        let mut raw = RawConnection::connect(server.address()).unwrap();
        raw.send(&server.request(&head, body)).unwrap();
        eventually("the archive starts", START_TIMEOUT, || {
            if raw.has_response() { Ok(()) } else { Err("no response".to_owned()) }
        });
        raw
    };
    let in_flight = || server.metrics().sum("hay_http_requests_in_flight");
    let idle = in_flight();
    // Clients that never read do not keep another one from its archive, even in the same tenant.
    let stalled_downloads: Vec<RawConnection> = (0..100).map(|_| request_archive()).collect();
    assert!(in_flight() >= 100.0);
    let full_response = server.raw(&head, body).unwrap();
    assert_eq!(full_response.status, 200);
    assert!(full_response.body.len() > 64 << 20, "{} bytes", full_response.body.len());
    drop(stalled_downloads);
    eventually("the permits are released", START_TIMEOUT, || match in_flight() {
        held if held <= idle => Ok(()),
        held => Err(format!("{held} are held")),
    });
}
