//! Continues the MD5 of a file that grows, so that an append need not read the bytes before it.
//!
//! A state is only a shortcut. Another gateway, a restart or an eviction leaves none, and the caller then reads
//! the file. An entry's id is never reused and its content hash names its bytes, so a state cannot be taken for
//! that of another file or version.

use hay_common::model::EntryInfo;

use crate::app::App;
use crate::app::md5_cache::FileVersion;
use crate::transfer::ingest::md5::{FileMd5, Md5State};

/// Returns an MD5 that has already consumed all of the file `entry`, if this gateway has saved one.
pub(crate) fn resume(app: &App, entry: &EntryInfo) -> Option<FileMd5> {
    let state = app.md5_cache.files.lock().get(&version_of(entry)?)?.clone();
    Some(FileMd5::resume(state))
}

/// Saves `state`, from [`FileMd5::pause`], for the next append to the committed file `entry`. Ignores a state that
/// does not give the entry's MD5, as when a retry returns the file of an earlier request.
pub(crate) fn save(app: &App, entry: &EntryInfo, state: Md5State) {
    if let Some(version) = version_of(entry)
        && entry.md5.is_some()
        && entry.md5 == state.digest()
    {
        app.md5_cache.files.lock().put(version, state);
    }
}

fn version_of(entry: &EntryInfo) -> Option<FileVersion> {
    Some(FileVersion { entry: entry.id, hash: entry.content_hash?, size_bytes: entry.size })
}
