//! A cold-tier server's claim on the bucket, its local record of that claim, and what follows from the two. This
//! module does no I/O.
//!
//! A server records each version of its claim before it uploads it. A directory whose record does not cover the
//! bucket's claim is therefore a copy: another directory has gone on from the same state.

const CLAIM_HEADER: &str = "haystore claim 1";
const RECORD_HEADER: &str = "haystore claim record 1";

/// One version of a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    /// The identity of the directory that wrote it, which no copy of that directory has. It has no spaces.
    pub directory: String,
    /// Rises with each renewal.
    pub sequence: u64,
}

impl Claim {
    /// The time makes every upload differ, even that of a server that cannot record a new sequence number.
    pub fn encode(&self, time_ms: u64) -> String {
        format!("{CLAIM_HEADER}\n{}\n{time_ms}\n", self.line())
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.lines();
        let (header, claim, _time) = (lines.next()?, lines.next()?, lines.next()?);
        Self::parse_line(claim).filter(|_| header == CLAIM_HEADER)
    }

    fn line(&self) -> String {
        format!("{} {}", self.directory, self.sequence)
    }

    fn parse_line(line: &str) -> Option<Self> {
        let (directory, sequence) = line.split_once(' ')?;
        Some(Self { directory: directory.to_owned(), sequence: sequence.parse().ok()? })
    }

    /// Whether `other` is this version, or an earlier one of the same directory.
    fn covers(&self, other: &Self) -> bool {
        self.directory == other.directory && self.sequence >= other.sequence
    }
}

/// What a directory knows about its claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record {
    /// The directory is new, or comes from a release without claims.
    Absent,
    Claimed {
        /// Its upload may have failed.
        latest: Claim,
        /// The claim from before the directory's identity last changed, which a failed upload leaves in the bucket.
        inherited: Option<Claim>,
    },
    /// The directory is a copy.
    Lost,
    /// An operator has declared that the claim in the bucket is this directory's.
    TakeOver,
}

/// What a server may do about the claim that it has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// This very directory holds the claim.
    Renew,
    /// No directory is known to have held the claim.
    Create,
    /// The directory has the holder's state, but another identity. It was moved, or its machine has restarted, unless
    /// the holder still renews the claim.
    Watch,
    Lost,
}

impl Record {
    /// `here` is the identity of this directory.
    pub fn judge(&self, found: Option<&Claim>, here: &str) -> Verdict {
        match (self, found) {
            (Self::Absent, None) => Verdict::Create,
            (Self::Absent | Self::Lost, _) => Verdict::Lost,
            (Self::TakeOver, _) => Verdict::Watch,
            (Self::Claimed { latest, inherited }, _) => {
                let is_known = |found| latest.covers(found) || inherited.iter().any(|old| old.covers(found));
                if !found.is_none_or(is_known) {
                    Verdict::Lost
                } else if latest.directory == here {
                    Verdict::Renew
                } else {
                    Verdict::Watch
                }
            }
        }
    }

    /// The claim that replaces `found`, and the record to store before its upload.
    pub fn advance(&self, found: Option<Claim>, here: &str) -> (Claim, Self) {
        let (last, inherited) = match self {
            Self::Claimed { latest, inherited } if latest.directory == here => {
                (Some(latest.sequence), inherited.clone())
            }
            Self::Claimed { latest, .. } => (Some(latest.sequence), found.or_else(|| Some(latest.clone()))),
            Self::Absent | Self::Lost | Self::TakeOver => (found.as_ref().map(|found| found.sequence), found),
        };
        let latest = Claim { directory: here.to_owned(), sequence: last.unwrap_or(0).saturating_add(1) };
        (latest.clone(), Self::Claimed { latest, inherited })
    }

    pub fn encode(&self) -> String {
        let state = match self {
            Self::Absent => "absent".to_owned(),
            Self::Lost => "lost".to_owned(),
            Self::TakeOver => "take over".to_owned(),
            Self::Claimed { latest, inherited: None } => format!("claimed\n{}", latest.line()),
            Self::Claimed { latest, inherited: Some(old) } => {
                format!("claimed\n{}\n{}", latest.line(), old.line())
            }
        };
        format!("{RECORD_HEADER}\n{state}\n")
    }

    pub fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        lines.next().filter(|header| *header == RECORD_HEADER)?;
        match lines.next()? {
            "absent" => Some(Self::Absent),
            "lost" => Some(Self::Lost),
            "take over" => Some(Self::TakeOver),
            "claimed" => {
                let latest = Claim::parse_line(lines.next()?)?;
                Some(Self::Claimed { latest, inherited: lines.next().and_then(Claim::parse_line) })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(directory: &str, sequence: u64) -> Claim {
        Claim { directory: directory.to_owned(), sequence }
    }

    fn claimed(directory: &str, sequence: u64) -> Record {
        Record::Claimed { latest: claim(directory, sequence), inherited: None }
    }

    #[test]
    fn claim_formats_are_stable() {
        let bytes = b"haystore claim 1\nboot-8-12 7\n1700\n";
        assert_eq!(claim("boot-8-12", 7).encode(1700).as_bytes(), bytes);
        assert_eq!(Claim::decode(bytes), Some(claim("boot-8-12", 7)));
        assert!((0..bytes.len()).all(|length| Claim::decode(&bytes[..length]).is_none()));
        let moved = Record::Claimed { latest: claim("b", 8), inherited: Some(claim("a", 7)) };
        for (record, state) in [
            (claimed("a", 7), "claimed\na 7"),
            (moved, "claimed\nb 8\na 7"),
            (Record::Lost, "lost"),
            (Record::TakeOver, "take over"),
        ] {
            let text = format!("haystore claim record 1\n{state}\n");
            assert_eq!(record.encode(), text);
            assert_eq!(Record::decode(&text), Some(record));
        }
    }

    #[test]
    fn copy_never_gets_a_claim_at_once_and_loses_it_at_the_next_renewal() {
        let snapshot = claimed("original", 5);
        assert_eq!(snapshot.judge(Some(&claim("original", 5)), "copy"), Verdict::Watch);
        assert_eq!(snapshot.judge(None, "copy"), Verdict::Watch);
        let (renewed, _) = snapshot.advance(Some(claim("original", 5)), "original");
        for record in [snapshot, Record::Absent, Record::Lost] {
            assert_eq!(record.judge(Some(&renewed), "copy"), Verdict::Lost);
        }
        assert_eq!(Record::Lost.judge(None, "copy"), Verdict::Lost);
    }

    #[test]
    fn no_series_of_crashes_and_reboots_loses_the_claim() {
        // Each step takes two bits: whether the machine restarts, and whether the upload arrives.
        for steps in 0..1u32 << 12 {
            let (mut record, mut bucket, mut boot) = (Record::Absent, None, 0);
            for step in (0..6).map(|index| steps >> (2 * index)) {
                boot += step & 1;
                let here = format!("boot-{boot}");
                assert_ne!(record.judge(bucket.as_ref(), &here), Verdict::Lost, "steps {steps:b}");
                let upload;
                (upload, record) = record.advance(bucket.clone(), &here);
                if step & 2 != 0 {
                    bucket = Some(upload);
                }
            }
        }
    }

    #[test]
    fn only_the_last_of_two_simultaneous_successors_keeps_the_claim() {
        let (record, found) = (claimed("old", 5), Some(claim("old", 5)));
        let (_, first) = record.advance(found.clone(), "first");
        let (last_upload, second) = record.advance(found, "second");
        assert_eq!(first.judge(Some(&last_upload), "first"), Verdict::Lost);
        assert_eq!(second.judge(Some(&last_upload), "second"), Verdict::Renew);
        assert_eq!(record.judge(Some(&last_upload), "old"), Verdict::Lost);
    }

    #[test]
    fn copy_that_ran_on_another_bucket_cannot_return_to_the_original_one() {
        let (_, mut copy) = claimed("original", 5).advance(None, "copy");
        for _ in 0..10 {
            (_, copy) = copy.advance(None, "copy");
        }
        assert_eq!(copy.judge(Some(&claim("original", 6)), "copy"), Verdict::Lost);
    }
}
