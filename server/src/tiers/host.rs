//! Names the failure domain of each directory. The masters call it the host, and keep replicas and shards apart
//! by it.

use std::path::Path;

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};

use crate::limits::HOST_BYTES_MAX;

/// What fails as a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FailureDomain {
    Host,
    Disk,
}

impl FailureDomain {
    /// The host that the tier directory `root` on `machine` reports.
    pub(super) fn host(self, machine: &str, root: &Path) -> String {
        let name = match self {
            Self::Host => machine.to_owned(),
            Self::Disk if machine.is_empty() => root.display().to_string(),
            Self::Disk => format!("{machine}:{}", root.display()),
        };
        if name.len() <= HOST_BYTES_MAX { name } else { hex::encode(Sha256::digest(name)) }
    }
}

pub(crate) fn parse_host(text: &str) -> anyhow::Result<String> {
    ensure!(
        (1..=HOST_BYTES_MAX).contains(&text.len())
            && !text.contains(|c: char| c.is_control() || c.is_whitespace()),
        "write a name of 1 to {HOST_BYTES_MAX} bytes, without spaces or control characters"
    );
    Ok(text.to_owned())
}

pub(crate) fn machine_name() -> anyhow::Result<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").map_err(anyhow::Error::from);
    name.and_then(|name| parse_host(name.trim())).context("cannot use this machine's name; set --host")
}
