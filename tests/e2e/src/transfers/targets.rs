//! Downloads onto existing local targets, compared with what `cp` does to the same targets.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::harness::{Pattern, Server, hay_binary, seed, shared_server};

/// The names that [`PREPARE_SCRIPT`] creates in the directory `to`, plus `new`, which does not exist yet.
const TARGET_NAMES: &str = "private program hard soft dangling read-only directory null closed/file new";

const PREPARE_SCRIPT: &str = "mkdir to to/directory to/closed; cd to
    for name in private program hard read-only closed/file ../linked; do echo 'the old contents' >$name; done
    chmod 600 private; chmod 755 program; chmod 444 read-only; chmod 555 closed
    ln hard ../twin; ln -s ../linked soft; ln -s ../missing dangling; ln -s /dev/null null";

const DESCRIBE_SCRIPT: &str =
    "find . -printf '%p %y %m %n %U %l\\n' | sort; find . -type f | sort | xargs cksum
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
fn run_script(server: &Server, dir: &Path, script: &str) -> String {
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
        let (local, remote_dir) = (source.path().display(), format!("/targets-{size}"));
        let upload_script = format!(
            "mkdir -p tree/closed; for name in {TARGET_NAMES}; do ln data tree/$name; done; $HAY put -r tree {remote_dir}
            mkdir archived; $HAY archive {remote_dir}/closed -o archived/tar"
        );
        run_script(&server, source.path(), &upload_script);
        let for_each_target = |command: &str| {
            format!("for name in {TARGET_NAMES}; do {command} >/dev/null || echo $name; done")
        };
        let pairs = [
            (
                format!("cp -r {local}/tree/. to || echo failed"),
                format!("$HAY get -r {remote_dir} to >/dev/null || echo failed"),
            ),
            (
                for_each_target(&format!("cp -T {local}/data to/$name")),
                for_each_target(&format!("[ ! -d to/$name ] && $HAY get {remote_dir}/new to/$name")),
            ),
            (
                for_each_target(&format!("cp -T {local}/archived/tar to/$name")),
                for_each_target(&format!("$HAY archive {remote_dir}/closed -o to/$name")),
            ),
        ];
        for (cp_command, hay_command) in pairs {
            let result = |command: &str| {
                let dir = tempfile::tempdir().unwrap();
                run_script(&server, dir.path(), PREPARE_SCRIPT);
                run_script(&server, dir.path(), &format!("{command}; {DESCRIBE_SCRIPT}"))
            };
            assert_eq!(result(&hay_command), result(&cp_command), "{hay_command}");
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
    run_script(&server, dir.path(), script);
    let reader_exited_early =
        shell(&server, dir.path(), "head -c 1 fifo >/dev/null & $HAY get /targets-pipes/fifo fifo");
    assert_eq!(reader_exited_early.status.code(), Some(1), "the command must fail if the reader exits early");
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
    run_script(&server, dir.path(), "$HAY get /targets-attributes/file");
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
    run_script(&server, dir.path(), script);
    assert_eq!(fs::metadata(dir.path().join("real")).unwrap().permissions().mode() & 0o777, 0o640);
}
