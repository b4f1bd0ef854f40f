//! Maps rows to tables, and builds statements. Does no I/O.
//!
//! For portability, the PostgreSQL mode uses no `LISTEN`, `NOTIFY`, `SKIP LOCKED`, `LOCK TABLE`, foreign keys,
//! triggers, sequences, savepoints or temporary tables.
//!
//! Citus has advisory locks for each node and row locks for each shard, so the filer locks only on the coordinator.
//! Shards replace partitions, and every primary key starts with the distribution column. The filer sets
//! `citus.enable_repartition_joins`, and sends one statement per written table or read key.
//!
//! On YugabyteDB, DDL is not transactional, so the next start creates missing tables, and a conversion truncates
//! only unused rows. Its GIN index matches one element, which is all that queries use.

pub(crate) mod statements;
pub(crate) mod tables;
pub(crate) mod value;
