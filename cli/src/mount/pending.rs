//! `hay mount pending`: lists and retries deferred commits.

use std::path::Path;
use std::time::Duration;

use hay_common::text::escape_controls;
use hay_mount::data::DataConfig;
use hay_mount::pending::{self, Finisher};

use super::{CommandError, Context, Exit, Output};

/// Returns the number of writes. Needs no server.
pub fn list(out: Output, spill: &Path) -> Result<usize, CommandError> {
    let writes = pending::list(spill)?;
    if out.json() {
        out.value(&serde_json::json!({ "pending": writes }))?;
        return Ok(writes.len());
    }
    for write in &writes {
        let state =
            write.refused.as_ref().map_or_else(|| "waiting".to_owned(), |cause| format!("refused: {cause}"));
        let content = if write.whole { "the whole file" } else { "only the changes" };
        out.line(format_args!(
            "{}: {state}\n  {content}: {}",
            escape_controls(&write.path),
            write.data.display()
        ))?;
    }
    if writes.is_empty() {
        out.note(format!("no writes are pending in {}", spill.display()));
    }
    Ok(writes.len())
}

pub async fn retry(context: Context, config: DataConfig, timeout: Duration) -> Result<Exit, CommandError> {
    let Context { client, out, clock } = context;
    let spill = super::spill_directory(&config.cache_directory)?;
    let principal = client.whoami().await?.principal.to_string();
    let data = super::open_cache(&client, config).await?;
    Finisher::new(client, clock, timeout, data, spill.clone(), principal).retry().await;
    Ok(if list(out, &spill)? == 0 { Exit::Ok } else { Exit::Partial })
}
