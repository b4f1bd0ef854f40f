//! `hay cluster first-token`.

use std::path::Path;

use hay_command::{CommandError, Exit, Output};
use hay_common::disk::RealDisk;
use hay_rpc::credential::ClusterKey;

/// Prints the administrator's token that the filers derive from the cluster key at their first start.
pub fn first_token(file: &Path, out: Output) -> Result<Exit, CommandError> {
    let key = ClusterKey::load(&RealDisk, file)
        .map_err(|error| CommandError::local(format!("{:#}", anyhow::Error::new(error))))?
        .ok_or_else(|| CommandError::local(format!("cluster key file {} not found", file.display())))?;
    let token = key.seeds().current().first_token();
    if out.json() {
        out.value(&serde_json::json!({ "token": token }))?;
    } else {
        out.line(format_args!("{token}"))?;
    }
    Ok(Exit::Ok)
}
