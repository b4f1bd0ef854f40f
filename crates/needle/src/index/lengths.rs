//! How much to read for a needle, in one byte: lengths in classes of an eighth of an octave, and the longest that was seen
//! in each, so that a volume of equal needles is read exactly.

use hay_common::limits::NEEDLE_BYTES_MAX;

/// How many classes there are.
pub(crate) const CLASSES: usize = 176;

const _: () = assert!(Lengths::class(NEEDLE_BYTES_MAX as u32) < CLASSES as u8);

/// The longest data of each class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lengths(pub [u32; CLASSES]);

impl Default for Lengths {
    fn default() -> Self {
        Self([0; CLASSES])
    }
}

impl Lengths {
    /// Three bits behind the leading one; what is shorter than 16 has a class of its own.
    pub const fn class(length: u32) -> u8 {
        if length < 8 {
            return length as u8;
        }
        let octave = length.ilog2();
        ((octave - 2) * 8 + (length >> (octave - 3) & 7)) as u8
    }

    pub fn saw(&mut self, class: u8, length: u32) {
        if let Some(longest) = self.0.get_mut(usize::from(class)) {
            *longest = length.max(*longest);
        }
    }

    pub fn max(&self, class: u8) -> u32 {
        self.0.get(usize::from(class)).copied().unwrap_or(NEEDLE_BYTES_MAX as u32)
    }

    /// Whether each is one of its class. How much memory a read takes follows from them.
    pub fn are_possible(&self) -> bool {
        let mut classes = (0u8..).zip(self.0);
        classes.all(|(class, longest)| longest == 0 || Self::class(longest) == class)
    }

    /// Of two neighbouring classes as one.
    pub fn max_of_two(&self, half: u8) -> u32 {
        self.max(half * 2).max(self.max(half * 2 + 1))
    }
}
