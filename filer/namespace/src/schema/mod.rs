//! The filer's persistent schema: keys and values, without the logic that writes them.

pub mod arrival;
mod audit;
mod backups;
pub mod charging;
pub mod chunking;
pub mod conversion;
pub mod copies;
pub mod credentials;
pub mod declarations;
pub mod directory_quotas;
pub mod encryption;
pub mod events;
mod family;
pub(crate) mod feed;
pub mod former_names;
pub mod grants;
pub mod hints;
pub mod hot_rows;
pub mod jobs;
mod key_classes;
pub mod key_policies;
pub mod keys;
pub mod leases;
pub mod leaves;
pub mod links;
pub mod losses;
pub mod mirror_fences;
pub mod moves;
pub mod offsite;
pub mod path;
pub mod policy;
pub mod principals;
pub mod public_links;
pub mod refused;
pub mod s3;
pub mod saved;
mod sessions;
pub mod shared_namespaces;
pub mod shares;
mod staged;
mod state_version;
pub mod tenants;
pub mod uploads;
pub mod values;

#[cfg(test)]
mod tests;
