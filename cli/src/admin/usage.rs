//! `hay usage`.

use hay_command::{Context, Exit, Stop};
use hay_common::text::shown;
use serde_json::Value;

use super::fields::{list, size, text};

/// Prints the usage and quota of the caller's tenant.
pub async fn usage(context: Context) -> Result<Exit, Stop> {
    let usage = context.client.usage().await?;
    if context.out.json() {
        context.out.value(&usage)?;
        return Ok(Exit::Ok);
    }
    show("tenant", &usage, &context)?;
    Ok(Exit::Ok)
}

/// Prints usage and quota as text. `what` is the label: "tenant" or "namespace".
pub fn show(what: &str, usage: &Value, context: &Context) -> Result<(), Stop> {
    let quota = usage.get("quota").unwrap_or(&Value::Null);
    let of = |shown: fn(&Value, &str) -> String, hard: &str, soft: &str| {
        let limit = |name, word: &str| match quota.get(name) {
            None | Some(Value::Null) => String::new(),
            Some(_) => format!(" {word} {}", shown(quota, name)),
        };
        format!("{}{}", limit(hard, "of"), limit(soft, "with a soft limit of"))
    };
    context.out.line(format_args!("{what:<14}{}", text(usage, "name")))?;
    let limits = of(size, "hard_bytes", "soft_bytes");
    context.out.line(format_args!("logical size  {}{limits}", size(usage, "logical_bytes")))?;
    if usage.get("uploading_bytes").and_then(Value::as_u64).is_some_and(|bytes| bytes > 0) {
        context.out.line(format_args!("uploading     {}", size(usage, "uploading_bytes")))?;
    }
    let limits = of(text, "hard_objects", "soft_objects");
    let count = |name| usage.get(name).and_then(Value::as_u64).unwrap_or_default();
    let objects = count("files").saturating_add(count("directories"));
    context.out.line(format_args!("objects       {objects}{limits}"))?;
    context.out.line(format_args!("files         {}", text(usage, "files")))?;
    context.out.line(format_args!("directories   {}", text(usage, "directories")))?;
    for warning in list(usage, &["warnings"]).iter().filter_map(Value::as_str) {
        context.out.note(format_args!("hay: warning: {}", shown(warning)))
    }
    Ok(())
}
