//! The limit up to which small contents are staged, which means that their bytes travel in the commit.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::schema::values::Answer;
use parking_lot::Mutex;

/// The current staging limit and the packer's status.
#[derive(Default)]
pub(crate) struct Staging {
    bytes_max: AtomicU32,
    /// True if an encryption policy may exist, so that gateways may have to encrypt contents.
    is_encrypting: AtomicBool,
    problem: Mutex<String>,
}

impl Staging {
    /// Returns the current maximum size of a staged content. 0 means that staging is off.
    pub fn bytes_max(&self) -> u32 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Returns the limit for gateways that do not yet know the next put's path. It is 0 while encryption is
    /// in use, so that content that must be encrypted never arrives in plaintext.
    pub fn advertised_bytes_max(&self) -> u32 {
        if self.is_encrypting() { 0 } else { self.bytes_max() }
    }

    pub fn is_encrypting(&self) -> bool {
        self.is_encrypting.load(Ordering::Relaxed)
    }

    /// Records whether encryption may be in use.
    pub fn set_encrypting(&self, is_used: bool) {
        self.is_encrypting.store(is_used, Ordering::Relaxed);
    }

    /// Returns a human-readable reason why the last packing attempt failed, or an empty string.
    pub fn problem(&self) -> String {
        self.problem.lock().clone()
    }

    pub fn set_limit(&self, bytes_max: u32) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
        metrics::gauge!("hay_filer_stage_bytes_max").set(f64::from(bytes_max));
    }

    /// Turns staging off if a command's staged bytes were declined.
    pub fn disable_if_declined(&self, answer: &Result<Answer, Failure>) {
        if matches!(answer, Err(failure) if failure.code == ErrorCode::CopyGone) {
            self.set_limit(0);
        }
    }

    pub fn set_problem(&self, problem: String) {
        *self.problem.lock() = problem;
    }
}
