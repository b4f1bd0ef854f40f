//! `hay usage`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use serde_json::json;

use super::display::text;

/// Prints the usage and quota of the caller's tenant.
pub async fn usage(context: Context) -> Result<Exit, CommandError> {
    let tenant = context.client.usage().await?;
    match context.out.json() {
        true => context.out.value(&json!(tenant))?,
        false => print_usage("tenant", &tenant.usage, context.out)?,
    }
    Ok(Exit::Ok)
}

/// Prints usage and quota as text. `label` is "tenant" or "namespace".
pub fn print_usage(label: &str, usage: &api::TreeUsage, out: Output) -> std::io::Result<()> {
    let limits = |format: fn(u64) -> String, hard: Option<u64>, soft: Option<u64>| {
        let hard = hard.map(|limit| format!(" of {}", format(limit))).unwrap_or_default();
        let soft = soft.map(|limit| format!(" with a soft limit of {}", format(limit))).unwrap_or_default();
        format!("{hard}{soft}")
    };
    let quota = usage.quota;
    out.line(format_args!("{label:<14}{}", text(&usage.name)))?;
    let byte_limits = limits(format_bytes, quota.hard_bytes, quota.soft_bytes);
    out.line(format_args!("logical size  {}{byte_limits}", format_bytes(usage.logical_bytes)))?;
    if usage.uploading_bytes > 0 {
        out.line(format_args!("uploading     {}", format_bytes(usage.uploading_bytes)))?;
    }
    let object_limits = limits(text, quota.hard_objects, quota.soft_objects);
    out.line(format_args!("objects       {}{object_limits}", usage.files.saturating_add(usage.directories)))?;
    out.line(format_args!("files         {}", usage.files))?;
    out.line(format_args!("directories   {}", usage.directories))?;
    for warning in &usage.warnings {
        out.note(format_args!("hay: warning: {}", escape_controls(warning)));
    }
    Ok(())
}
