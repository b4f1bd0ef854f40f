//! `hay cluster take-over-bucket`.

use std::path::Path;

use hay_command::{CommandError, Exit, Output};
use hay_common::disk::RealDisk;

/// Records in the data directory `dir` that its server is to take over the cold tier's bucket.
pub fn take_over_bucket(dir: &Path, out: Output) -> Result<Exit, CommandError> {
    let cold = dir.join("cold");
    if !cold.is_dir() {
        let text = format!("{} has no cold tier; pass the server's own --dir", dir.display());
        return Err(CommandError::usage(text));
    }
    hay_volume_server::take_over_claim(&RealDisk, &cold)
        .map_err(|error| CommandError::local(format!("{:#}", anyhow::Error::new(error))))?;
    if out.json() {
        out.value(&serde_json::json!({ "dir": dir.display().to_string() }))?;
    } else {
        out.line(format_args!(
            "the server of {} takes over the bucket once it has run for half a minute, unless the other store still \
             runs; see `hay tier status`",
            dir.display()
        ))?;
    }
    Ok(Exit::Ok)
}
