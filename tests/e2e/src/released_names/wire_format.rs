//! Compares the internal gRPC package with that of a release by what travels: method paths, and the numbers,
//! labels and types of fields. Messages, fields and enum values may be renamed.

use std::collections::BTreeSet;

const PACKAGE: &str = "haystore.v1.";

/// A method, field or enum value, parsed from a line of `grpc.txt`.
struct Member<'a> {
    line: &'a str,
    /// The service, message or enum.
    owner: &'a str,
    oneof: Option<&'a str>,
    name: &'a str,
    /// The number of a field or value, or the name of a method.
    id: &'a str,
    /// The labels and types.
    shape: Vec<&'a str>,
}

impl<'a> Member<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (scope, declaration) = line.strip_prefix(PACKAGE)?.split_once(": ").unwrap();
        let (owner, oneof) =
            scope.split_once('.').map_or((scope, None), |(owner, oneof)| (owner, Some(oneof)));
        let words: Vec<&str> = declaration.split([' ', '(', ')']).filter(|word| !word.is_empty()).collect();
        let (name, id, shape) = match words.as_slice() {
            ["rpc", name, shape @ ..] => (*name, *name, shape),
            [shape @ .., name, "=", number] => (*name, *number, shape),
            _ => panic!("cannot parse {line}"),
        };
        Some(Self { line, owner, oneof, name, id, shape: shape.to_vec() })
    }

    fn is_method(&self) -> bool {
        self.id == self.name
    }
}

struct Package<'a>(Vec<Member<'a>>);

impl<'a> Package<'a> {
    fn parse(lines: impl Iterator<Item = &'a str>) -> Self {
        Self(lines.filter_map(Member::parse).collect())
    }

    fn members(&self, owner: &str) -> Vec<&Member<'a>> {
        self.0.iter().filter(|member| member.owner == owner).collect()
    }

    fn is_enum(&self, name: &str) -> bool {
        self.members(name).iter().any(|member| member.shape.is_empty())
    }

    fn uses_type(&self, name: &str) -> bool {
        self.0.iter().any(|member| member.shape.contains(&name))
    }
}

fn is_named_type(word: &str) -> bool {
    word.starts_with(char::is_uppercase)
}

/// The numbers of those `released` fields that are in the same oneof as `field`, which is one of `members`.
fn alternatives<'a>(
    field: &Member<'_>,
    members: &[&Member<'a>],
    released: &[&Member<'_>],
) -> BTreeSet<&'a str> {
    let in_oneof = members.iter().filter(|member| field.oneof.is_some() && member.oneof == field.oneof);
    in_oneof.map(|member| member.id).filter(|id| released.iter().any(|old| old.id == *id)).collect()
}

pub(super) fn is_internal(line: &str) -> bool {
    line.starts_with(PACKAGE)
}

/// Returns the internal lines of `released` that `current` no longer matches. Released types are paired with
/// current ones by following the methods and then the fields.
///
/// A name that is still in use must keep its meaning. Otherwise two fields of one type could swap their
/// numbers unnoticed.
pub(super) fn changed<'a>(released: &'a str, current: &BTreeSet<String>) -> BTreeSet<&'a str> {
    let released = Package::parse(released.lines());
    let current = Package::parse(current.iter().map(String::as_str));
    let is_same_word = |old: &str, new: &str| {
        let may_be_renamed = is_named_type(old) && is_named_type(new);
        old == new
            || may_be_renamed && !current.uses_type(old) && released.is_enum(old) == current.is_enum(new)
    };
    let methods = released.0.iter().filter(|member| member.is_method());
    let mut pending: Vec<(&str, &str)> = methods.map(|method| (method.owner, method.owner)).collect();
    let (mut visited, mut changed) = (BTreeSet::new(), BTreeSet::new());
    while let Some((old_owner, new_owner)) = pending.pop() {
        if !visited.insert((old_owner, new_owner)) {
            continue;
        }
        let (old_members, new_members) = (released.members(old_owner), current.members(new_owner));
        for old in &old_members {
            let by_name = new_members.iter().find(|new| new.name == old.name);
            let new = by_name.or_else(|| new_members.iter().find(|new| new.id == old.id)).filter(|new| {
                new.id == old.id
                    && new.shape.len() == old.shape.len()
                    && old.shape.iter().zip(&new.shape).all(|(old, new)| is_same_word(old, new))
                    && alternatives(old, &old_members, &old_members)
                        == alternatives(new, &new_members, &old_members)
            });
            let Some(new) = new else {
                changed.insert(old.line);
                continue;
            };
            let words = old.shape.iter().copied().zip(new.shape.iter().copied());
            pending.extend(words.filter(|(old, _)| is_named_type(old)));
        }
    }
    let unreached = released.0.iter().filter(|old| visited.iter().all(|(owner, _)| *owner != old.owner));
    changed.extend(unreached.map(|old| old.line));
    changed
}

#[test]
fn only_names_may_change() {
    const RELEASED: &str = "\
        haystore.v1.Filer: rpc List(Request) returns (stream Reply)\n\
        haystore.v1.Request: optional uint32 limit = 1\n\
        haystore.v1.Request.ask: bytes one = 2\n\
        haystore.v1.Request.ask: Empty all = 3\n\
        haystore.v1.Reply: repeated Item items = 1\n\
        haystore.v1.Item: uint64 files = 1\n\
        haystore.v1.Item: uint64 size = 2\n\
        haystore.v1.Item: Kind kind = 3\n\
        haystore.v1.Kind: KIND_FILE = 0\n";
    let is_compatible = |old: &str, new: &str| {
        assert!(RELEASED.contains(old), "{old}");
        changed(RELEASED, &RELEASED.replace(old, new).lines().map(str::to_owned).collect()).is_empty()
    };
    for (old, new) in [
        ("Item", "Entry"),
        ("Request", "Query"),
        ("Kind", "Class"),
        ("KIND_FILE", "KIND_REGULAR"),
        ("files", "count"),
        (".ask", ".query"),
        ("all = 3\n", "all = 3\nhaystore.v1.Request.ask: bool added = 4\n"),
    ] {
        assert!(is_compatible(old, new), "{old} may become {new}");
    }
    for (old, new) in [
        ("Filer", "Metadata"),
        ("List", "Scan"),
        ("stream ", ""),
        ("optional ", ""),
        ("optional", "repeated"),
        ("uint64 size", "uint32 size"),
        ("uint64 size = 2", "uint64 total = 4"),
        ("haystore.v1.Item: uint64 size = 2\n", ""),
        ("files = 1\nhaystore.v1.Item: uint64 size = 2", "files = 2\nhaystore.v1.Item: uint64 size = 1"),
        ("KIND_FILE = 0", "KIND_FILE = 1"),
        ("Empty all", "Kind all"),
        ("Empty all", "bytes all"),
        ("Item items", "Request items"),
        (".ask: bytes", ": bytes"),
        (".ask: bytes", ".other: bytes"),
    ] {
        assert!(!is_compatible(old, new), "{old} must not become {new}");
    }
}
