//! Copies one file between two stores, with its chunk boundaries, attributes, labels and MD5.
//!
//! A file of one chunk and at most 1 MiB is never split, so it takes one batch read and one batch write, without
//! compression. Other files, files with a base at another path, and files whose attributes do not fit in headers become
//! a delta:
//!
//! 1. The client fetches the chunk lists of the source and of the base, and compares their hashes. The source's list
//!    includes the MD5 and attributes of the same version.
//! 2. For a missing chunk of at least 64 KiB, it compares the source's blocks with those of the base's unmatched
//!    chunks. It reads only the new bytes, and sends a recipe. After any refusal, and without a match, it reads the
//!    whole chunk and verifies its hash. Each of the two links decides on compression by itself. Reads do not name the
//!    ETag, so appends do not interrupt the copy. At most eight chunks are in transit, over all files.
//! 3. The chunk goes to an upload, under its number in the file. Any chunk may be short if the upload has no size and a
//!    SHA-256 of zeros. Each chunk adds 256 bytes to the upload's counted metadata.
//! 4. One request publishes the file. Each part of that request names a run of chunks in the base or the upload, so
//!    2,048 parts suffice for any size: the client reuses the base's 1,023 longest runs. If the base has become
//!    unusable, the client sends the other chunks too.
//! 5. The client aborts the upload. After a kill, an outage or a change of the source, the next attempt continues it
//!    instead. It continues only an upload that the gateway marks with `X-Haystore-Stated-Chunks`, so never that of
//!    `hay put -`. An upload without new data expires after an hour.
//!
//! A copy can be cancelled until a request that may publish it has been sent. That request is awaited, so a rename or
//! deletion that follows cannot be overtaken by the file. A cancelled copy aborts its upload.
//!
//! A delta needs quota for the chunks that it sends. The client checks that before it sends data. The check reserves
//! nothing, so concurrent writes can still cause a later refusal.
//!
//! A delta carries the source's MD5. For a batch write, the target's gateway computes it, if it is configured to
//! compute MD5s or serves S3.
//!
//! A copy of a file under an encryption policy asks the target which policy applies there, and is refused if none does.
//! An explicit `none` allows plaintext. A command-line flag would leave that decision to any user, and would cover
//! every path. A plaintext copy from before the source's policy is kept, but counts as different, so its path fails in
//! the same way.

mod blocks;
mod chunks;
mod copier;
mod fill;
mod handle;
mod labels;
mod small;
mod stores;
mod upload;

pub use copier::Copier;
pub use stores::{Copied, CopyError, FileCopy};
