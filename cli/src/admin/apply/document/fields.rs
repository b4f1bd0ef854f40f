//! Typed access to the YAML tree. Every error has the line and the name of its field.

use std::collections::BTreeSet;
use std::fmt::Display;

use hay_common::ids::TenantId;
use hay_common::limits::SEGMENT_BYTES_MAX;

use super::tree::{Entry, Problem, Value};
use super::{ByName, Inputs, Policies};

pub type Parsed<T> = Result<T, Problem>;

pub fn problem(entry: &Entry, cause: impl Display) -> Problem {
    Problem::new(entry.line, format!("`{}`: {cause}", entry.key))
}

/// A section whose field names are known.
pub struct Fields<'a> {
    section: &'a Entry,
    entries: &'a [Entry],
}

impl<'a> Fields<'a> {
    /// `known` is separated by spaces.
    pub fn of(section: &'a Entry, known: &str) -> Parsed<Self> {
        let entries = entries(section)?;
        match entries.iter().find(|entry| !known.split(' ').any(|name| name == entry.key)) {
            Some(entry) => Err(problem(entry, format!("unknown field; use {}", known.replace(' ', ", ")))),
            None => Ok(Self { section, entries }),
        }
    }

    pub fn get(&self, name: &str) -> Option<&'a Entry> {
        self.entries.iter().find(|entry| entry.key == name)
    }

    pub fn optional<T>(&self, name: &str, read: impl FnOnce(&Entry) -> Parsed<T>) -> Parsed<Option<T>> {
        self.get(name).map(read).transpose()
    }

    pub fn required<T>(&self, name: &str, read: impl FnOnce(&Entry) -> Parsed<T>) -> Parsed<T> {
        self.optional(name, read)?.ok_or_else(|| problem(self.section, format!("add the field `{name}`")))
    }

    /// Reads a section whose keys are names that the user chose.
    pub fn by_name<T>(&self, name: &str, mut read: impl FnMut(&Entry) -> Parsed<T>) -> Parsed<ByName<T>> {
        let mut all = ByName::new();
        for entry in self.get(name).map(entries).transpose()?.unwrap_or_default() {
            check_name(entry)?;
            all.insert(entry.key.clone(), read(entry)?);
        }
        Ok(all)
    }

    /// Like [`Self::by_name`], but distinguishes an omitted section from an empty one.
    pub fn optional_by_name<T>(
        &self,
        name: &str,
        read: impl FnMut(&Entry) -> Parsed<T>,
    ) -> Parsed<Option<ByName<T>>> {
        self.optional(name, |_| self.by_name(name, read))
    }

    /// Reads the text of the field `name`, or of the file that `name_file` names. `read` gets `None` for the word
    /// `none`.
    pub fn inline_or_file<T>(
        &self,
        name: &str,
        inputs: &dyn Inputs,
        read: impl FnOnce(Option<String>) -> Result<T, String>,
    ) -> Parsed<Option<T>> {
        let (source, document) = match (self.get(name), self.get(&format!("{name}_file"))) {
            (None, None) => return Ok(None),
            (Some(inline), None) => (inline, Some(text(inline)?).filter(|text| text != "none")),
            (None, Some(file)) => (file, Some(value(file, |path| inputs.file(path))?)),
            (Some(_), Some(file)) => return Err(problem(file, format!("`{name}` is set too; remove one"))),
        };
        read(document).map(Some).map_err(|cause| problem(source, cause))
    }

    pub fn policies(&self) -> Parsed<Policies> {
        Ok(Policies {
            encryption: self.optional("encryption", |entry| unless(entry, "inherit", str::parse))?,
            chunking: self.optional("chunking", |entry| unless(entry, "inherit", str::parse))?,
        })
    }
}

fn entries(section: &Entry) -> Parsed<&[Entry]> {
    match &section.value {
        Value::Section(entries) => Ok(entries),
        Value::Null => Ok(&[]),
        _ => Err(problem(section, "expected a section of the form `name: value`")),
    }
}

fn check_name(entry: &Entry) -> Parsed<()> {
    let name = entry.key.as_str();
    if name.contains('/') || name.contains(char::is_control) || name.trim() != name {
        return Err(problem(entry, "a name cannot have slashes, control characters or surrounding spaces"));
    }
    if matches!(name, "" | "." | "..") || name.len() > SEGMENT_BYTES_MAX || name.parse::<TenantId>().is_ok() {
        let rule = format!("a name has 1 to {SEGMENT_BYTES_MAX} bytes, and is not `.`, `..` or an id");
        return Err(problem(entry, rule));
    }
    Ok(())
}

pub fn text(entry: &Entry) -> Parsed<String> {
    match &entry.value {
        Value::Text(text) => Ok(text.clone()),
        Value::Null => Err(problem(entry, "the value is missing; add one, or remove the field")),
        _ => Err(problem(entry, "expected text, not a list or a section")),
    }
}

pub fn list(entry: &Entry) -> Parsed<BTreeSet<String>> {
    let not_a_list = || problem(entry, "expected a list of the form [\"a\", \"b\"]");
    let Value::List(items) = &entry.value else { return Err(not_a_list()) };
    let item_text = |item: &Value| match item {
        Value::Text(text) => Ok(text.clone()),
        _ => Err(not_a_list()),
    };
    items.iter().map(item_text).collect()
}

pub fn value<T, E: Display>(entry: &Entry, parse: impl FnOnce(&str) -> Result<T, E>) -> Parsed<T> {
    parse(&text(entry)?).map_err(|error| problem(entry, error))
}

/// Like [`value`], but returns `None` for `word`.
pub fn unless<T, E: Display>(
    entry: &Entry,
    word: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Parsed<Option<T>> {
    value(entry, |text| (text != word).then(|| parse(text)).transpose())
}

/// Reads a variant of an enum of the HTTP API.
pub fn variant<T: serde::de::DeserializeOwned>(entry: &Entry) -> Parsed<T> {
    value(entry, |text| serde_json::from_value(text.into()))
}

/// Whether `text` is one of the prefixes followed by a name.
pub fn has_prefix(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| text.strip_prefix(prefix).is_some_and(|name| !name.is_empty()))
}
