//! `hay filer restored`.

use hay_command::{Exit, Output, Stop};
use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use serde_json::json;

use super::{database, failed};
use crate::flags::RestoredArgs;

/// Records in the filers' PostgreSQL database that it was restored from a dump.
pub fn restored(
    args: &RestoredArgs,
    out: Output,
    random: SharedRandom,
    clock: SharedClock,
) -> Result<Exit, Stop> {
    let (database, cluster) = database(&args.database)?;
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let noted = runtime.block_on(hay_filer::note_restored(&database, cluster, (random, clock)));
    let backup = noted.map_err(failed)?;
    if out.json() {
        out.value(&json!({ "backup": backup.to_string() }))?;
        return Ok(Exit::Ok);
    }
    out.line(format_args!(
        "the database is known to be restored: start the filers. What was stored after the dump stays in the volumes. When nobody needs that \
         any more: hay filer backup --release {backup}"
    ))?;
    Ok(Exit::Ok)
}
