//! Fault injection: decides which calls fail, and how.

use std::ffi::OsStr;
use std::io;

use crate::image::extend_digest;
use crate::process::Call;
use crate::{CrashKind, Snapshot, State};

/// The error that a failing call returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// `EIO`
    Io,
    /// `ENOSPC`, or `EIO` for calls that modify nothing.
    Full,
}

impl Failure {
    pub(crate) fn error(self, call: Call) -> io::Error {
        const EIO: i32 = 5;
        const ENOSPC: i32 = 28;
        let is_full = self == Self::Full && call.changes();
        io::Error::from_raw_os_error(if is_full { ENOSPC } else { EIO })
    }
}

/// Fault rates. A value of N injects the fault in one of N applicable calls; 0 disables it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FaultRates {
    /// A call fails with `EIO`.
    pub io: u32,
    /// A modifying call fails with `ENOSPC`.
    pub full: u32,
    /// A read returns data from another location, once.
    pub misread: u32,
    /// A bit in the range being read flips permanently.
    pub rot: u32,
    /// A non-blocking read misses the page cache.
    pub page_cache_miss: u32,
}

/// A scripted run of reads that return wrong bytes. Later reads return the correct ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Misreads {
    /// Number of correct reads before the run.
    pub after: u32,
    /// Number of consecutive wrong reads.
    pub reads: u32,
    /// The value of every byte that these reads return.
    pub byte: u8,
}

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Fails(Failure),
    /// The process crashes before the call returns.
    Crashes(CrashKind),
}

impl State {
    /// Invalidates all handles and locks of the current process.
    pub(crate) fn invalidate_handles(&mut self) {
        self.generation += 1;
        self.locked.clear();
    }

    /// Crashes the process. A power loss also discards an arbitrary part of the unsynced data.
    pub(crate) fn crash(&mut self, crash_kind: CrashKind) {
        self.invalidate_handles();
        self.scheduled_crash = None;
        self.has_crashed = true;
        if crash_kind == CrashKind::PowerLost {
            self.image.lose_power(&mut self.choices);
        }
    }

    /// Decides the outcome of a call and adds it to the trace.
    pub(crate) fn intercept(&mut self, call: Call, path: &OsStr, position: [u64; 2]) -> Outcome {
        self.calls += 1;
        if call.changes() {
            self.record_snapshot(call);
        }
        let outcome = self.outcome(call);
        self.trace = extend_digest(self.trace, path.as_encoded_bytes());
        for word in [call as u64, position[0], position[1], outcome.number()] {
            self.trace = extend_digest(self.trace, &word.to_le_bytes());
        }
        tracing::debug!(number = self.calls, ?call, path = %path.display(), ?position, ?outcome);
        outcome
    }

    pub(crate) fn record_snapshot(&mut self, before: Call) {
        if let Some(snapshots) = &mut self.snapshots {
            snapshots.push(Snapshot { before, image: self.image.clone() });
        }
    }

    fn outcome(&mut self, call: Call) -> Outcome {
        if call.changes()
            && let Some((calls_left, crash_kind)) = &mut self.scheduled_crash
        {
            *calls_left -= 1;
            if *calls_left == 0 {
                return Outcome::Crashes(*crash_kind);
            }
        }
        if let Some((_, failure)) = self.scheduled_failure.take_if(|(number, _)| *number == self.calls) {
            return Outcome::Fails(failure);
        }
        let fault_rates = self.fault_rates;
        if self.choices.one_in(fault_rates.io) {
            return Outcome::Fails(Failure::Io);
        }
        if call.changes() && self.choices.one_in(fault_rates.full) {
            return Outcome::Fails(Failure::Full);
        }
        Outcome::Done
    }

    /// Applies the scripted misreads to this read.
    pub(crate) fn misread(&mut self, buf: &mut [u8]) {
        match &mut self.misreads {
            Some(Misreads { after: after @ 1.., .. }) => *after -= 1,
            Some(Misreads { reads: reads @ 1.., byte, .. }) => {
                *reads -= 1;
                buf.fill(*byte);
                self.misreads.take_if(|misreads| misreads.reads == 0);
            }
            Some(_) | None => {}
        }
    }

    /// Chooses how many bytes of a failed or interrupted write take effect: none, some or all.
    pub(crate) fn partial_len(&mut self, bytes: u64) -> u64 {
        match self.choices.below(4) {
            0 => 0,
            1 => bytes,
            _ => u64::from(self.choices.below(u32::try_from(bytes).unwrap_or(u32::MAX))),
        }
    }
}

impl Outcome {
    fn number(self) -> u64 {
        match self {
            Self::Done => 0,
            Self::Fails(Failure::Io) => 1,
            Self::Fails(Failure::Full) => 2,
            Self::Crashes(CrashKind::Killed) => 3,
            Self::Crashes(CrashKind::PowerLost) => 4,
        }
    }
}
