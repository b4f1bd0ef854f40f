//! The settings of a filer.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use hay_common::ids::ClusterId;
use hay_common::limits::SNAPSHOT_EVERY_ENTRIES;
use hay_common::units::{parse_duration, parse_mebibytes};
use hay_filer::{FilerConfig, PathIndexMode};

use crate::flags::{EngineFlag, LayoutFlag, parse_stage_max};
use crate::roles::database::{LostCommitsFlag, PostgresFlags};

/// Variables that release 0.5.0 removed, each with its successor.
const REMOVED_VARIABLES: [(&str, &str); 3] = [
    ("HAY_AUDIT_KEPT", "HAY_AUDIT_RETENTION"),
    ("HAY_CHANGES_KEPT", "HAY_CHANGES_RETENTION"),
    ("HAY_USAGE_KEPT", "HAY_USAGE_RETENTION"),
];

/// Flags of `hay filer` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct FilerFlags {
    /// How long to keep unreferenced contents before garbage collection
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration, env = "HAY_GC_GRACE")]
    pub gc_grace: Duration,
    /// How often to merge identical contents stored by different tenants
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration, env = "HAY_MERGE_EVERY")]
    pub merge_every: Duration,
    /// Deduplicate across tenants during upload instead of merging later. WARNING: upload latency then
    /// reveals whether another tenant has a file. Use only if tenants trust each other
    #[arg(long, env = "HAY_DEDUP_ACROSS_TENANTS")]
    pub dedup_across_tenants: bool,
    /// How long to keep the change feed (`hay watch`). Use the same value on all filers
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration, env = "HAY_CHANGES_RETENTION")]
    pub changes_retention: Duration,
    /// How long to keep the audit log (`hay audit`). Use the same value on all filers
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_duration, env = "HAY_AUDIT_RETENTION")]
    pub audit_retention: Duration,
    /// How long to keep daily usage records (`hay usage report`). Use the same value on all filers
    #[arg(long, value_name = "TIME", default_value = "400d", value_parser = parse_duration, env = "HAY_USAGE_RETENTION")]
    pub usage_retention: Duration,
    /// The length of a day in S3 lifecycle rules, for tests
    #[arg(long, hide = true, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
    pub s3_lifecycle_day: Duration,
    /// Stage contents up to this size in the metadata until they are packed into volumes, so a small write
    /// takes one call and one sync; 0 disables. Applies only if the filers tolerate as many failures as a
    /// volume does, and not on PostgreSQL
    #[arg(long, value_name = "SIZE", default_value = "8KiB", value_parser = parse_stage_max, env = "HAY_STAGE_MAX")]
    pub stage_max: u32,
    /// Storage engine for the metadata; change it with `hay filer convert`
    #[arg(long, value_enum, default_value = "rocksdb", env = "HAY_PATH_INDEX_MODE")]
    pub path_index_mode: EngineFlag,
    /// Whether tenants share metadata files or each have their own
    #[arg(long, value_enum, default_value = "shared", env = "HAY_PATH_INDEX_LAYOUT")]
    pub path_index_layout: LayoutFlag,
    /// Size of the metadata caches, in MiB [default: about 1/8 of the memory or its limit, at most 16GiB]
    #[arg(long, value_name = "MIB", value_parser = parse_mebibytes::<usize>, env = "HAY_CACHE_SIZE_MB")]
    pub cache_size_mb: Option<usize>,
    /// PostgreSQL connection settings.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// What to do if PostgreSQL has lost acknowledged commits, as in a failover to a lagging standby. Use the
    /// same value on all filers
    #[arg(long, value_enum, default_value = "refuse", env = "HAY_ON_LOST_COMMITS")]
    pub on_lost_commits: LostCommitsFlag,
    /// Number of log entries between metadata snapshots. Startup replays the entries after the last snapshot, and
    /// a filer that lags behind the retained log receives it
    #[arg(long, value_name = "N", default_value_t = SNAPSHOT_EVERY_ENTRIES, value_parser = clap::value_parser!(u64).range(100..), env = "HAY_SNAPSHOT_EVERY")]
    pub snapshot_every: u64,
    /// Create a new administrator token if DIR/credentials.toml is missing. Existing tokens stay valid
    #[arg(long)]
    pub new_token: bool,
    /// Start with empty metadata even if the volumes hold data. This abandons all stored files. With --peers,
    /// give it to all filers
    #[arg(long)]
    pub begin_empty: bool,
}

impl FilerFlags {
    /// Refuses a removed variable. If it were ignored, the default retention would apply, and records could expire early.
    pub(crate) fn check_variables(read: impl Fn(&'static str) -> Option<OsString>) -> anyhow::Result<()> {
        for (removed, successor) in REMOVED_VARIABLES {
            let is_set = read(removed).is_some_and(|value| !value.is_empty());
            anyhow::ensure!(
                !is_set,
                "the variable {removed} was removed in release 0.5.0; rename it to {successor}"
            );
        }
        Ok(())
    }

    /// How the metadata is stored in files, or `None` if a database holds it.
    pub(crate) fn embedded_mode(&self) -> anyhow::Result<Option<PathIndexMode>> {
        let engine = self.path_index_mode.embedded();
        engine.map(|engine| engine.with_layout(self.path_index_layout)).transpose()
    }

    /// The default configuration of a filer in `dir`, with these settings.
    pub(crate) fn config(&self, dir: &Path, cluster: ClusterId) -> anyhow::Result<FilerConfig> {
        Ok(FilerConfig {
            path_index_mode: self.embedded_mode()?.unwrap_or_default(),
            cache_size_mb: crate::process::cache_size_mb(self.cache_size_mb),
            snapshot_every_entries: self.snapshot_every,
            changes_retention: self.changes_retention,
            audit_retention: self.audit_retention,
            usage_retention: self.usage_retention,
            s3_lifecycle_day: self.s3_lifecycle_day,
            dedup_across_tenants: self.dedup_across_tenants,
            ..FilerConfig::new(dir, cluster)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_variable_is_refused_unless_it_is_empty() {
        let check = |variable: &str, value: &str| {
            FilerFlags::check_variables(|name| (name == variable).then(|| value.into()))
        };
        for (removed, successor) in REMOVED_VARIABLES {
            let error = check(removed, "7y").unwrap_err().to_string();
            assert!(error.contains(removed) && error.contains(successor), "{error}");
            assert!(check(removed, "").is_ok());
            assert!(check(successor, "7y").is_ok());
        }
    }
}
