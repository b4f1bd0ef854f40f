//! Finds the objects that MinIO serves but does not list, without I/O.
//!
//! MinIO stores the object `a` as the file `a/xl.meta`, and no listing descends into such a directory, so `a/b` is
//! hidden. Only the call behind `mc support inspect`, which returns the drives' files that match a glob, reveals it.
//!
//! A search that fails counts as something left out. MinIO's `**` does not pass a backslash, so only four levels
//! are searched below a key that has one, and a hidden key is missed if one of its own folders has one.

use std::collections::BTreeSet;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::error::{Error, Result};
use crate::iam::zip;
use crate::limits::{DOCUMENT_BYTES_MAX, HIDDEN_LEVELS_MAX};

const FORMAT_VERSION: u8 = 1;
const KEY_BYTES: usize = 32;
/// 16 KiB and their tag.
const FRAGMENT_BYTES: usize = (16 << 10) + 16;
const LAST_FRAGMENT_FLAG: u8 = 0x80;
/// MinIO adds this file to the archive if its search has failed.
const ERROR_FILE: &str = "GetRawData-err.txt";

/// Returns the globs that match the metadata files of all objects below `key`, but not its own.
pub(crate) fn globs_below(key: &str) -> Vec<String> {
    let escape = |character| match character {
        '*' | '?' | '[' => format!("[{character}]"),
        '\\' => r"[\\]".to_owned(),
        _ => character.to_string(),
    };
    let directory: String = key.chars().map(escape).collect();
    // MinIO's `**` does not pass a backslash.
    if key.contains('\\') {
        return (1..=HIDDEN_LEVELS_MAX)
            .map(|levels| format!("{directory}/{}xl.meta", "*/".repeat(levels)))
            .collect();
    }
    vec![format!("{directory}/**/*/xl.meta")]
}

/// Returns the keys in the response to one of those globs. Each drive has its own copy of a file.
pub(crate) fn keys_below(bucket: &str, key: &str, response: &[u8]) -> Result<BTreeSet<String>> {
    let files = decrypt(response).and_then(|archive| zip::unpack(&archive, DOCUMENT_BYTES_MAX));
    let Some(files) = files.filter(|files| !files.contains_key(ERROR_FILE)) else {
        return Err(Error::InvalidResponse("MinIO's search result is damaged or too large".to_owned()));
    };
    let directory = format!("/{bucket}/{key}/");
    let key_of = |path: &String| {
        let (_, below) = path.strip_suffix("/xl.meta")?.split_once(&directory)?;
        Some(match below.strip_suffix("__XLDIR__") {
            Some(folder) => format!("{key}/{folder}/"),
            None => format!("{key}/{below}"),
        })
    };
    Ok(files.keys().filter_map(key_of).collect())
}

/// Opens a stream of the library `secure-io/sio-go`, which follows its own key.
///
/// ```text
/// version (1) | key (32) | fragment...
/// ```
///
/// Fragments count from 1. The associated data of each is a flag, and the tag of an empty fragment 0.
fn decrypt(response: &[u8]) -> Option<Vec<u8>> {
    let (key, fragments) = response.strip_prefix(&[FORMAT_VERSION])?.split_at_checked(KEY_BYTES)?;
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
    let first_tag = key.seal_in_place_separate_tag(nonce(0), Aad::empty(), &mut []).ok()?;
    let count = fragments.len().div_ceil(FRAGMENT_BYTES);
    let mut plain = Vec::new();
    for (fragment, number) in fragments.chunks(FRAGMENT_BYTES).zip(1..) {
        let mut associated = vec![if number == count { LAST_FRAGMENT_FLAG } else { 0 }];
        associated.extend_from_slice(first_tag.as_ref());
        let mut buffer = fragment.to_vec();
        let opened =
            key.open_in_place(nonce(number.try_into().ok()?), Aad::from(associated), &mut buffer).ok()?;
        plain.extend_from_slice(opened);
    }
    Some(plain)
}

fn nonce(number: u32) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    let (_, counter) = bytes.split_at_mut(NONCE_LEN - size_of::<u32>());
    counter.copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}
