//! The simulated cluster: real masters, volume servers and clients in one thread, on a simulated network
//! (turmoil), clock and disk. A seed determines every random choice, so the same seed gives the same history.
//!
//! In a *manual* run, an operator requests repairs. In an *automatic* run, the masters repair and balance by
//! themselves, one server joins late, and an operator drains, balances, changes replica counts and moves
//! volumes between tiers. One seed in six gives a *coded* run: an automatic run in which the masters also
//! erasure-code idle volumes, and the operator codes and decodes others.
//!
//! # Fault model
//!
//! - **Crashes.** A process is killed and its files keep everything, or its machine loses power and any part
//!   of the unsynced blocks, directory entries and lengths is lost. Most crashes interrupt a disk operation:
//!   a write then leaves any prefix, and other operations are atomic. The process restarts after a while, and
//!   may crash again during recovery.
//! - **Failure detection.** A killed process's connections close. A machine without power stays silent until
//!   it restarts.
//! - **Network.** A link drops all messages in one or both directions, holds them and delivers them later, or
//!   is slow. Nothing is retransmitted, so a lost message breaks its connection, which must be abandoned and
//!   reopened.
//! - **Disks.** A disk is slow, or a volume server's disk is full. Once per run, a volume server may lose its
//!   disk and return with an empty one.
//! - **Shards.** A write to a shard arrives with other bytes.
//! - **Clocks.** A machine's wall clock is an hour off.
//! - **Shutdown.** A process is asked to stop gracefully.
//!
//! # Not simulated
//!
//! - Corrupt blocks and failed syncs, which other crates' tests cover, and other corruption in transit.
//! - Full or lost disks of masters, membership changes, and snapshots of the masters' log.
//! - Paused processes, since all machines share one monotonic clock.
//! - Thread interleavings. A volume's background work (checkpoints, preallocation, batching) runs between
//!   appends.
//! - The cold tier, deletes and maintenance windows.
//! - Asynchronous durability, and a needle that is sent twice under one name.
//!
//! Unlike a real partition, a broken link refuses new connections immediately.
//!
//! The invariants are checked in `cluster/checker.rs`, `cluster/compare.rs`, `cluster/redundancy.rs`,
//! `cluster/shards.rs`, `cluster/writers.rs` and `cluster/grants.rs`. `power.rs` tests a single volume server's files
//! on the same simulated disk. `scale.rs` runs a master with up to 1,000 scripted servers.

#[cfg(test)]
mod clock;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod entropy;
#[cfg(test)]
mod net;
#[cfg(test)]
mod power;
#[cfg(test)]
mod scale;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod trace;
