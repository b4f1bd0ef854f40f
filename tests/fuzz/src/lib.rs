//! The targets of `make fuzz`.
//!
//! Each has two functions. `seeds` returns valid inputs. `check` panics if a property does not hold for an
//! input, and returns whether the parser accepted it.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic reports a finding")]

pub mod apply;
pub mod archive;
pub mod batch;
pub mod blocks;
pub mod chunked;
pub mod credentials;
pub mod environment;
pub mod form;
pub mod forwarded;
pub mod iam;
pub mod keys;
pub mod listing;
pub mod needle;
#[cfg(feature = "offsite")]
pub mod offsite;
pub mod patterns;
pub mod policy;
pub mod query;
pub mod recipe;
pub mod rules;
pub mod session;
pub mod settings;
pub mod signature;
pub mod xml;

// A dependency on hay-gateway would instrument every service.
#[path = "../../../gateway/src/message/request/batch.rs"]
mod batch_parser;
#[path = "../../../gateway/src/message/request/forwarded.rs"]
mod forwarded_parser;
#[expect(dead_code, reason = "the parser of batches needs only three limits")]
#[path = "../../../gateway/src/limits.rs"]
mod gateway_limits;
#[path = "../../../gateway/src/config/proxies.rs"]
mod trusted_proxies;

// These are private to their crates.
#[expect(unused, reason = "only the command reads every field")]
#[path = "../../../cli/src/admin/apply/document/mod.rs"]
mod apply_document;
#[path = "../../../crates/bucket/src/profile.rs"]
mod aws_profile;
#[path = "../../../crates/s3/src/headers/encoded_words.rs"]
mod encoded_words;
#[expect(clippy::duplicate_mod, reason = "`iam_translation` keeps it private")]
#[path = "../../../clients/migrate/src/iam/patterns.rs"]
mod iam_patterns;
#[expect(unused, reason = "only a migration translates bucket policies")]
#[path = "../../../clients/migrate/src/iam/mod.rs"]
mod iam_translation;
#[expect(clippy::duplicate_mod, reason = "`iam_translation` keeps it private")]
#[path = "../../../clients/migrate/src/iam/zip.rs"]
mod iam_zip;
#[path = "../../../clients/migrate/src/s3/page.rs"]
mod listing_page;
#[path = "../../../server/src/drop_in/command_line.rs"]
mod minio_command_line;
#[path = "../../../server/src/drop_in/variables.rs"]
mod minio_variables;
#[path = "../../../server/src/traces/header_lines.rs"]
mod otlp_headers;
#[allow(dead_code, reason = "a listing needs only `Version`, and `expect` would count the rest as used")]
#[path = "../../../clients/migrate/src/version.rs"]
mod version;

// What the included files import from their own crates.
mod attributes {
    pub(crate) const USER_METADATA_PREFIX: &str = "x-haystore-meta-";
}
mod config {
    pub(crate) use crate::trusted_proxies as proxies;
}
mod limits {
    pub(crate) use crate::gateway_limits::{BATCH_FILE_BYTES_MAX, BATCH_PATHS_MAX, HTTP_JSON_BYTES_MAX};
}

// The parser of forwarding headers imports one type through hay-cluster-client.
extern crate self as hay_cluster_client;
mod filer {
    pub(crate) use hay_metadata::caller::Connection;
}

use std::path::Path;

use hay_settings::tree;

/// 2013-05-24T00:00:00Z
const NOW_MS: u64 = 1_369_353_600_000;

/// Adds the seeds to the directory `HAY_FUZZ_CORPUS`, before libFuzzer reads it.
pub fn write_seeds(seeds: &[Vec<u8>]) {
    let Some(corpus) = std::env::var_os("HAY_FUZZ_CORPUS") else { return };
    for (number, seed) in seeds.iter().enumerate() {
        std::fs::write(Path::new(&corpus).join(format!("seed-{number}")), seed).unwrap();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn accepts(check: fn(&[u8]) -> bool, seeds: &[Vec<u8>]) {
        for seed in seeds {
            assert!(check(seed), "{}", seed.escape_ascii());
            check(&seed[..seed.len() / 2]);
        }
    }

    #[test]
    fn every_target_accepts_its_seeds() {
        accepts(apply::check, &apply::seeds());
        accepts(archive::check, &archive::seeds());
        accepts(batch::check, &batch::seeds());
        accepts(blocks::check, &blocks::seeds());
        accepts(chunked::check, &chunked::seeds());
        accepts(credentials::check, &credentials::seeds());
        accepts(environment::check, &environment::seeds());
        accepts(form::check, &form::seeds());
        accepts(forwarded::check, &forwarded::seeds());
        accepts(iam::check, &iam::seeds());
        accepts(keys::check, &keys::seeds());
        accepts(listing::check, &listing::seeds());
        accepts(needle::check, &needle::seeds());
        #[cfg(feature = "offsite")]
        accepts(offsite::check, &offsite::seeds());
        accepts(patterns::check, &patterns::seeds());
        accepts(policy::check, &policy::seeds());
        accepts(query::check, &query::seeds());
        accepts(recipe::check, &recipe::seeds());
        accepts(rules::check, &rules::seeds());
        accepts(session::check, &session::seeds());
        accepts(settings::check, &settings::seeds());
        accepts(signature::check, &signature::seeds());
        accepts(xml::check, &xml::seeds());
    }
}
