//! `hay cluster new-key`.

use std::path::Path;

use hay_command::{CommandError, Exit, Output};
use hay_common::disk::RealDisk;
use hay_common::random::SystemRandom;
use hay_rpc::credential::ClusterKey;

/// Generates a cluster key. Never overwrites a file, which may be the only copy of an existing key.
pub fn new_cluster_key(file: &Path, out: Output) -> Result<Exit, CommandError> {
    let disk = RealDisk::shared();
    let existing_len =
        disk.file_len(file).map_err(|error| CommandError::local(format!("{}: {error}", file.display())))?;
    if existing_len.is_some() {
        return Err(CommandError::local(format!(
            "{} already exists and was not overwritten",
            file.display()
        )));
    }
    let random = SystemRandom::shared()
        .map_err(|error| CommandError::local(format!("cannot read random bytes from the system: {error}")))?;
    let key = ClusterKey::load_or_create(disk.as_ref(), file, random.as_ref())
        .map_err(|error| CommandError::local(format!("{:#}", anyhow::Error::new(error))))?;
    if out.json() {
        let result = serde_json::json!({ "cluster": key.cluster().to_string(), "file": file });
        out.value(&result)?;
    } else {
        out.line(format_args!("wrote the key of cluster {} to {}", key.cluster(), file.display()))?;
    }
    Ok(Exit::Ok)
}
