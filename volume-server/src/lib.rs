//! The volume server: needle storage, group commit, recovery and heartbeats.
//!
//! Wire types stay in `grpc` modules and in `peers`.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `pacing`, `shutdown`: constants, and helpers for background work.
//! 2. `store`, `store_jobs`, `config`: the volumes of one directory, without networking.
//! 3. `failure`, `peers`: error codes, and calls to other volume servers.
//! 4. `erasure`, `tiers`: volumes whose data is in shards or in a bucket.
//! 5. `replicate`, `maintenance`: replication, repair, compaction and scrubbing.
//! 6. `command_queue`, `heartbeat`: executes the masters' commands, and reports to them.
//! 7. `server`: starts and owns all of these.
//! 8. `grpc`: the handlers of the volume service.
//!
//! # Terms
//!
//! These add to the terms in `docs/ARCHITECTURE.md` and `hay_needle`. `store` and `tiers` define their own.
//!
//! - A *fill* copies a replica from other servers, its *sources*, to this one, for a repair or a move. The
//!   replica is *filling* meanwhile. A *rebuild* is a fill into a new file, which replaces a corrupt or
//!   unwritable one.
//! - A *move* transfers a replica to another server or tier. Afterwards a *release* deletes the old replica,
//!   and a *purge* deletes the volume's objects from the bucket.
//! - A *confirmation* is a master's message that states a volume's current epoch and members. A replica is
//!   *unconfirmed* from startup until one arrives.
//! - A *gap* is an unreadable range of a file, whose needles are unknown. An *incomplete* replica may have
//!   lost needles without knowing which. A *broken* volume cannot be opened.
//! - A *mixed* volume is two volumes with the same id, whose needles a repair merges.
//! - *Garbage* is the space of deleted needles.
//! - A *budget* is a semaphore that limits the bytes held in memory.

mod command_queue;
mod config;
mod erasure;
mod failure;
mod grpc;
mod heartbeat;
mod limits;
mod maintenance;
mod pacing;
mod peers;
mod replicate;
mod server;
mod shutdown;
pub mod store;
mod store_jobs;
mod tiers;

pub use config::VolumeServerConfig;
pub use limits::INDEX_CACHE_BYTES;
pub use maintenance::{Maintenance, TaskError, TaskKind, TaskState, TaskStatus};
pub use server::{Deps, StartError, VolumeServer};
pub use store::check_shards;
pub use tiers::{DirectoryFacts, Promoted, TierRole, take_over_claim};
