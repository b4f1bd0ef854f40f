//! Sequential model of one directory: a map from file names to content tags.

use std::collections::BTreeMap;

use super::checker::Model;

/// Identifies a file's content.
pub type Tag = u32;

/// The files of one directory.
pub struct Directory;

/// An operation and its reply. The boolean reply fields are `None` if no reply arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// An unconditional write. `created` is whether the file was new.
    Put { name: u8, tag: Tag, created: Option<bool> },
    /// A write on condition that the file has the content `expected`, or is absent if that is `None`.
    /// `succeeded` is whether it succeeded.
    PutIf { name: u8, tag: Tag, expected: Option<Tag>, succeeded: Option<bool> },
    /// A delete. `found` is whether the file existed.
    Delete { name: u8, found: Option<bool> },
    /// A rename that replaces any file at `to`. `found` is whether `from` existed.
    Rename { from: u8, to: u8, found: Option<bool> },
    /// A write, or without `tag` a delete, whose reply does not tell whether the file existed.
    Set { name: u8, tag: Option<Tag>, is_answered: bool },
    /// A read of one file's tag.
    Stat { name: u8, found: Option<Tag> },
    /// A listing of the directory.
    List(BTreeMap<u8, Tag>),
    /// A listing without tags.
    Names(Vec<u8>),
}

impl Step {
    /// Whether a reply arrived.
    pub fn is_answered(&self) -> bool {
        match self {
            Self::Put { created: reply, .. }
            | Self::PutIf { succeeded: reply, .. }
            | Self::Delete { found: reply, .. }
            | Self::Rename { found: reply, .. } => reply.is_some(),
            Self::Set { is_answered, .. } => *is_answered,
            Self::Stat { .. } | Self::List(_) | Self::Names(_) => true,
        }
    }

    pub fn is_change(&self) -> bool {
        !matches!(self, Self::Stat { .. } | Self::List(_) | Self::Names(_))
    }
}

impl Model for Directory {
    type State = BTreeMap<u8, Tag>;
    type Step = Step;

    fn apply(state: &Self::State, step: &Step) -> Option<Self::State> {
        let agrees = |reply: Option<bool>, actual: bool| reply.is_none_or(|reply| reply == actual);
        let with = |name: u8, tag: Option<Tag>| {
            let mut after = state.clone();
            match tag {
                Some(tag) => after.insert(name, tag),
                None => after.remove(&name),
            };
            after
        };
        match step {
            Step::Put { name, tag, created } => {
                agrees(*created, !state.contains_key(name)).then(|| with(*name, Some(*tag)))
            }
            Step::PutIf { name, tag, expected, succeeded } => {
                let is_match = state.get(name) == expected.as_ref();
                agrees(*succeeded, is_match)
                    .then(|| if is_match { with(*name, Some(*tag)) } else { state.clone() })
            }
            Step::Delete { name, found } => {
                agrees(*found, state.contains_key(name)).then(|| with(*name, None))
            }
            Step::Rename { from, to, found } => {
                let tag = state.get(from).copied();
                let renamed = |tag| {
                    let mut after = with(*to, Some(tag));
                    after.remove(from);
                    after
                };
                agrees(*found, tag.is_some()).then(|| tag.map_or_else(|| state.clone(), renamed))
            }
            Step::Stat { name, found } => (state.get(name) == found.as_ref()).then(|| state.clone()),
            Step::Set { name, tag, .. } => Some(with(*name, *tag)),
            Step::Names(found) => state.keys().eq(found).then(|| state.clone()),
            Step::List(found) => (state == found).then(|| state.clone()),
        }
    }
}
