//! Shows the difference between two JSON values, with one line for each field that differs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// Returns lines such as `Rules[logs].Expiration.Days: 365 -> 36`. Null stands for a value that is not set.
pub fn lines(old: &Value, new: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    compare("", old, new, &mut lines);
    lines
}

fn compare(path: &str, old: &Value, new: &Value, lines: &mut Vec<String>) {
    if old == new {
        return;
    }
    let (old_parts, new_parts) = match (parts(old), parts(new)) {
        (Some(before), Some(after)) if !before.is_empty() || !after.is_empty() => (before, after),
        _ => return lines.push(line(path, old, new)),
    };
    let old_values: BTreeMap<String, &Value> = old_parts.iter().cloned().collect();
    let new_values: BTreeMap<String, &Value> = new_parts.iter().cloned().collect();
    for (label, value) in &old_parts {
        let new_value = new_values.get(label).copied().unwrap_or(&Value::Null);
        compare(&format!("{path}{label}"), value, new_value, lines);
    }
    for (label, value) in new_parts.iter().filter(|part| !old_values.contains_key(&part.0)) {
        compare(&format!("{path}{label}"), &Value::Null, value, lines);
    }
    // The first CORS rule that matches applies, so the order is part of the value.
    let old_order: Vec<&str> = old_parts.iter().map(|part| part.0.as_str()).collect();
    let new_order: Vec<&str> = new_parts.iter().map(|part| part.0.as_str()).collect();
    let remaining: Vec<&str> =
        old_order.iter().copied().filter(|label| new_values.contains_key(*label)).collect();
    if old.is_array() && !new_order.starts_with(&remaining) {
        lines.push(line(&format!("{path} (order)"), &json!(old_order.concat()), &json!(new_order.concat())));
    }
}

/// Returns the fields or rules of a value, each with its path segment. `None` if it is shown in one piece.
fn parts(value: &Value) -> Option<Vec<(String, &Value)>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Object(fields) => {
            Some(fields.iter().map(|(name, value)| (format!(".{name}"), value)).collect())
        }
        Value::Array(rules) if !rules.is_empty() && rules.iter().all(Value::is_object) => {
            Some(labels(rules).into_iter().zip(rules).collect())
        }
        _ => None,
    }
}

/// Rules are matched by id where possible, so that an insertion does not seem to change the rules after it.
fn labels(rules: &[Value]) -> Vec<String> {
    let mut labels = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let id = ["ID", "Id", "Sid"].into_iter().find_map(|name| rule.get(name).and_then(Value::as_str));
        labels.push(id.map_or_else(|| format!("[{index}]"), |id| format!("[{id}]")));
    }
    let are_distinct = labels.iter().collect::<BTreeSet<_>>().len() == labels.len();
    if are_distinct { labels } else { (0..rules.len()).map(|index| format!("[{index}]")).collect() }
}

fn line(path: &str, old: &Value, new: &Value) -> String {
    let show = |value: &Value| match value {
        Value::Null => "(unset)".to_owned(),
        Value::String(word) if path.is_empty() => word.clone(),
        _ => value.to_string(),
    };
    let separator = if path.is_empty() { "" } else { ": " };
    format!("{}{separator}{} -> {}", path.trim_start_matches('.'), show(old), show(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_matched_by_id_unless_ids_repeat() {
        let old = json!({"Rules": [{"ID": "a", "Days": 365}, {"ID": "b"}]});
        let new = json!({"Rules": [{"ID": "b", "Filter": {}}, {"ID": "a", "Days": 36}]});
        let order = r#"Rules (order): "[a][b]" -> "[b][a]""#;
        assert_eq!(lines(&old, &new), ["Rules[a].Days: 365 -> 36", "Rules[b].Filter: (unset) -> {}", order]);
        let repeated = |days: u32| json!([{"ID": "a", "Days": days}, {"ID": "a", "Days": 2}]);
        assert_eq!(lines(&repeated(1), &repeated(2)), ["[0].Days: 1 -> 2"]);
    }
}
