//! The names of a volume's objects in the bucket.

use std::fmt;
use std::str::FromStr;

use crate::ids::{Epoch, Incarnation};

/// An object's name within its volume: `EPOCH-INCARNATION-NONCE`. Names are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// The volume's epoch when a server copied it to the bucket.
    pub epoch: Epoch,
    /// The local volume file that points to the object. Its needles are *stubs*, which hold no data but a
    /// position in an object.
    pub file: Incarnation,
    pub nonce: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not the name of a Haystore object")]
pub struct ParseObjectNameError;

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}", self.epoch.0, self.file, self.nonce)
    }
}

impl FromStr for ObjectName {
    type Err = ParseObjectNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (epoch, rest) = text.split_once('-')?;
            let (file, nonce) = rest.rsplit_once('-')?;
            let nonce = u64::from_str_radix(nonce, 16).ok()?;
            Some(Self { epoch: Epoch(epoch.parse().ok()?), file: file.parse().ok()?, nonce })
        };
        // Accept only the canonical form: the bucket treats `03-…` and `3-…` as different objects.
        parse().filter(|name| name.to_string() == text).ok_or(ParseObjectNameError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_names_parse() {
        let text = "3-00000000-0000-4000-8000-000000000001-00000000000000ff";
        let name = ObjectName { epoch: Epoch(3), file: Incarnation::from_random(1), nonce: 255 };
        assert_eq!((name.to_string().as_str(), text.parse()), (text, Ok(name)));
        for other in ["", "notes.txt", &format!("0{text}"), &format!("{text}#1")] {
            assert_eq!(other.parse::<ObjectName>(), Err(ParseObjectNameError), "{other}");
        }
    }
}
