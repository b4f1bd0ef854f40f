//! Decides whether the fence of a target admits a mirror. No I/O.
//!
//! A mirror *claims* the fence with a random number, its *run*, and sends that with every write. The store accepts
//! such a write only while the run holds the fence, so no check here has to be in time.
//!
//! A mirror deletes or overwrites whatever its source lacks, including a write that the target has acknowledged. In a
//! loop of mirrors, that can be a new file whose copy has yet to arrive. No search finds every loop, since one can pass
//! through any number of stores, subdirectories and names for a directory.
//!
//! Instead, each path has one kind of writer. Users write only paths without a fence, and a following mirror changes
//! only paths that its own fence selects. The stores enforce both, so no arrangement of mirrors loses a user's write. A
//! path passes to a mirror only in `hay failover protect`, which asks about each file that differs. A mirror that
//! fenced by itself would undo a release or a promotion at its next restart.

use hay_api::{FenceRole, FenceSettings};
use hay_transfer_types::{Error, ErrorKind};

use crate::plan::filter::{Filter, Pattern};

/// Why a mirror does not hold the fence of its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The target was never fenced, or was released.
    NotFenced,
    /// A failover has made the target the writable site.
    Promoted,
    /// The target is the source in a failover.
    Demoted,
    /// The fence admits only this user.
    OtherUser(String),
    OtherSource,
    /// The mirror selects paths that the fence leaves writable.
    OtherPatterns,
    /// Another mirror has claimed the fence, or the fence has changed.
    Displaced,
}

/// A mirror that asks for a fence.
pub struct Applicant<'a> {
    pub user: Option<&'a str>,
    pub source_id: &'a str,
    pub filter: &'a Filter,
}

impl Applicant<'_> {
    pub fn check(&self, fence: &FenceSettings) -> Result<(), Refusal> {
        let is_its_user = self.user.is_some() && fence.user.as_deref() == self.user;
        let is_its_mirror = is_its_user || fence.source.as_deref() == Some(self.source_id);
        match (fence.role, refusal_of(fence.role)) {
            // To all others, a promoted target is an ordinary directory.
            (FenceRole::Promoted, _) if !is_its_mirror => return Err(Refusal::NotFenced),
            // A return copies into its source with single runs.
            (FenceRole::Restoring, _) | (_, None) => {}
            (_, Some(refusal)) => return Err(refusal),
        }
        if let Some(user) = fence.user.as_deref().filter(|user| Some(*user) != self.user) {
            return Err(Refusal::OtherUser(user.to_owned()));
        }
        if fence.source.as_deref().is_some_and(|source| source != self.source_id) {
            return Err(Refusal::OtherSource);
        }
        if covers(fence, self.filter) { Ok(()) } else { Err(Refusal::OtherPatterns) }
    }
}

/// Why no following mirror may write a directory whose fence has this role.
pub fn refusal_of(role: FenceRole) -> Option<Refusal> {
    match role {
        FenceRole::Protected => None,
        FenceRole::Protecting => Some(Refusal::NotFenced),
        FenceRole::Promoting | FenceRole::Promoted | FenceRole::Returning => Some(Refusal::Promoted),
        FenceRole::Demoted | FenceRole::Restoring => Some(Refusal::Demoted),
    }
}

/// Whether the fence is sure to select every path that `filter` selects. Patterns are compared by their text.
pub fn covers(fence: &FenceSettings, filter: &Filter) -> bool {
    let include = texts(&filter.include);
    let exclude = texts(&filter.exclude);
    let includes_no_more = !include.is_empty() && include.iter().all(|text| fence.include.contains(text));
    (fence.include.is_empty() || includes_no_more) && fence.exclude.iter().all(|text| exclude.contains(text))
}

/// The patterns as a fence stores them. They are sorted, so that their order makes no other fence.
pub fn texts(patterns: &[Pattern]) -> Vec<String> {
    let mut texts: Vec<String> = patterns.iter().map(Pattern::to_string).collect();
    texts.sort();
    texts.dedup();
    texts
}

pub fn filter_of(fence: &FenceSettings) -> Result<Filter, Error> {
    let parse = |texts: &[String]| {
        let parsed: Result<Vec<Pattern>, String> = texts.iter().map(|text| text.parse()).collect();
        parsed.map_err(|cause| {
            let text = format!("a pattern of the fence is invalid ({cause}); upgrade this client");
            Error::new(ErrorKind::InvalidResponse, text)
        })
    };
    Ok(Filter { include: parse(&fence.include)?, exclude: parse(&fence.exclude)? })
}
