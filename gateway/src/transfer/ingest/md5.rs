//! Computes the MD5 of a file that is written through the native API. S3 reports it as the ETag.
//!
//! S3 clients take an ETag without a suffix such as `-1` for the MD5 of the data, and verify it. MD5 costs about 1.5
//! CPU seconds per GiB and cannot be split between threads, so native writes compute it only on gateways that serve S3.
//! `python3 -m bench.md5_cost HAY_BINARY` measures how much that slows a write.
//!
//! The MD5 is committed with the file, so an ETag never changes. A file without one gets half its content hash with the
//! suffix `-1`. Resumable uploads and files built from other files may need a reread for the MD5, so they get one only
//! up to a size limit. An uploader can state the MD5 instead. The gateway trusts it, because the writer could as well
//! store other bytes.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::Md5;
use hay_s3::checksum::Hasher;
use tokio::task::JoinHandle;

use super::path::WritePath;
use super::write::FileWrite;

/// Longer data is hashed on the blocking pool. This much takes about as long as the handoff.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// Hashes a file in order, one step behind its reader.
pub(crate) struct FileMd5(State);

enum State {
    /// The gateway computes no MD5.
    Off,
    Idle(Box<Hasher>),
    Busy(JoinHandle<Box<Hasher>>),
}

/// An MD5 that has consumed some bytes and can be continued.
#[derive(Clone)]
pub(crate) struct Md5State(Box<Hasher>);

impl Md5State {
    /// Returns the MD5 of the bytes so far.
    pub(crate) fn digest(&self) -> Option<Md5> {
        Hasher::clone(&self.0).finish().try_into().ok()
    }
}

impl FileMd5 {
    /// Ignores the data and yields no MD5.
    pub(crate) const OFF: Self = Self(State::Off);

    /// Starts an MD5, if this gateway computes them.
    pub(crate) fn new(writes: &WritePath) -> Self {
        if writes.config.computes_md5 { Self(State::Idle(Box::new(Hasher::md5()))) } else { Self::OFF }
    }

    /// Like [`FileMd5::new`], unless the body computes its own.
    pub(super) fn for_write<W: FileWrite>(writes: &WritePath) -> Self {
        if W::NEEDS_MD5 { Self::new(writes) } else { Self::OFF }
    }

    /// Adds the next bytes.
    pub(crate) async fn update(&mut self, data: &Bytes) -> Result<(), Failure> {
        let Some(mut hasher) = self.take_hasher().await? else { return Ok(()) };
        self.0 = if data.len() <= INLINE_BYTES_MAX {
            hasher.update(data);
            State::Idle(hasher)
        } else {
            let data = data.clone();
            State::Busy(tokio::task::spawn_blocking(move || {
                hasher.update(&data);
                hasher
            }))
        };
        Ok(())
    }

    pub(crate) fn resume(state: Md5State) -> Self {
        Self(State::Idle(state.0))
    }

    /// Waits until all bytes are hashed, and returns the state for [`FileMd5::resume`].
    pub(crate) async fn pause(mut self) -> Result<Option<Md5State>, Failure> {
        Ok(self.take_hasher().await?.map(Md5State))
    }

    pub(crate) async fn finish(self) -> Result<Option<Md5>, Failure> {
        Ok(self.pause().await?.and_then(|state| state.digest()))
    }

    async fn take_hasher(&mut self) -> Result<Option<Box<Hasher>>, Failure> {
        match std::mem::replace(&mut self.0, State::Off) {
            State::Off => Ok(None),
            State::Idle(hasher) => Ok(Some(hasher)),
            State::Busy(job) => job
                .await
                .map(Some)
                .map_err(|_| Failure::new(ErrorCode::Internal, "the task that computes an MD5 failed")),
        }
    }
}
