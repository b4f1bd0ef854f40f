//! Converts between wire types and domain types, so that the rest of the crate can use domain types.

pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod changes;
pub(crate) mod encryption;
pub(crate) mod filer;
pub(crate) mod master;
mod members;
pub(crate) mod namespaces;
pub(crate) mod people;
pub(crate) mod permissions;
pub(crate) mod shares;
pub(crate) mod tenants;
pub(crate) mod tiers;
pub(crate) mod uploads;
pub(crate) mod usage;
pub(crate) mod volume;

use hay_common::error::{ErrorCode, Failure};

/// Extracts the result of a batch with one item.
fn only<T>(results: Vec<T>, method: &str) -> Result<T, Failure> {
    let count = results.len();
    let mut results = results.into_iter();
    match (results.next(), count) {
        (Some(result), 1) => Ok(result),
        _ => {
            Err(Failure::new(ErrorCode::Internal, format!("{method} answered one item with {count} results")))
        }
    }
}
