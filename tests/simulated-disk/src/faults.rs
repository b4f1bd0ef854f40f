//! Fault injection: decides which calls fail, and how.

use std::ffi::OsStr;
use std::io;

use crate::image::add;
use crate::running::Call;
use crate::{Death, Moment, State};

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
pub struct Odds {
    /// A call fails with `EIO`.
    pub io: u32,
    /// A modifying call fails with `ENOSPC`.
    pub full: u32,
    /// A read returns data from another location, once.
    pub misread: u32,
    /// A bit in the range being read flips permanently.
    pub rot: u32,
    /// A non-blocking read misses the page cache.
    pub uncached: u32,
}

/// A scripted run of reads that return wrong bytes. Later reads return the correct ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Misreads {
    /// Number of correct reads before the run.
    pub after: u32,
    /// Number of consecutive wrong reads.
    pub reads: u32,
    /// The byte with which they fill the buffer.
    pub byte: u8,
}

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Done,
    Fails(Failure),
    /// The process crashes before the call returns.
    Dies(Death),
}

impl State {
    /// Invalidates all handles and locks of the current process.
    pub(crate) fn switch_off(&mut self) {
        self.run += 1;
        self.locked.clear();
    }

    /// Crashes the process. A power loss also discards an arbitrary part of the unsynced data.
    pub(crate) fn die(&mut self, death: Death) {
        self.switch_off();
        self.dies_in = None;
        self.has_died = true;
        if death == Death::PowerLost {
            self.image.lose_power(&mut self.choices);
        }
    }

    /// Decides the outcome of a call and adds it to the trace.
    pub(crate) fn meet(&mut self, call: Call, path: &OsStr, place: [u64; 2]) -> Fate {
        self.calls += 1;
        if call.changes() {
            self.keep_moment(call);
        }
        let fate = self.fate(call);
        self.trace = add(self.trace, path.as_encoded_bytes());
        for word in [call as u64, place[0], place[1], fate.number()] {
            self.trace = add(self.trace, &word.to_le_bytes());
        }
        tracing::debug!(number = self.calls, ?call, path = %path.display(), ?place, ?fate);
        fate
    }

    pub(crate) fn keep_moment(&mut self, before: Call) {
        if let Some(moments) = &mut self.moments {
            moments.push(Moment { before, image: self.image.clone() });
        }
    }

    fn fate(&mut self, call: Call) -> Fate {
        if call.changes()
            && let Some((left, death)) = &mut self.dies_in
        {
            *left -= 1;
            if *left == 0 {
                return Fate::Dies(*death);
            }
        }
        if let Some((_, failure)) = self.fails.take_if(|(number, _)| *number == self.calls) {
            return Fate::Fails(failure);
        }
        let odds = self.odds;
        if self.choices.once_in(odds.io) {
            return Fate::Fails(Failure::Io);
        }
        if call.changes() && self.choices.once_in(odds.full) {
            return Fate::Fails(Failure::Full);
        }
        Fate::Done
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
    pub(crate) fn part(&mut self, bytes: u64) -> u64 {
        match self.choices.of(4) {
            0 => 0,
            1 => bytes,
            _ => u64::from(self.choices.of(u32::try_from(bytes).unwrap_or(u32::MAX))),
        }
    }
}

impl Fate {
    fn number(self) -> u64 {
        match self {
            Self::Done => 0,
            Self::Fails(Failure::Io) => 1,
            Self::Fails(Failure::Full) => 2,
            Self::Dies(Death::Killed) => 3,
            Self::Dies(Death::PowerLost) => 4,
        }
    }
}
