//! Parses a document, apart from its buckets.

use std::collections::BTreeSet;

use hay_api::Timestamp;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_common::units::{has_unit, parse_seconds, parse_size};
use hay_s3::documents::policy::session::parse_for_key;
use hay_s3::time::parse_iso8601;

use super::fields::{Fields, Parsed, has_prefix, list, problem, text, unless, value, variant};
use super::tree::{Entry, Value, from_yaml};
use super::{ByName, Document, Inputs, Key, Links, Quota, Target, Tenant, bucket};

/// Parses text that [`hay_common::text_file`] has decoded.
pub fn parse(yaml: &str, inputs: &dyn Inputs) -> Parsed<Document> {
    let root = Entry { key: String::new(), line: 1, value: Value::Section(from_yaml(yaml)?) };
    let fields = Fields::of(&root, "name tenants webhook_targets")?;
    let mut id_lines = ByName::new();
    Ok(Document {
        name: fields.optional("name", name)?,
        webhook_targets: fields.by_name("webhook_targets", target)?,
        tenants: fields.by_name("tenants", |entry| tenant(entry, inputs, &mut id_lines))?,
    })
}

fn name(entry: &Entry) -> Parsed<String> {
    let name = text(entry)?;
    if name.is_empty() || name.len() > SEGMENT_BYTES_MAX || name.contains(char::is_control) {
        return Err(problem(
            entry,
            format!("a name has 1 to {SEGMENT_BYTES_MAX} bytes, and no control characters"),
        ));
    }
    Ok(name)
}

fn target(entry: &Entry) -> Parsed<Target> {
    let fields = Fields::of(entry, "url tenants batch allow_http")?;
    Ok(Target {
        url: fields.required("url", text)?,
        tenants: fields.required("tenants", |entry| match &entry.value {
            Value::Text(word) if word == "all" => Ok(None),
            _ => list(entry).map(Some),
        })?,
        batch_events: fields.optional("batch", |entry| value(entry, str::parse))?,
        allow_http: fields.optional("allow_http", |entry| value(entry, str::parse))?.unwrap_or(false),
    })
}

/// `id_lines` has the line of each access key id so far.
fn tenant(entry: &Entry, inputs: &dyn Inputs, id_lines: &mut ByName<usize>) -> Parsed<Tenant> {
    let fields = Fields::of(entry, "quota trash links encryption chunking users groups keys grants buckets")?;
    Ok(Tenant {
        quota: fields.optional("quota", quota)?,
        trash_s: fields.optional("trash", trash)?,
        links: fields.optional("links", links)?,
        policies: fields.policies()?,
        users: fields.by_name("users", |entry| Fields::of(entry, "role")?.optional("role", variant))?,
        groups: fields.by_name("groups", group)?,
        keys: fields.optional_by_name("keys", |entry| key(entry, inputs, id_lines))?,
        grants: fields.optional_by_name("grants", bucket::grant)?,
        buckets: fields.by_name("buckets", |entry| bucket::parse(entry, inputs))?,
    })
}

fn quota(entry: &Entry) -> Parsed<Quota> {
    let bytes = |entry: &Entry| unless(entry, "none", parse_size);
    let objects = |entry: &Entry| unless(entry, "none", str::parse::<u64>);
    if !matches!(entry.value, Value::Section(_)) {
        return Ok(Quota { bytes: Some(bytes(entry)?), ..Quota::default() });
    }
    let fields = Fields::of(entry, "bytes soft_bytes objects soft_objects count")?;
    Ok(Quota {
        bytes: fields.optional("bytes", bytes)?,
        soft_bytes: fields.optional("soft_bytes", bytes)?,
        objects: fields.optional("objects", objects)?,
        soft_objects: fields.optional("soft_objects", objects)?,
        count: fields.optional("count", variant)?,
    })
}

fn trash(entry: &Entry) -> Parsed<u64> {
    // Helm turns an unquoted `off` into `false`.
    if matches!(text(entry)?.as_str(), "off" | "false" | "0") { Ok(0) } else { period(entry) }
}

fn period(entry: &Entry) -> Parsed<u64> {
    if !has_unit(&text(entry)?) {
        return Err(problem(entry, "the period needs a unit, as in 30d or 12h"));
    }
    value(entry, parse_seconds)
}

fn links(entry: &Entry) -> Parsed<Links> {
    let fields = Fields::of(entry, "creators max_lifetime")?;
    Ok(Links {
        creators: fields.optional("creators", variant)?,
        lifetime_s_max: fields.optional("max_lifetime", period)?,
    })
}

fn group(entry: &Entry) -> Parsed<Option<BTreeSet<String>>> {
    let members = Fields::of(entry, "members")?.optional("members", list)?;
    match members.iter().flatten().find(|member| !has_prefix(member, &["user:", "group:"])) {
        Some(member) => {
            Err(problem(entry, format!("write the member {member:?} as user:NAME or group:NAME")))
        }
        None => Ok(members),
    }
}

fn key(entry: &Entry, inputs: &dyn Inputs, id_lines: &mut ByName<usize>) -> Parsed<Key> {
    let fields = Fields::of(entry, "user id access secret_file secret_env expires policy policy_file")?;
    let id = fields.optional("id", text)?.unwrap_or_else(|| entry.key.clone());
    if let Some(line) = id_lines.insert(id.clone(), entry.line) {
        return Err(problem(entry, format!("the key on line {line} has the same id; set another `id`")));
    }
    let secret = match (fields.get("secret_file"), fields.get("secret_env")) {
        (Some(file), None) => value(file, |path| inputs.file(path))?,
        (None, Some(variable)) => value(variable, |name| inputs.variable(name))?,
        _ => return Err(problem(entry, "give either `secret_file` or `secret_env`")),
    };
    let secret = secret.trim_end_matches(['\r', '\n']).to_owned();
    inputs.check_key(&id, &secret).map_err(|cause| problem(entry, cause))?;
    Ok(Key {
        user: fields.required("user", text)?,
        id,
        secret,
        access: fields.optional("access", variant)?,
        expires_at: fields.optional("expires", |entry| value(entry, expiry))?,
        policy: fields.inline_or_file("policy", inputs, key_policy)?,
    })
}

/// A date means the end of that day in UTC. A duration is refused, because it would differ at each run.
fn expiry(text: &str) -> Result<Timestamp, &'static str> {
    let end_of_day = || Some(parse_iso8601(&format!("{text}T23:59:59.999Z"))? + 1);
    let end_ms = parse_iso8601(text).or_else(end_of_day);
    end_ms.map(Timestamp::from_unix_ms).ok_or("expected a form such as 2030-12-31 or 2030-12-31T18:00:00Z")
}

fn key_policy(text: Option<String>) -> Result<Option<String>, String> {
    if let Some(text) = &text {
        parse_for_key(text).map_err(|failure| failure.message)?;
    }
    Ok(text)
}
