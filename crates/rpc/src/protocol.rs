//! The protocol number. Servers with the same number mix freely, and all others refuse each other.
//!
//! A caller states its number in its [credential](super::credential), which a server checks before it reads a call on
//! any transport. Releases without a number cannot parse that credential, so they execute none of its calls.
//!
//! A separate header would not do: such releases would ignore it and execute the call. A refusal has the server's own
//! number in `hay-protocol`, and one without it comes from such a release.

use std::fmt;

use tonic::Status;
use tonic::metadata::MetadataValue;

/// Metadata key with which a server that refuses a call states its own number.
const PROTOCOL_KEY: &str = "hay-protocol";

/// The value of the HTTP header `X-Haystore-Gateway`, from which clients learn the number.
pub const GATEWAY_MARK_VALUE: &str = "?1;protocol=1";

/// What an operator must do about two different numbers.
pub const UPGRADE_STEP: &str =
    "stop all servers and start them with the same release, as docs/operations/upgrades.md describes";

/// The protocol of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// 0.4.0 and earlier.
    Unnumbered,
    Number(u16),
}

/// This release's number. Raise it when servers of the previous release must not run beside this one.
pub const NUMBER: u16 = 1;

impl Protocol {
    pub const OWN: Self = Self::Number(NUMBER);

    /// The protocol that `status` states. Refused credentials and servers that cannot start yet state one.
    pub fn stated_in(status: &Status) -> Option<Self> {
        match status.metadata().get(PROTOCOL_KEY)?.to_str().ok()?.parse().ok()? {
            0 => Some(Self::Unnumbered),
            number => Some(Self::Number(number)),
        }
    }

    pub(crate) fn state_in(self, mut status: Status) -> Status {
        let number = match self {
            Self::Unnumbered => 0,
            Self::Number(number) => number,
        };
        status.metadata_mut().insert(PROTOCOL_KEY, MetadataValue::from(number));
        status
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unnumbered => f.write_str("no protocol number (release 0.4.0 or earlier)"),
            Self::Number(number) => write!(f, "protocol number {number}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_mark_has_the_number() {
        assert_eq!(GATEWAY_MARK_VALUE, format!("?1;protocol={NUMBER}"));
    }
}
