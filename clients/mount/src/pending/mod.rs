//! Deferred commits: drafts that stay on local disk until the server has them.

mod finisher;
mod journal;

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

pub use self::finisher::Finisher;
pub(crate) use self::journal::{Journal, Record};

/// A deferred commit, as the user sees it.
#[derive(Debug, Serialize)]
pub struct Pending {
    /// The stored file.
    pub path: String,
    pub principal: String,
    /// Why no mount tries it again. `None` while it waits for the server.
    pub refused: Option<String>,
    pub changed_bytes: u64,
    /// The local file with the changed bytes at their offsets.
    pub data: PathBuf,
    /// Whether that is the complete new file.
    pub whole: bool,
}

/// Lists the deferred commits of all mounts that use a spill directory, oldest first. Blocks.
pub fn list(directory: &Path) -> io::Result<Vec<Pending>> {
    let describe = |data: PathBuf| match Record::read(&data) {
        Ok(Record { plan, principal, refused, draft, .. }) => Pending {
            path: plan.path,
            principal,
            refused,
            changed_bytes: draft.changed_bytes(),
            data,
            whole: draft.is_whole(),
        },
        Err(error) => Pending {
            path: String::new(),
            principal: String::new(),
            refused: Some(format!("its record is unreadable: {error}")),
            changed_bytes: 0,
            data,
            whole: false,
        },
    };
    Ok(journal::data_files(directory)?
        .into_iter()
        .map(describe)
        .filter(|pending| pending.data.exists())
        .collect())
}
