//! The limits of this crate.

use std::time::Duration;

use hay_common::limits::MIB;

/// A data object takes no further content once it has this many bytes.
pub const OBJECT_BYTES: usize = 8 * MIB;
/// The contents in one data object. One command records them all.
pub const OBJECT_CONTENTS_MAX: usize = 2_048;
/// The data objects that one job transfers at a time.
pub const OBJECTS_IN_FLIGHT_MAX: usize = 3;
/// A stream's part takes no further record once it has this many bytes.
pub(crate) const PART_BYTES: usize = 4 * MIB;
/// The size of a part, before and after compression. No command or row comes near it.
pub(crate) const PART_BYTES_MAX: usize = 32 * MIB;
/// The size of a point's object.
pub(crate) const POINT_BYTES_MAX: usize = MIB;
/// The points, and the parts, that a restore reads ahead.
pub(crate) const READ_AHEAD_MAX: usize = 16;
/// A hold expires this long after it was last written.
pub const HOLD_TIME: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A store that still needs its hold writes it again at this age.
pub const HOLD_RENEWAL_AGE: Duration = Duration::from_secs(24 * 3_600);
