//! Which calls fail, and how.

use std::ffi::OsStr;
use std::io;

use crate::image::add;
use crate::running::Call;
use crate::{Death, Moment, State};

/// How a call fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// `EIO`
    Io,
    /// `ENOSPC`; of calls that change nothing, `EIO`.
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

/// Each happens once in so many calls that it can happen to; 0: never.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Odds {
    /// A call fails with `EIO`.
    pub io: u32,
    /// A call that changes something fails with `ENOSPC`.
    pub full: u32,
    /// A read gives what stands elsewhere, this once.
    pub misread: u32,
    /// A bit of what is read has flipped, for good.
    pub rot: u32,
    /// What is read is not cached.
    pub uncached: u32,
}

/// Reads that give other bytes than there are, and whoever reads again later gets those.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Misreads {
    /// Reads before them.
    pub after: u32,
    /// How many there are, one after the other.
    pub reads: u32,
    /// All that they give.
    pub byte: u8,
}

/// What becomes of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Done,
    Fails(Failure),
    /// The process is gone before it returns.
    Dies(Death),
}

impl State {
    /// Nobody who used it can any more.
    pub(crate) fn switch_off(&mut self) {
        self.run += 1;
        self.locked.clear();
    }

    /// The process is gone, and with its machine's power what that takes.
    pub(crate) fn die(&mut self, death: Death) {
        self.switch_off();
        self.dies_in = None;
        self.has_died = true;
        if death == Death::PowerLost {
            self.image.lose_power(&mut self.choices);
        }
    }

    /// A call comes.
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

    /// A read that was ordered to go wrong does.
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

    /// How much of a write is done that does not return well: nothing, a part, or all.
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
