//! Reads the sections `oidc` and `sso` as the Helm chart's values write them.

use serde_json::Value as Json;

use crate::roles::oidc::inline_rule;
use hay_settings::tree::{Entry, Problem, Value};

/// The chart's default for `oidc.audience`.
pub const DEFAULT_AUDIENCE: &str = "haystore";

/// Rewrites the entries of one of these sections as ordinary settings. As in the chart, an empty value is unset.
pub fn normalize(section: &str, entries: Vec<Entry>) -> Result<Vec<Entry>, Problem> {
    let has_empty_issuer = entries.iter().any(|entry| entry.key == "issuer" && is_empty(&entry.value));
    let mut settings = Vec::new();
    for Entry { key, line, value } in entries.into_iter().filter(|entry| !is_empty(&entry.value)) {
        let name = format!("{section}.{key}");
        let problem = |text: &str| Problem::new(line, format!("`{name}` {text}"));
        let (key, value) = match (name.as_str(), value) {
            ("oidc.audience", _) if has_empty_issuer => continue,
            ("oidc.inCluster", Value::Text(switch)) if switch.eq_ignore_ascii_case("false") => continue,
            ("oidc.inCluster", _) => {
                return Err(problem("works only in the Helm chart; set `ca_file` and `token_file` instead"));
            }
            ("sso.existingSecret", _) => {
                return Err(problem("works only in the Helm chart; set `client_secret_file` instead"));
            }
            ("sso.clientId", value) => ("client_id".to_owned(), value),
            ("sso.linkMaxIdle", value) => ("link_max_idle".to_owned(), value),
            ("oidc.rules" | "sso.rules", value) => (key, rules(value).map_err(|text| problem(&text))?),
            (_, value) => (key, value),
        };
        settings.push(Entry { key, line, value });
    }
    Ok(settings)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Text(text) => text.is_empty(),
        Value::List(items) => items.is_empty(),
        Value::Section(_) | Value::Unsupported => false,
    }
}

/// Converts each rule to JSON, because the values of a flag are text.
fn rules(value: Value) -> Result<Value, String> {
    let Value::List(items) = value else {
        return Err("must be a list; start each rule with `- `".to_owned());
    };
    let mut rules = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        let rule = to_json(item).to_string();
        // The issuer is not known yet, because a flag may override it.
        inline_rule(&rule, &[String::new()])
            .map_err(|cause| format!("has an error in rule {}: {cause}", index + 1))?;
        rules.push(Value::Text(rule));
    }
    Ok(Value::List(rules))
}

fn to_json(value: Value) -> Json {
    match value {
        Value::Null | Value::Unsupported => Json::Null,
        Value::Text(text) => Json::String(text),
        Value::List(items) => items.into_iter().map(to_json).collect(),
        Value::Section(entries) => {
            entries.into_iter().map(|entry| (entry.key, to_json(entry.value))).collect()
        }
    }
}
