//! The schedule of metadata backups.

use std::time::Duration;

use hay_common::units::parse_duration;
use hay_gateway::BackupSchedule;

/// Flags of `hay gateway` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct BackupFlags {
    /// Store a backup of the metadata in the volumes this often, e.g. 1d; 0 stores none. Use the same value on all
    /// gateways [default: none, or 1h with a retention of 3h on a single server whose disks can hold two replicas]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, env = "HAY_BACKUP_EVERY")]
    pub backup_every: Option<Duration>,
    /// How long to keep each scheduled backup. Deleted files use space until then [default: 7 intervals]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, env = "HAY_BACKUP_KEEP")]
    pub backup_keep: Option<Duration>,
}

impl BackupFlags {
    /// # Errors
    /// Fails if the retention does not fit the interval.
    pub fn schedule(&self) -> anyhow::Result<Option<BackupSchedule>> {
        let Some(every) = self.backup_every.filter(|every| !every.is_zero()) else {
            anyhow::ensure!(self.backup_keep.is_none(), "--backup-keep needs --backup-every");
            return Ok(None);
        };
        Ok(Some(BackupSchedule::new(every, self.backup_keep)?))
    }
}
