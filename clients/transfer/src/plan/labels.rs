//! Compares a file with its copy beyond their data.
//!
//! *Labels* are the stored headers, the tags, and whether a page may run scripts. A copy gets them. A *gap* is
//! something that it lacks: a label that could not be copied, or protection, which is never copied.

use std::collections::BTreeMap;
use std::fmt;

use hay_api::{FileLabels, Labels};
use hay_common::encryption::Encryption;
use hay_common::ids::ContentHash;
use serde::Serialize;

/// What a store reports about a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reported {
    File(FileLabels),
    /// The path is not a file that the caller may read.
    Absent,
}

impl Reported {
    fn file(&self) -> Option<&FileLabels> {
        if let Self::File(file) = self { Some(file) } else { None }
    }

    pub fn etag(&self) -> Option<ContentHash> {
        self.file()?.etag.trim_matches('"').parse().ok()
    }

    /// The labels for a copy of the file.
    pub fn labels(&self) -> Option<Labels> {
        let file = self.file()?;
        let mut labels = Labels::default();
        labels.headers.clone_from(&file.headers);
        labels.tags = file.tags.clone().unwrap_or_default();
        labels.runs_scripts = file.runs_scripts;
        Some(labels)
    }

    pub fn has_labels(&self) -> bool {
        self.labels().is_some_and(|labels| labels != Labels::default())
    }

    /// Whether the gaps of a copy depend on what the target reports.
    pub fn needs_check(&self) -> bool {
        self.has_labels() || self.is_encrypted()
    }

    pub fn is_encrypted(&self) -> bool {
        self.file().is_some_and(|file| file.encryption != Encryption::None)
    }
}

/// The names of the variants appear in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Gap {
    Headers,
    Tags,
    Acl,
    Lock,
    Encryption,
    SourceUnknown,
    TargetUnknown,
}

impl Gap {
    const ALL: [Self; 7] = [
        Self::Headers,
        Self::Tags,
        Self::Acl,
        Self::Lock,
        Self::Encryption,
        Self::SourceUnknown,
        Self::TargetUnknown,
    ];
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Headers => "the copy is served without the source's stored headers, or in a sandbox; copy it again",
            Self::Tags => {
                "the tags were not copied; that needs s3:GetObjectTagging on the source, and s3:PutObjectTagging on \
                 the target"
            }
            Self::Acl => "the source has an ACL, or a policy hides it; ACLs are not copied, so grant access to the copy",
            Self::Lock => {
                "the source has a retention period or legal hold, or a policy hides them; locks are not copied, so \
                 lock the copy or give its bucket a default retention"
            }
            Self::Encryption => {
                "the target requires less encryption than the source; run `hay encryption set` and `hay encryption \
                 apply` there"
            }
            Self::SourceUnknown => {
                "the source does not report headers, tags, ACLs, locks or encryption, so the copy may lack them; \
                 allow reading the source, and copy it again"
            }
            Self::TargetUnknown => {
                "the target does not confirm the source's headers, tags or encryption, so the copy may lack them; \
                 allow reading the copy"
            }
        })
    }
}

/// A set of gaps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Gaps(u8);

impl Gaps {
    /// What `copy` lacks. It matters only if the source [needs a check](Reported::needs_check).
    pub fn between(source: &Reported, copy: &Reported) -> Self {
        let Some(file) = source.file() else { return Self::from_iter([Gap::SourceUnknown]) };
        let mut found = vec![
            (Gap::Tags, file.tags.is_none()),
            (Gap::Acl, file.has_acl != Some(false)),
            (Gap::Lock, file.locked != Some(false)),
        ];
        match copy.file() {
            _ if !source.needs_check() => {}
            None => found.push((Gap::TargetUnknown, true)),
            Some(copy) => found.extend([
                (Gap::Headers, headers_differ(file, copy)),
                (Gap::Tags, tags_differ(file, copy)),
                (Gap::Encryption, copy.encryption < file.encryption),
            ]),
        }
        found.into_iter().filter_map(|(gap, is_found)| is_found.then_some(gap)).collect()
    }

    pub fn iter(self) -> impl Iterator<Item = Gap> {
        Gap::ALL.into_iter().filter(move |gap| self.0 & 1 << *gap as u8 != 0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<Gap> for Gaps {
    fn from_iter<I: IntoIterator<Item = Gap>>(gaps: I) -> Self {
        Self(gaps.into_iter().fold(0, |bits, gap| bits | 1 << gap as u8))
    }
}

fn headers_differ(source: &FileLabels, copy: &FileLabels) -> bool {
    source.headers != copy.headers || source.runs_scripts != copy.runs_scripts
}

/// Tags that the target hides can be wrong only if the source has none.
fn tags_differ(source: &FileLabels, copy: &FileLabels) -> bool {
    match (&source.tags, &copy.tags) {
        (None, _) => false,
        (Some(tags), None) => tags.is_empty(),
        (Some(tags), Some(copied)) => tags != copied,
    }
}

/// Whether an encrypted file has a plaintext copy that no administrator has allowed. Writing it again fails, and names
/// the remedy.
fn is_exposed(source: &FileLabels, copy: &FileLabels) -> bool {
    source.encryption != Encryption::None && copy.encryption == Encryption::None && !copy.allows_plaintext
}

/// The result for a copy that has the data of its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The labels differ or the copy is exposed, so the file must be written again.
    pub differ: bool,
    pub gaps: Gaps,
}

impl Comparison {
    pub fn of(source: &Reported, copy: &Reported) -> Self {
        let both = source.file().zip(copy.file());
        let differ = both.is_some_and(|(source, copy)| {
            headers_differ(source, copy) || tags_differ(source, copy) || is_exposed(source, copy)
        });
        // A file that has gone since it was listed is no longer the subject of a copy.
        let is_gone = *source == Reported::Absent || *copy == Reported::Absent;
        Self { differ, gaps: if is_gone { Gaps::default() } else { Gaps::between(source, copy) } }
    }
}

/// Counts the files of a command that have each gap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct GapCounts(BTreeMap<Gap, GapCount>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GapCount {
    pub files: u64,
    pub first_path: String,
}

impl GapCounts {
    /// Counts a file. Returns those of its gaps that no earlier file had.
    pub fn add(&mut self, path: &str, gaps: Gaps) -> Gaps {
        let is_first = |gap: &Gap| {
            let count =
                self.0.entry(*gap).or_insert_with(|| GapCount { files: 0, first_path: path.to_owned() });
            count.files += 1;
            count.files == 1
        };
        gaps.iter().filter(is_first).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Gap, &GapCount)> {
        self.0.iter().map(|(gap, count)| (*gap, count))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(change: impl FnOnce(&mut FileLabels)) -> Reported {
        let mut file = FileLabels::default();
        file.tags = Some(BTreeMap::new());
        file.has_acl = Some(false);
        file.locked = Some(false);
        change(&mut file);
        Reported::File(file)
    }

    #[test]
    fn every_loss_is_a_gap_and_only_labels_and_plaintext_cause_a_rewrite() {
        let pair = || BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        let plain = || file(|_| {});
        let tagged = || file(|file| file.tags = Some(pair()));
        let hidden_tags = || file(|file| file.tags = None);
        let encrypted = |mode| file(|file| file.encryption = mode);
        for (source, copy, differ, gaps) in [
            (plain(), plain(), false, vec![]),
            (plain(), tagged(), true, vec![]),
            (plain(), hidden_tags(), true, vec![]),
            (plain(), Reported::Absent, false, vec![]),
            (tagged(), plain(), true, vec![Gap::Tags]),
            (tagged(), hidden_tags(), false, vec![]),
            (hidden_tags(), plain(), false, vec![Gap::Tags]),
            (file(|file| file.headers = pair()), plain(), true, vec![Gap::Headers]),
            (file(|file| file.runs_scripts = true), plain(), true, vec![Gap::Headers]),
            (file(|file| file.has_acl = Some(true)), plain(), false, vec![Gap::Acl]),
            (file(|file| file.locked = None), plain(), false, vec![Gap::Lock]),
            (encrypted(Encryption::Tenant), encrypted(Encryption::Content), false, vec![Gap::Encryption]),
            (encrypted(Encryption::Content), encrypted(Encryption::Tenant), false, vec![]),
            (encrypted(Encryption::Content), plain(), true, vec![Gap::Encryption]),
            (
                encrypted(Encryption::Content),
                file(|file| file.allows_plaintext = true),
                false,
                vec![Gap::Encryption],
            ),
        ] {
            let expected = Comparison { differ, gaps: gaps.into_iter().collect() };
            assert_eq!(Comparison::of(&source, &copy), expected, "{source:?} {copy:?}");
        }
        assert_eq!(Gaps::between(&tagged(), &Reported::Absent), Gaps::from_iter([Gap::TargetUnknown]));
        assert_eq!(Gaps::between(&Reported::Absent, &tagged()), Gaps::from_iter([Gap::SourceUnknown]));
    }
}
