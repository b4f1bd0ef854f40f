//! Every command, flag, variable, route, JSON field and error code of a release still exists.
//!
//! The end-to-end tests check the other public names: metrics, gRPC calls and the output of `--json`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use hay_common::error::ErrorCode;
use serde_json::Value;

use crate::syntax::Cli;

/// Checks `current_names` against the list `file` of every release, or writes that list into `HAY_FIXTURE`.
fn assert_released_names_exist(file: &str, current_names: &BTreeSet<String>) {
    if let Some(dir) = std::env::var_os("HAY_FIXTURE").map(PathBuf::from) {
        let text: String = current_names.iter().map(|name| format!("{name}\n")).collect();
        return std::fs::write(dir.join(file), text).unwrap();
    }
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/names");
    let lists = releases.read_dir().unwrap().map(|release| release.unwrap().path().join(file));
    let released: String = lists.map(|list| std::fs::read_to_string(list).unwrap()).collect();
    assert!(!released.is_empty(), "no release has a list {file}");
    let missing: Vec<&str> = released.lines().filter(|name| !current_names.contains(*name)).collect();
    assert!(
        missing.is_empty(),
        "released names are gone; see tests/fixtures/README.md:\n{}",
        missing.join("\n")
    );
}

/// Adds every spelling of `command`, its arguments and its subcommands, including hidden ones and aliases.
fn command_names(parent: &str, command: &clap::Command, names: &mut BTreeSet<String>) {
    for name in command.get_all_aliases().chain([command.get_name()]) {
        let path = format!("{parent}{name}");
        names.insert(path.clone());
        for (position, argument) in command.get_positionals().enumerate() {
            names.insert(format!("{path} <{}>", position + 1));
            // A list also takes the value in the next position.
            if matches!(argument.get_action(), clap::ArgAction::Append) {
                names.insert(format!("{path} <{}>", position + 2));
            }
        }
        for argument in command.get_arguments() {
            let longs = argument.get_all_aliases().into_iter().flatten().chain(argument.get_long());
            let shorts = argument.get_all_short_aliases().into_iter().flatten().chain(argument.get_short());
            let flags = longs.map(|long| format!("--{long}")).chain(shorts.map(|short| format!("-{short}")));
            for flag in flags.chain(argument.get_env().map(|variable| format!("${}", variable.display()))) {
                names.insert(format!("{path} {flag}"));
                for value in argument.get_possible_values() {
                    names.extend(value.get_name_and_aliases().map(|value| format!("{path} {flag}={value}")));
                }
            }
        }
        for subcommand in command.get_subcommands() {
            command_names(&format!("{path} "), subcommand, names);
        }
    }
}

/// Adds the fields and enum values of a JSON schema, and the schemas that it refers to.
fn schema_names(path: &str, schema: &Value, names: &mut BTreeSet<String>) {
    for (field, inner) in schema["properties"].as_object().into_iter().flatten() {
        names.insert(format!("{path}.{field}"));
        schema_names(&format!("{path}.{field}"), inner, names);
    }
    for value in schema["enum"].as_array().into_iter().flatten().chain(schema.get("const")) {
        names.insert(format!("{path} = {value}"));
    }
    if let Some(reference) = schema["$ref"].as_str() {
        names.insert(format!("{path}: {}", reference.rsplit('/').next().unwrap()));
    }
    let variants = ["oneOf", "anyOf", "allOf"].map(|key| schema[key].as_array()).into_iter().flatten();
    let nested = ["items", "additionalProperties", "then"].into_iter().filter_map(|key| schema.get(key));
    for inner in variants.flatten().chain(nested) {
        schema_names(path, inner, names);
    }
}

fn operation_names(route: &str, operation: &Value, names: &mut BTreeSet<String>) {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    names.insert(format!("{route} is {}", text(&operation["operationId"])));
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let path = format!("{route} {} {}", text(&parameter["in"]), text(&parameter["name"]));
        schema_names(&path, &parameter["schema"], names);
        names.insert(path);
    }
    let responses = operation["responses"].as_object().unwrap();
    let responses = responses.iter().map(|(status, response)| (status.as_str(), response));
    for (kind, body) in responses.chain([("request", &operation["requestBody"])]) {
        for (media_type, content) in body["content"].as_object().into_iter().flatten() {
            schema_names(&format!("{route} {kind} {media_type}"), &content["schema"], names);
        }
    }
}

#[test]
fn released_names_of_the_command_line_exist() {
    let mut names = BTreeSet::new();
    command_names("", &Cli::command(), &mut names);
    assert_released_names_exist("commands.txt", &names);
}

#[test]
fn released_names_of_the_http_api_exist() {
    let document: Value = serde_json::from_str(hay_gateway::openapi()).unwrap();
    let mut names = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            operation_names(&format!("{} {path}", method.to_uppercase()), operation, &mut names);
        }
    }
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        schema_names(name, schema, &mut names);
    }
    names.extend(ErrorCode::ALL.iter().map(|code| format!("error {code} is {}", code.http_status())));
    assert_released_names_exist("http.txt", &names);
}
