//! End-to-end tests, which run the `hay` binary and use it over HTTP and through its commands, and the rules
//! of the source tree.
//!
//! `make test` and `make check P=e2e` build the binary first. `CONTRIBUTING.md` describes the test levels.

#[cfg(test)]
mod harness;

#[cfg(test)]
mod rules;

#[cfg(test)]
mod archives;
#[cfg(test)]
mod audit;
#[cfg(test)]
mod backup;
#[cfg(test)]
mod bench;
#[cfg(test)]
mod builds;
#[cfg(test)]
mod charging;
#[cfg(test)]
mod chunking;
#[cfg(test)]
mod claims;
#[cfg(test)]
mod cli;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod composed;
#[cfg(test)]
mod compression;
#[cfg(test)]
mod console;
#[cfg(test)]
mod convert;
#[cfg(test)]
mod corruption;
#[cfg(test)]
mod counts;
#[cfg(test)]
mod dedup;
#[cfg(test)]
mod denials;
#[cfg(test)]
mod disks;
#[cfg(test)]
mod encryption;
#[cfg(test)]
mod erasure;
#[cfg(test)]
mod everyday;
#[cfg(test)]
mod feed;
#[cfg(test)]
mod files;
#[cfg(test)]
mod full_disk;
#[cfg(test)]
mod garbage;
#[cfg(test)]
mod histories;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod http;
#[cfg(test)]
mod https;
#[cfg(test)]
mod indistinguishable;
#[cfg(test)]
mod invitations;
#[cfg(test)]
mod keys;
#[cfg(test)]
mod kill;
#[cfg(test)]
mod links;
#[cfg(test)]
mod losses;
#[cfg(test)]
mod master_keys;
#[cfg(test)]
mod matrix;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod metadata_fsck;
#[cfg(test)]
mod namespaces;
#[cfg(test)]
mod observability;
#[cfg(test)]
mod offline;
#[cfg(test)]
mod offsite;
#[cfg(test)]
mod offsite_faults;
#[cfg(test)]
mod oidc;
#[cfg(test)]
mod ops;
#[cfg(test)]
mod permissions;
#[cfg(test)]
mod quota;
#[cfg(test)]
mod recovery;
#[cfg(test)]
mod released_names;
#[cfg(test)]
mod rename;
#[cfg(test)]
mod requirements;
#[cfg(test)]
mod revocation;
#[cfg(test)]
mod s3_client;
#[cfg(test)]
mod savings;
#[cfg(test)]
mod shares;
#[cfg(test)]
mod staging;
#[cfg(test)]
mod tenants;
#[cfg(test)]
mod tiers;
#[cfg(test)]
mod transfers;
#[cfg(test)]
mod tutorials;
#[cfg(test)]
mod undo;
#[cfg(test)]
mod uploads;
#[cfg(test)]
mod users;
#[cfg(test)]
mod volumes;
