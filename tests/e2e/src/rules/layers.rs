//! Imports point down the layers of a crate.
//!
//! The header of `lib.rs` lists the layers, bottom first, in lines such as ``1. `rows`, [`schema`]: text``.
//! Modules that share a line may import each other, but not in a cycle.

use std::collections::{BTreeMap, BTreeSet};

use super::tokens::tokens;
use super::{assert_none, sources};

const LAYERED: &[&str] = &["crates/consensus/src", "crates/namespace/src"];

/// Returns the layer of each module that the header lists.
fn layers(lib: &str) -> BTreeMap<&str, usize> {
    let mut layers = BTreeMap::new();
    for (layer, item) in lib.split("\n//! ").enumerate() {
        let Some((number, text)) = item.split_once(". ") else { continue };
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

/// Checks one crate. `files` has the path below `src` and the code of each file other than `lib.rs`.
fn violations(lib: &str, files: &[(&str, &str)]) -> Vec<String> {
    let (layers, root) = (layers(lib), tokens(lib));
    let modules: BTreeSet<&str> =
        root.windows(2).filter(|pair| pair[0] == "mod").map(|pair| pair[1]).collect();
    let mut found = Vec::new();
    for name in modules.symmetric_difference(&layers.keys().copied().collect()) {
        found.push(format!("lib.rs: `{name}` must be both declared and listed in a layer"));
    }
    // The module, or the other crate, that each name at the root comes from.
    let mut origins: BTreeMap<&str, &str> = modules.iter().map(|name| (*name, *name)).collect();
    for at in (0..root.len()).filter(|at| root[*at] == "use") {
        origins.extend(expand(&mut &root[at + 1..], Vec::new()).iter().map(|(path, name)| (*name, path[0])));
    }
    let mut within_layers = Vec::new();
    for (file, code) in files {
        let module: Vec<&str> = file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        let from = module[0];
        for path in paths(module, code) {
            let import = format!("{file}: crate::{}", path.join("::"));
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
    for dir in LAYERED {
        let product = sources.iter().filter(|source| source.is_below(dir) && !source.tests_only);
        let (lib, files): (Vec<_>, Vec<_>) = product
            .map(|source| (source.path.strip_prefix(dir).unwrap().to_str().unwrap(), source.text.as_str()))
            .partition(|(file, _)| *file == "lib.rs");
        found.extend(violations(lib[0].1, &files).iter().map(|violation| format!("{dir}/{violation}")));
    }
    assert_none(found, "violations of the layers in lib.rs");
}

#[test]
fn rules_recognize_upward_imports_and_cycles() {
    let lib = "//! Layers:\n//! 1. [`low`], `side`: uses no `high`.\n//! 2. `high`: the rest.\n\
               mod high; mod low; mod side; #[cfg(test)] mod tests; pub use high::{Top, inner::Old as New};";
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
        ["lib.rs: `extra` must be both declared and listed in a layer"]
    );
}
