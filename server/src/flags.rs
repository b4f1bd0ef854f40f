//! Flag values that `hay server`, the separate roles and the offline commands share.

use std::str::FromStr;

use clap::Arg;
use hay_common::address::parse_listen_address;
use hay_common::limits::{REPLICAS_MAX, STAGE_BYTES_MAX};
use hay_common::model::Durability;
use hay_common::units::parse_size;
use hay_filer::PathIndexMode;
use hay_volume_server::store::IndexMode;

/// The variable and syntax of the settings whose type, default or meaning depends on the command, so that they
/// cannot be fields of a shared group. A field takes one as in `#[arg(long, listen_setting())]`.
pub(crate) trait VaryingSetting: Into<Arg> {
    fn listen_setting(self) -> Arg {
        self.into().env("HAY_LISTEN").value_name("ADDR").value_parser(parse_listen_address)
    }

    fn advertise_setting(self) -> Arg {
        self.into().env("HAY_ADVERTISE")
    }

    fn peers_setting(self) -> Arg {
        self.into().env("HAY_PEERS").value_delimiter(',')
    }

    fn masters_setting(self) -> Arg {
        let flag = self.into().env("HAY_MASTERS").required(true);
        flag.value_name("HOST:PORT,…").value_delimiter(',').value_parser(list_address)
    }

    fn cluster_key_setting(self) -> Arg {
        self.into().env("HAY_CLUSTER_KEY").value_name("FILE")
    }

    fn free_space_reserve_setting(self) -> Arg {
        self.into().env("HAY_FREE_SPACE_RESERVE").value_name("SIZE").value_parser(parse_size)
    }

    fn erasure_setting(self) -> Arg {
        self.into().env("HAY_ERASURE").value_name("off|auto|K+M")
    }
}

impl VaryingSetting for Arg {}

/// Parses a replica count, for `--replicas` and `hay volume set-replicas`. The masters accept the same range.
pub fn replica_count() -> clap::builder::RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(1..=REPLICAS_MAX as i64)
}

/// Parses `--replicas-min`.
pub(crate) fn reduced_replica_count() -> clap::builder::RangedI64ValueParser<u8> {
    replica_count().range(i64::from(hay_master::REDUCED_REPLICAS_MIN)..=REPLICAS_MAX as i64)
}

/// Parses an item of a comma-separated list, which may be written as `a, b`.
pub(crate) fn list_item<T: FromStr>(text: &str) -> Result<T, T::Err> {
    text.trim().parse()
}

/// Parses an item of a comma-separated list of addresses or URLs.
///
/// # Errors
/// Fails if the item is itself a list, with another separator.
pub fn list_address(text: &str) -> Result<String, &'static str> {
    let address = text.trim();
    if address.contains(char::is_whitespace) {
        return Err("separate the addresses with commas");
    }
    Ok(address.to_owned())
}

/// `--stage-max`.
pub(crate) fn parse_stage_max(text: &str) -> Result<u32, String> {
    let max = STAGE_BYTES_MAX;
    match parse_size(text).map_err(|error| error.to_string())?.try_into() {
        Ok(bytes) if bytes <= max => Ok(bytes),
        _ => Err(format!("the maximum is {} KiB", max >> 10)),
    }
}

/// `--durability`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DurabilityFlag {
    /// Call `fdatasync` before acknowledging a write.
    Sync,
    /// Acknowledge a write before it is synced.
    Async,
}

impl From<DurabilityFlag> for Durability {
    fn from(flag: DurabilityFlag) -> Self {
        match flag {
            DurabilityFlag::Sync => Self::Sync,
            DurabilityFlag::Async => Self::Async,
        }
    }
}

/// `--needle-index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum IndexFlag {
    /// In memory, at about 10 bytes per chunk.
    Memory,
    /// On disk in LevelDB, at one extra read per lookup
    Leveldb,
    /// On disk in RocksDB; like leveldb, but faster with many chunks
    Rocksdb,
}

impl From<IndexFlag> for IndexMode {
    fn from(flag: IndexFlag) -> Self {
        match flag {
            IndexFlag::Memory => Self::Memory,
            IndexFlag::Leveldb => Self::LevelDb,
            IndexFlag::Rocksdb => Self::RocksDb,
        }
    }
}

/// `--path-index-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum EngineFlag {
    /// In memory, written out in full for each snapshot; for up to a few million paths
    Memory,
    /// LevelDB: uses the least memory
    Leveldb,
    /// RocksDB: fastest with many paths
    Rocksdb,
    /// PostgreSQL: one database shared by several filers
    Postgres,
    /// A distributed SQL database such as CockroachDB, for more metadata than one machine holds
    Distributed,
}

/// `--path-index-layout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LayoutFlag {
    /// All tenants share the same files
    Shared,
    /// Separate files per tenant, so deleting a tenant frees its space immediately; rocksdb only
    #[value(alias = "per_tenant")]
    PerTenant,
}

impl EngineFlag {
    pub fn is_distributed(self) -> bool {
        self == Self::Distributed
    }

    /// Returns the embedded engine, or `None` for a shared database.
    pub fn embedded(self) -> Option<FileEngineFlag> {
        match self {
            Self::Memory => Some(FileEngineFlag::Memory),
            Self::Leveldb => Some(FileEngineFlag::Leveldb),
            Self::Rocksdb => Some(FileEngineFlag::Rocksdb),
            Self::Postgres | Self::Distributed => None,
        }
    }
}

/// `--path-index-mode` for commands that support only embedded engines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FileEngineFlag {
    /// In memory, written out in full for each snapshot; for up to a few million paths
    Memory,
    /// LevelDB: uses the least memory
    Leveldb,
    /// RocksDB: fastest with many paths
    Rocksdb,
}

impl FileEngineFlag {
    /// Combines the engine with a layout.
    ///
    /// # Errors
    /// Only RocksDB supports the per-tenant layout.
    pub fn with_layout(self, layout: LayoutFlag) -> anyhow::Result<PathIndexMode> {
        Ok(match (self, layout) {
            (Self::Memory, LayoutFlag::Shared) => PathIndexMode::Memory,
            (Self::Leveldb, LayoutFlag::Shared) => PathIndexMode::LevelDb,
            (Self::Rocksdb, LayoutFlag::Shared) => PathIndexMode::RocksDb,
            (Self::Rocksdb, LayoutFlag::PerTenant) => PathIndexMode::RocksDbPerTenant,
            (_, LayoutFlag::PerTenant) => anyhow::bail!("the per-tenant layout requires the rocksdb engine"),
        })
    }
}

/// `--compress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum CompressFlag {
    /// Compress if that saves at least 10%.
    Auto,
    /// Never compress.
    Off,
}

/// `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormatFlag {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}
