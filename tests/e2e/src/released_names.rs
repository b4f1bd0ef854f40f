//! Every metric, public gRPC call and field of `--json` output of a release still exists.
//!
//! The tests of `hay-cli` check the other public names: commands, flags, routes and the fields of the HTTP
//! API.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::harness::{Server, StartOptions, hay, root};
use crate::rules::product_code;

/// Returns the list `file` of every release. If `HAY_FIXTURE` is set, writes `current_names` there instead,
/// and returns no lists.
fn released_lists(file: &str, current_names: &BTreeSet<String>) -> Vec<String> {
    if let Some(dir) = std::env::var_os("HAY_FIXTURE").map(PathBuf::from) {
        let text: String = current_names.iter().map(|name| format!("{name}\n")).collect();
        std::fs::write(dir.join(file), text).unwrap();
        return Vec::new();
    }
    let releases = root().join("tests/fixtures/names");
    let paths = releases.read_dir().unwrap().map(|release| release.unwrap().path().join(file));
    let lists: Vec<String> = paths.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    assert!(lists.iter().any(|list| !list.is_empty()), "no release has a list {file}");
    lists
}

fn assert_names_exist<'a>(released: impl Iterator<Item = &'a str>, current_names: &BTreeSet<String>) {
    let missing: Vec<&str> = released.filter(|name| !current_names.contains(*name)).collect();
    assert!(
        missing.is_empty(),
        "released names are gone; see tests/fixtures/README.md:\n{}",
        missing.join("\n")
    );
}

fn assert_released_names_exist(file: &str, current_names: &BTreeSet<String>) {
    assert_names_exist(released_lists(file, current_names).concat().lines(), current_names);
}

/// Many metrics appear only after a fault, so their names are read from the source.
#[test]
fn released_names_of_metrics_exist() {
    let code = product_code();
    let is_name = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let starts = code.match_indices("\"hay_").chain(code.match_indices("\"process_"));
    let literals = starts.filter_map(|(at, _)| code[at + 1..].split('"').next());
    let names = literals.filter(is_name).filter(|name| !name.ends_with('_')).map(str::to_owned);
    assert_released_names_exist("metrics.txt", &names.collect());
}

/// Adds each call with its types, and each field and enum value with its number.
fn proto_names(path: &Path, names: &mut BTreeSet<String>) {
    if path.is_dir() {
        return path.read_dir().unwrap().for_each(|entry| proto_names(&entry.unwrap().path(), names));
    }
    let text = std::fs::read_to_string(path).unwrap();
    let code: Vec<&str> = text.lines().filter_map(|line| line.split("//").next()).collect();
    let code = code.join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
    let mut scopes = Vec::new();
    for statement in code.split_inclusive(['{', '}', ';']).map(str::trim) {
        let (statement, end) = statement.split_at(statement.len() - 1);
        match (end, statement.split(' ').next().unwrap()) {
            ("}", _) => drop(scopes.pop()),
            ("{", _) | (_, "package") => scopes.extend(statement.split(' ').nth(1)),
            (_, "syntax" | "import" | "option" | "reserved") => {}
            _ => drop(names.insert(format!("{}: {statement}", scopes.join(".")))),
        }
    }
}

#[test]
fn released_names_of_grpc_exist() {
    let mut names = BTreeSet::new();
    proto_names(&root().join("proto/proto"), &mut names);
    // The protocol between servers may change with the protocol number.
    names.retain(|name| !name.starts_with("haystore.v1."));
    assert_released_names_exist("grpc.txt", &names);
}

/// Commands that are run in this order against one server. `TMP` is a scratch directory.
const COMMANDS: &str = "\
    wait; put TMP/in/a /docs/a; put -r TMP/in /docs; mkdir /empty; ls -l /docs; stat /docs; \
    stat --chunks /docs/a; get /docs/a TMP/a; get -r /docs TMP/out; diff -r TMP/in /docs; \
    archive /docs -o TMP/docs.tar; cp /docs/a /b; cp -r /docs /copy; concat /c /docs/a /b; mv /c /d; rm /d; \
    rm -r --dry-run /copy; rm -r --yes /copy; upload list; \
    tenant create acme; tenant quota acme --bytes 1GB --objects 1000; tenant list; tenant suspend acme; \
    tenant limit acme --requests 1000 --read-rate 1GB --write-rate 1GB; tenant show acme; \
    tenant resume acme; user create acme ann; user list acme; group create acme staff; \
    group add acme staff user:ann; group list acme; key create acme laptop; key list acme; \
    key rotate acme laptop; key revoke acme laptop --dry-run; key revoke acme laptop --yes; key token; \
    permission grant /docs --to tenant:acme; permission list; permission check /docs --to tenant:acme; \
    link /docs /tenant:acme/docs; permission revoke /docs --to tenant:acme; share create /docs --to acme; \
    share list; namespace create lab --member acme; namespace list; namespace quota lab; \
    namespace delete lab --dry-run; namespace delete lab --yes; chunking set /docs content; chunking show /docs; \
    encryption show; encryption status; usage; usage report; usage charging; usage content /docs/a; \
    audit list; audit verify; cluster status; cluster members; volume list; volume create; volume show 1; \
    volume verify 1 --wait; volume seal 1 --dry-run; volume repair --all --dry-run; \
    filer backup --to TMP/backup; filer backup --list; fsck --cluster; tenant rename acme umbrella; \
    tenant delete umbrella --dry-run; cluster new-key TMP/cluster.key; encryption new-master-key TMP/master.key";
/// Commands that are run after the server has stopped. `DIR` is its directory.
const OFFLINE_COMMANDS: &str = "\
    fsck DIR; inspect DIR/volume/00000001.vol; inspect DIR/volume/00000001.state; \
    filer restore --from TMP/backup --dir TMP/restored; filer convert --dir DIR --to leveldb";

fn field_names(path: &str, value: &Value, names: &mut BTreeSet<String>) {
    for (field, inner) in value.as_object().into_iter().flatten() {
        // This map's keys are server ids, which differ in every run.
        let field = if path.ends_with(".server_usage") { "ID" } else { field };
        names.insert(format!("{path}.{field}"));
        field_names(&format!("{path}.{field}"), inner, names);
    }
    for item in value.as_array().into_iter().flatten() {
        field_names(&format!("{path}[]"), item, names);
    }
}

#[test]
fn released_names_of_json_output_exist() {
    let (mut server, scratch) = (Server::start_with(StartOptions::unstaged()), tempfile::tempdir().unwrap());
    std::fs::create_dir(scratch.path().join("in")).unwrap();
    std::fs::write(scratch.path().join("in/a"), "some text").unwrap();
    let [scratch_dir, dir, credentials] =
        [scratch.path(), server.dir(), &server.credentials()].map(|path| path.display().to_string());
    let mut names = BTreeSet::new();
    let mut run = |command: &str| {
        let command_line = command.replace("TMP", &scratch_dir).replace("DIR", &dir);
        let arguments: Vec<&str> = command_line.split(' ').chain(["--json"]).collect();
        let output = hay(&arguments, &[("HAY_CREDENTIALS", &credentials)]).ok().text();
        for value in serde_json::Deserializer::from_str(&output).into_iter() {
            field_names(&format!("hay {command}: "), &value.unwrap(), &mut names);
        }
    };
    COMMANDS.split("; ").for_each(&mut run);
    server.stop();
    OFFLINE_COMMANDS.split("; ").for_each(&mut run);
    assert_released_names_exist("json-output.txt", &names);
}
