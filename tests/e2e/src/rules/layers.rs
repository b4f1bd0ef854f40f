//! Imports point down the layers of a crate or folder.
//!
//! The header of `lib.rs` or `mod.rs` lists the layers, bottom first, in lines such as ``1. `rows`: text``.
//! Modules that share a line may import each other, but not in a cycle. The rule reads paths, so it does not
//! see the call of a method that a higher layer has added to a type.

use std::collections::{BTreeMap, BTreeSet};

use super::tokens::tokens;
use super::{assert_none, sources};

const LAYERED: &[&str] = &[
    "cli/src",
    "clients/migrate/src",
    "clients/mount/src",
    "clients/transfer/src",
    "crates/consensus/src",
    "filer/namespace/src",
    "filer/src",
    "filer/src/postgres",
    "filer/src/server",
    "gateway/src",
    "master/src",
    "master/src/plan",
    "volume-server/src",
];
/// Folders whose modules form a single layer, and so must have no cycle.
const ONE_LAYER: &[&str] = &[
    "cli/src/files",
    "cli/src/support",
    "clients/transfer/src/file",
    "clients/transfer/src/file/download",
    "clients/transfer/src/file/upload",
    "clients/transfer/src/local",
    "clients/transfer/src/mirror",
    "clients/transfer/src/plan",
    "clients/transfer/src/store",
    "clients/transfer/src/tree",
    "filer/src/postgres/access",
    "filer/src/postgres/commands",
    "filer/src/server/requests",
    "filer/src/server/state",
    "gateway/src/identity",
    "gateway/src/jobs",
    "gateway/src/message",
    "gateway/src/operations",
    "gateway/src/transfer",
    "master/src/operations",
    "master/src/plan/facts",
    "master/src/plan/moves",
    "master/src/plan/placement",
    "master/src/plan/recovery",
    "master/src/plan/redistribution",
    "master/src/plan/repair",
    "master/src/plan/status",
    "master/src/plan/writes",
];

/// Returns the layer of each module that the header lists.
fn layers(lib: &str) -> BTreeMap<&str, usize> {
    let mut layers = BTreeMap::new();
    for (layer, (at, marker)) in lib.match_indices("\n//! ").enumerate() {
        let Some((number, text)) = lib[at + marker.len()..].split_once(". ") else { continue };
        if number.parse::<u8>().is_ok() && text.trim_start_matches('[').starts_with('`') {
            let names = text.split(':').next().unwrap().split('`').skip(1).step_by(2);
            layers.extend(names.map(|name| (name, layer)));
        }
    }
    layers
}

/// A path and the name that it binds, if it is imported.
type Import<'a> = (Vec<&'a str>, &'a str);

/// Consumes one path from `rest`, expands its `{…}` groups and resolves it relative to `path`.
fn expand<'a>(rest: &mut &[&'a str], mut path: Vec<&'a str>) -> Vec<Import<'a>> {
    while let [token, after @ ..] = *rest {
        *rest = after;
        match *token {
            "{" => {
                let mut imports = Vec::new();
                while rest[0] != "}" {
                    imports.extend(expand(rest, path.clone()));
                    *rest = rest.strip_prefix(&[","]).unwrap_or(rest);
                }
                *rest = &rest[1..];
                return imports;
            }
            "crate" => path.clear(),
            "super" => _ = path.pop(),
            "self" => {}
            name => path.push(name),
        }
        let ["::", after @ ..] = *rest else { break };
        *rest = after;
    }
    let mut name = path.last().copied().unwrap_or_default();
    if let ["as", alias, after @ ..] = *rest {
        (name, *rest) = (alias, after);
    }
    vec![(path, name)]
}

/// Returns the `crate::` and `super::` paths in the code of `module`, relative to the crate's root.
fn paths<'a>(mut module: Vec<&'a str>, code: &'a str) -> Vec<Vec<&'a str>> {
    let tokens = tokens(code);
    let (mut rest, mut found) = (&tokens[..], Vec::new());
    // For each open brace, the length of `module` outside it.
    let mut outer = Vec::new();
    while let [token, after @ ..] = rest {
        match rest {
            // A visibility is no import.
            ["pub", "(", "in", after @ ..] => {
                rest = after;
                expand(&mut rest, Vec::new());
                continue;
            }
            ["crate" | "super", "::", ..] => {
                found.extend(expand(&mut rest, module.clone()).into_iter().map(|(path, _)| path));
                continue;
            }
            ["mod", name, "{", after @ ..] => {
                outer.push(module.len());
                module.push(name);
                rest = after;
                continue;
            }
            _ if *token == "{" => outer.push(module.len()),
            _ if *token == "}" => module.truncate(outer.pop().unwrap()),
            _ => {}
        }
        rest = after;
    }
    found
}

/// The names that the code of `module` imports, with their paths from the crate's root.
fn imports<'a>(module: &[&'a str], code: &'a str) -> BTreeMap<&'a str, Vec<&'a str>> {
    let tokens = tokens(code);
    let starts = (0..tokens.len()).filter(|at| tokens[*at] == "use");
    starts
        .flat_map(|at| expand(&mut &tokens[at + 1..], module.to_vec()))
        .map(|(path, name)| (name, path))
        .collect()
}

/// A crate, or a folder in one.
struct Scope<'a> {
    /// The path from the crate's root.
    module: Vec<&'a str>,
    /// The code of its `lib.rs` or `mod.rs`.
    root: &'a str,
    /// The code of the crate's `lib.rs`, whose exports can lead back into a folder.
    lib: &'a str,
    is_one_layer: bool,
}

/// `files` has the relative path and the code of each file other than the root.
fn violations(scope: &Scope<'_>, files: &[(&str, &str)]) -> Vec<String> {
    let root = tokens(scope.root);
    let modules: BTreeSet<&str> =
        root.windows(2).filter(|pair| pair[0] == "mod").map(|pair| pair[1]).collect();
    let layers =
        if scope.is_one_layer { modules.iter().map(|name| (*name, 0)).collect() } else { layers(scope.root) };
    let mut found = Vec::new();
    for name in modules.symmetric_difference(&layers.keys().copied().collect()) {
        found.push(format!("`{name}` must be both declared and listed in a layer"));
    }
    // The module that each name at the root comes from. It is in no layer if the name comes from outside.
    let mut origins: BTreeMap<&str, &str> = modules.iter().map(|name| (*name, *name)).collect();
    for (name, path) in imports(&scope.module, scope.root) {
        let origin = path.strip_prefix(&scope.module[..]).and_then(<[_]>::first);
        origins.entry(name).or_insert(origin.copied().unwrap_or_default());
    }
    let exports = imports(&[], scope.lib);
    let mut within_layers = Vec::new();
    for (file, code) in files {
        let module: Vec<&str> = file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let from = module[0];
        for path in paths([&scope.module[..], &module].concat(), code) {
            let import = format!("{file}: crate::{}", path.join("::"));
            let exported =
                path.first().and_then(|name| exports.get(name)).filter(|_| !scope.module.is_empty());
            let Some(path) = exported.unwrap_or(&path).strip_prefix(&scope.module[..]) else { continue };
            let Some(&to) = path.first().and_then(|name| origins.get(name)) else {
                found.push(format!("{import} is in no layer"));
                continue;
            };
            match (layers.get(from), layers.get(to)) {
                (Some(own), Some(other)) if other > own => {
                    found.push(format!("{import} points up to `{to}`"))
                }
                (own, other) if own == other && from != to => within_layers.push((from, to, import)),
                _ => {}
            }
        }
    }
    for (from, to, import) in &within_layers {
        let (mut reached, mut pending) = (BTreeSet::new(), vec![to]);
        while let Some(module) = pending.pop() {
            let imported = within_layers.iter().filter(|(from, ..)| from == module).map(|(_, to, _)| to);
            pending.extend(imported.filter(|to| reached.insert(*to)));
        }
        if reached.contains(from) {
            found.push(format!("{import} is part of a cycle"));
        }
    }
    found
}

#[test]
fn rules_imports_point_down_the_layers() {
    let (sources, mut found) = (sources(), Vec::new());
    for dir in LAYERED.iter().chain(ONE_LAYER) {
        let (crate_dir, folder) = dir.split_once("/src").unwrap();
        let lib_path = format!("{crate_dir}/src/lib.rs");
        let lib = &sources.iter().find(|source| source.is_below(&lib_path)).unwrap().text;
        let product = sources.iter().filter(|source| source.is_below(dir) && !source.tests_only);
        let (root, files): (Vec<_>, Vec<_>) = product
            .map(|source| (source.path.strip_prefix(dir).unwrap().to_str().unwrap(), source.text.as_str()))
            .partition(|(file, _)| ["lib.rs", "mod.rs"].contains(file));
        let module = folder.split('/').skip(1).collect();
        let scope = Scope { module, root: root[0].1, lib, is_one_layer: ONE_LAYER.contains(dir) };
        found.extend(violations(&scope, &files).iter().map(|violation| format!("{dir}: {violation}")));
    }
    assert_none(found, "violations of the layers");
}

#[test]
fn rules_follow_imports_within_a_folder() {
    let root = "//! Layers:\n//! 1. `low`: first.\n//! 2. `high`: second.\nmod high; mod low; pub use self::high::Top;";
    let scope = Scope { module: vec!["plan"], root, lib: "pub use plan::Top;", is_one_layer: false };
    for code in ["use super::high;", "use super::Top;", "use crate::plan::high::Top;", "use crate::Top;"] {
        let found = violations(&scope, &[("low.rs", code)]);
        assert!(matches!(&found[..], [only] if only.ends_with("points up to `high`")), "{code}: {found:?}");
    }
    assert_eq!(violations(&scope, &[("low.rs", "use crate::high; pub(in crate::plan) fn f() {}")]), [""; 0]);
    let scope = Scope { is_one_layer: true, ..scope };
    let files = [("low.rs", "use super::high;"), ("high.rs", "use super::low;")];
    assert_eq!(violations(&scope, &files[..1]), [""; 0]);
    assert_eq!(violations(&scope, &files).len(), 2);
}

#[test]
fn rules_recognize_upward_imports_and_cycles() {
    let lib = "//! Layers:\n//! 1. [`low`], `side`: uses no `high`.\n//! 2. `high`: the rest.\n\
               mod high; mod low; mod side; #[cfg(test)] mod tests; pub use high::{Top, inner::Old as New};";
    let violations = |lib: &str, files: &[(&str, &str)]| {
        violations(&Scope { module: Vec::new(), root: lib, lib, is_one_layer: false }, files)
    };
    let check = |file, code| violations(lib, &[(file, code), ("high.rs", "use crate::{low, side};")]);
    for (file, code, path) in [
        ("low.rs", "use crate::high::Top;", "high::Top"),
        ("low.rs", "use crate::{side::{A, B}, high::{self}};", "high"),
        ("low.rs", "fn f() -> crate::Top {}", "Top"),
        ("low.rs", "use crate::New;", "New"),
        ("low/mod.rs", "use super::high;", "high"),
        ("low/part.rs", "mod inline { fn f() {} } use super::super::high::*;", "high::*"),
    ] {
        assert_eq!(check(file, code), [format!("{file}: crate::{path} points up to `high`")]);
    }
    for (file, code) in [
        ("low.rs", "use crate::side::A; // crate::high"),
        ("low.rs", "#[cfg(test)] use crate::high;"),
        ("low.rs", "mod inline { use super::high; }"),
        ("low/part.rs", "use super::high;"),
    ] {
        assert_eq!(check(file, code), [""; 0], "{code}");
    }
    assert_eq!(check("low.rs", "use crate::*;"), ["low.rs: crate::* is in no layer"]);
    assert_eq!(
        violations(lib, &[("low.rs", "use crate::side;"), ("side.rs", "use crate::low;")]),
        ["low.rs: crate::side is part of a cycle", "side.rs: crate::low is part of a cycle"]
    );
    assert_eq!(
        violations(&format!("{lib} mod extra;"), &[]),
        ["`extra` must be both declared and listed in a layer"]
    );
}
