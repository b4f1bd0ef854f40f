//! Downloads onto existing local targets, compared with what `cp` does to the same targets.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::harness::{Pattern, Server, hay_binary, seed, shared_server};

/// The names that [`PREPARE`] creates in `to`, and `new`.
const NAMES: &str = "private program hard soft dangling read-only directory null closed/file new";

const PREPARE: &str = "mkdir to to/directory to/closed; cd to
    for name in private program hard read-only closed/file ../linked; do echo 'the old contents' >$name; done
    chmod 600 private; chmod 755 program; chmod 444 read-only; chmod 555 closed
    ln hard ../twin; ln -s ../linked soft; ln -s ../missing dangling; ln -s /dev/null null";

const DESCRIBE: &str = "find . -printf '%p %y %m %n %U %l\\n' | sort; find . -type f | sort | xargs cksum
    chmod 755 to/closed";

/// Runs a script in `dir`. Root loses its capabilities first, so that file modes apply.
fn shell(server: &Server, dir: &Path, script: &str) -> Output {
    let unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];
    let mut command = Command::new("timeout");
    command.arg("120").args(unprivileged.iter().filter(|_| rustix::process::geteuid().is_root()));
    command.args(["bash", "-c", script]).current_dir(dir).env("HAY", hay_binary());
    command.env("HAY_SERVER", server.url()).env("HAY_TOKEN", server.token()).output().unwrap()
}

#[track_caller]
fn succeeds(server: &Server, dir: &Path, script: &str) -> String {
    let output = shell(server, dir, &format!("set -e -o pipefail; {script}"));
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn transfers_treat_existing_targets_as_cp_does() {
    let server = shared_server();
    // Files over 8 MiB are downloaded in ranges.
    for size in [5, (8 << 20) + 1] {
        let source = tempfile::tempdir().unwrap();
        fs::write(source.path().join("data"), Pattern::new(seed(), size).bytes()).unwrap();
        let (local, stored) = (source.path().display(), format!("/targets-{size}"));
        let store = format!(
            "mkdir -p tree/closed; for name in {NAMES}; do ln data tree/$name; done; $HAY put -r tree {stored}
            mkdir archived; $HAY archive {stored}/closed -o archived/tar"
        );
        succeeds(&server, source.path(), &store);
        let each =
            |command: &str| format!("for name in {NAMES}; do {command} >/dev/null || echo $name; done");
        let pairs = [
            (
                format!("cp -r {local}/tree/. to || echo failed"),
                format!("$HAY get -r {stored} to >/dev/null || echo failed"),
            ),
            (
                each(&format!("cp -T {local}/data to/$name")),
                each(&format!("[ ! -d to/$name ] && $HAY get {stored}/new to/$name")),
            ),
            (
                each(&format!("cp -T {local}/archived/tar to/$name")),
                each(&format!("$HAY archive {stored}/closed -o to/$name")),
            ),
        ];
        for (by_cp, by_hay) in pairs {
            let result = |command: &str| {
                let dir = tempfile::tempdir().unwrap();
                succeeds(&server, dir.path(), PREPARE);
                succeeds(&server, dir.path(), &format!("{command}; {DESCRIBE}"))
            };
            assert_eq!(result(&by_hay), result(&by_cp), "{by_hay}");
        }
    }
}

#[tokio::test]
async fn transfers_write_into_pipes() {
    let (server, dir) = (shared_server(), tempfile::tempdir().unwrap());
    let bytes = Pattern::new(seed(), (8 << 20) + 1).bytes();
    server.api().put("targets-pipes/fifo", bytes.clone()).await.ok();
    fs::write(dir.path().join("expected"), bytes).unwrap();
    let script = "mkfifo fifo
        cmp fifo expected & $HAY get /targets-pipes/fifo fifo; wait $!
        cmp fifo expected & $HAY get -r /targets-pipes .; wait $!
        (tar xBOf fifo | cmp - expected) & $HAY archive /targets-pipes -o fifo; wait $!
        $HAY get /targets-pipes/fifo /dev/stdout | cmp - expected
        $HAY get /targets-pipes/fifo - --json | cmp - expected
        test -p fifo";
    succeeds(&server, dir.path(), script);
    let early = shell(&server, dir.path(), "head -c 1 fifo >/dev/null & $HAY get /targets-pipes/fifo fifo");
    assert_eq!(early.status.code(), Some(1), "the reader did not get the file");
    let refused = shell(&server, dir.path(), "$HAY get -r /targets-pipes -");
    assert_eq!((refused.status.code(), refused.stdout.len()), (Some(2), 0));
}

#[tokio::test]
async fn transfers_keep_extended_attributes_and_linked_cursor_files() {
    let (server, dir) = (shared_server(), tempfile::tempdir().unwrap());
    server.api().put("targets-attributes/file", "new").await.ok();
    let file = dir.path().join("file");
    fs::write(&file, "the old contents").unwrap();
    let is_supported = setxattr(&file, "user.origin", b"test", XattrFlags::empty()).is_ok();
    succeeds(&server, dir.path(), "$HAY get /targets-attributes/file");
    assert_eq!(fs::read(&file).unwrap(), b"new");
    assert_eq!(getxattr(&file, "user.origin", &mut [0; 4]).is_ok(), is_supported);

    let script = "$HAY watch /targets-attributes --resume cursor >/dev/null & watch=$!
        trap 'kill $watch' EXIT
        until [ -s cursor ]; do sleep 0.05; done
        kill $watch; wait $watch || true
        mv cursor real; chmod 640 real; ln -s real cursor; before=$(cat real)
        $HAY watch /targets-attributes --resume cursor >/dev/null & watch=$!
        $HAY put file /targets-attributes/other
        while [ -L cursor ] && [ \"$(cat real)\" = \"$before\" ]; do sleep 0.05; done
        test -L cursor";
    succeeds(&server, dir.path(), script);
    assert_eq!(fs::metadata(dir.path().join("real")).unwrap().permissions().mode() & 0o777, 0o640);
}
