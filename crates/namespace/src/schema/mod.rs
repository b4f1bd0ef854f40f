//! The filer's persistent schema: keys and values, without the logic that writes them.

mod audit;
mod backups;
pub mod charging;
pub mod chunking;
pub mod encryption;
mod feed;
pub mod grants;
pub mod keys;
pub mod leaves;
pub mod links;
pub mod often;
pub mod people;
pub mod refused;
pub mod said;
mod sessions;
pub mod shares;
pub mod spaces;
mod staged;
pub mod tenants;
pub mod uploads;
pub mod values;

#[cfg(test)]
mod tests;
