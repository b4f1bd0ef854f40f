//! Length classes, which encode in one byte how much to read for a needle. There are eight classes per power
//! of two. The longest length seen in each class is recorded, so equal-sized needles are read exactly.

use hay_common::limits::NEEDLE_BYTES_MAX;

pub(crate) const CLASSES: usize = 176;

const _: () = assert!(Lengths::class(NEEDLE_BYTES_MAX as u32) < CLASSES as u8);

/// The longest data length seen in each class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lengths(pub [u32; CLASSES]);

impl Default for Lengths {
    fn default() -> Self {
        Self([0; CLASSES])
    }
}

impl Lengths {
    /// Derives the class from the highest set bit and the three bits below it. Each length below 16 has its
    /// own class.
    pub const fn class(length: u32) -> u8 {
        if length < 8 {
            return length as u8;
        }
        let octave = length.ilog2();
        ((octave - 2) * 8 + (length >> (octave - 3) & 7)) as u8
    }

    pub fn record(&mut self, class: u8, length: u32) {
        if let Some(longest) = self.0.get_mut(usize::from(class)) {
            *longest = length.max(*longest);
        }
    }

    pub fn max(&self, class: u8) -> u32 {
        self.0.get(usize::from(class)).copied().unwrap_or(NEEDLE_BYTES_MAX as u32)
    }

    /// Whether each recorded length belongs to its class. These lengths determine the size of read buffers.
    pub fn are_valid(&self) -> bool {
        let mut classes = (0u8..).zip(self.0);
        classes.all(|(class, longest)| longest == 0 || Self::class(longest) == class)
    }

    /// The longest length in a pair of adjacent classes. `half_class` is the class divided by two.
    pub fn max_of_pair(&self, half_class: u8) -> u32 {
        self.max(half_class * 2).max(self.max(half_class * 2 + 1))
    }
}
