//! Compatibility tests: every version must open, read and continue to use the stores that earlier releases
//! wrote.
//!
//! `tests/fixtures/README.md` explains how to add a fixture; existing ones never change. Each contains:
//!
//! ```text
//! data/        the directory of a killed server: master and filer snapshots, and the logs after them
//! backup/      a metadata backup from before the last changes
//! told.json    the requests made to the store, and its responses
//! ```

mod archive;
mod check;
mod create;
mod credit;
mod expected;
mod responses;
mod store;

// Each of these covers the data of one feature.
mod appends;
mod applications;
mod arrivals;
mod confined_users;
mod conversion;
mod copies;
mod declarations;
mod entries;
mod fences;
mod grant_starts;
mod invoices;
mod limits;
mod link_terms;
mod loans;
mod migrated;
mod mirror_fences;
mod open_files;
mod ownership;
mod provisioners;
mod public_links;
mod renamed_links;
mod replaced_secrets;
mod rules_for_all;
mod s3;
mod safeguards;
mod undo;
mod upload_links;
mod users_with_keys;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use self::archive::pack;
use self::check::open;
use self::create::create_fixture;
use self::expected::{Expected, is_subset};
use self::store::{Response, Store};

/// The simulated creation time of the stores, fixed so that nothing in them expires with real time.
const CREATED_MS: u64 = 1_700_000_000_000;
/// The newest set of fixtures. A release that changes a stored format adds a set with the next number.
const NEWEST: &str = "stores-30";
const ENGINES: [&str; 3] = ["rocksdb", "leveldb", "memory"];
const MIB: usize = 1 << 20;

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures")
}

/// Generates compressible bytes that differ from one MiB to the next.
fn compressible(bytes: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes + 32);
    while text.len() < bytes {
        let line = format!("{:4} It was a good year.\n", text.len() / MIB);
        text.extend_from_slice(line.repeat((MIB - text.len() % MIB).div_ceil(line.len())).as_bytes());
    }
    text.truncate(bytes);
    text
}

fn file_name(set: &str, engine: &str) -> String {
    format!("{}-{engine}.tar.zst", set.replace('_', "-"))
}

#[tokio::main(worker_threads = 2)]
async fn open_on_all_engines(set: &str) {
    for engine in ENGINES {
        Box::pin(open(&fixtures().join(file_name(set, engine)), engine)).await;
    }
}

/// Defines a module with a test for each set of fixtures, so that they run side by side.
macro_rules! test_sets {
    ($module:ident: $($set:ident),*) => {
        mod $module {
            pub const SETS: &[&str] = &[$(stringify!($set)),*];
            $(
                #[test]
                fn $set() {
                    super::open_on_all_engines(stringify!($set));
                }
            )*
        }
    };
}

// The newest set of each release.
test_sets!(released_stores_open_and_accept_writes: stores_1, stores_6, stores_12, stores_19, stores_25, stores_30);
// The sets between them, which only the release check opens.
test_sets!(
    other_stores_open_in_soak: stores_2, stores_3, stores_4, stores_5, stores_7, stores_8, stores_9, stores_10,
    stores_11, stores_13, stores_14, stores_15, stores_16, stores_17, stores_18, stores_20, stores_21, stores_22,
    stores_23, stores_24, stores_26, stores_27, stores_28, stores_29
);

#[test]
fn every_released_store_has_a_test() {
    let names =
        fs::read_dir(fixtures()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let found: BTreeSet<String> = names.filter(|name| name.ends_with(".tar.zst")).collect();
    let sets = [released_stores_open_and_accept_writes::SETS, other_stores_open_in_soak::SETS].concat();
    let tested: BTreeSet<String> =
        sets.iter().flat_map(|set| ENGINES.map(|engine| file_name(set, engine))).collect();
    assert_eq!(found, tested, "add the new set to `test_sets!`");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_store_round_trips_as_fixture() {
    let name = |engine: &str| file_name(NEWEST, engine);
    if let Some(output) = std::env::var_os("HAY_FIXTURE").map(PathBuf::from) {
        for engine in ENGINES {
            let dir = tempfile::tempdir().unwrap();
            Box::pin(create_fixture(dir.path(), engine)).await;
            pack(dir.path(), &output.join(name(engine)));
        }
        return;
    }
    let (dir, packed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    Box::pin(create_fixture(dir.path(), ENGINES[0])).await;
    let packed = packed.path().join(name(ENGINES[0]));
    pack(dir.path(), &packed);
    Box::pin(open(&packed, ENGINES[0])).await;
}
