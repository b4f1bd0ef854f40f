//! `hay filer restored`.

use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use serde_json::json;

use super::database::database;
use super::errors::local_error;
use crate::flags::RestoredArgs;

/// Records in the filers' shared database that it was restored from a dump.
pub fn restored(
    args: &RestoredArgs,
    out: Output,
    random: SharedRandom,
    clock: SharedClock,
) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Runtime::new().map_err(local_error)?;
    let (database, cluster) = runtime.block_on(database(&args.database))?;
    let marked = runtime.block_on(hay_filer::mark_restored(&database, cluster, random, clock));
    let backup = marked.map_err(local_error)?;
    if out.json() {
        out.value(&json!({ "backup": backup.to_string() }))?;
        return Ok(Exit::Ok);
    }
    out.line(format_args!(
        "marked the database as restored; start the filers. Contents stored after the dump stay in the \
         volumes until you run `hay filer backup --release {backup}`"
    ))?;
    Ok(Exit::Ok)
}
