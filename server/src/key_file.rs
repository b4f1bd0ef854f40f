//! Reads S3 access keys in the forms in which other stores and their clients keep them. Errors never quote the
//! text.

use std::io::Read;

use anyhow::{Context, bail, ensure};
use hay_common::text_file;
use hay_gateway::AccessKey;
use serde::Deserialize;

use crate::limits::KEY_FILE_BYTES_MAX;

const FORMS: &str = "write ID:SECRET, or the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…";
const TEMPORARY: &str = "it has a session token, so the key is temporary; import a permanent key";

/// The JSON of MinIO's console and of `aws configure export-credentials`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonKey {
    #[serde(alias = "AccessKeyId")]
    access_key: String,
    #[serde(alias = "SecretAccessKey")]
    secret_key: String,
    #[serde(alias = "SessionToken")]
    session_token: Option<String>,
}

/// Returns the keys in `source`, of which there is at least one.
pub fn read(source: impl Read) -> anyhow::Result<Vec<AccessKey>> {
    let text = text_file::read(source, KEY_FILE_BYTES_MAX)?;
    if !text.trim_start().starts_with('{') {
        return parse_lines(&text);
    }
    let key: JsonKey =
        serde_json::from_str(&text).ok().context("it is not one JSON object with accessKey and secretKey")?;
    ensure!(key.session_token.is_none_or(|token| token.is_empty()), TEMPORARY);
    Ok(vec![AccessKey { id: key.access_key, secret: key.secret_key }])
}

/// Parses `ID:SECRET`. Only the secret can contain a colon.
pub(crate) fn parse_pair(text: &str) -> Option<AccessKey> {
    let (id, secret) = text.split_once(':')?;
    Some(AccessKey { id: id.to_owned(), secret: secret.to_owned() })
}

fn parse_lines(text: &str) -> anyhow::Result<Vec<AccessKey>> {
    let (mut keys, mut id, mut secret) = (Vec::new(), None, None);
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        let incomplete = || format!("the key before line {number} lacks its id or its secret; {FORMS}");
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if line.starts_with('[') {
            ensure!(id.is_none() && secret.is_none(), incomplete());
            continue;
        }
        let Some((name, value)) = line.split_once('=').filter(|setting| !setting.0.contains(':')) else {
            keys.push(parse_pair(line).with_context(|| format!("line {number} is not a key; {FORMS}"))?);
            continue;
        };
        let name = name.trim_start_matches("export ").trim().to_ascii_lowercase();
        let field = match name.trim_start_matches("aws_") {
            "access_key_id" | "minio_root_user" => &mut id,
            "secret_access_key" | "minio_root_password" => &mut secret,
            "session_token" if unquote(value) != Some("") => bail!(TEMPORARY),
            _ => continue,
        };
        // A misread secret would use up its id.
        let ambiguous =
            || format!("line {number} has a comment, an escape or a variable in its value; write ID:SECRET");
        ensure!(field.replace(unquote(value).with_context(ambiguous)?).is_none(), incomplete());
        if let (Some(found_id), Some(found_secret)) = (id, secret) {
            keys.push(AccessKey { id: found_id.to_owned(), secret: found_secret.to_owned() });
            (id, secret) = (None, None);
        }
    }
    ensure!(id.is_none() && secret.is_none(), "the last key lacks its id or its secret; {FORMS}");
    ensure!(!keys.is_empty(), "it contains no key; {FORMS}");
    Ok(keys)
}

/// Returns `None` for a value that shells, Compose and INI parsers would read differently.
fn unquote(value: &str) -> Option<&str> {
    let value = value.trim();
    let within = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let (text, special) = match (within('\''), within('"')) {
        (Some(text), _) => (text, "'"),
        (_, Some(text)) => (text, "\"$\\`"),
        _ => (value, "'\"$\\` \t"),
    };
    (!text.contains(|c| special.contains(c))).then_some(text)
}
