//! One directory as an object: files by their names, each with the tag of its content.

use std::collections::BTreeMap;

use super::checker::Model;

/// What is under a name.
pub type Tag = u32;

/// The files of one directory.
pub struct Directory;

/// What was asked of it, and what it answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// A file was written, whatever was there. `created`: it answered that nothing was; `None` where no answer came.
    Put { name: u8, tag: Tag, created: Option<bool> },
    /// A file was to be written only over `expected` (`None`: over nothing). `done`: whether it was.
    PutIf { name: u8, tag: Tag, expected: Option<Tag>, done: Option<bool> },
    /// A file was to be deleted; `found`: whether one was.
    Delete { name: u8, found: Option<bool> },
    /// The file `from` was to have the name `to`, whatever had that; `found`: whether one was.
    Rename { from: u8, to: u8, found: Option<bool> },
    /// What is there was looked at.
    Look { name: u8, found: Option<Tag> },
    /// All was listed.
    List(BTreeMap<u8, Tag>),
}

impl Step {
    /// Whether an answer came.
    pub fn is_answered(&self) -> bool {
        match self {
            Self::Put { created: told, .. }
            | Self::PutIf { done: told, .. }
            | Self::Delete { found: told, .. }
            | Self::Rename { found: told, .. } => told.is_some(),
            Self::Look { .. } | Self::List(_) => true,
        }
    }

    /// Whether it writes.
    pub fn is_change(&self) -> bool {
        !matches!(self, Self::Look { .. } | Self::List(_))
    }
}

impl Model for Directory {
    type State = BTreeMap<u8, Tag>;
    type Step = Step;

    fn apply(state: &Self::State, step: &Step) -> Option<Self::State> {
        let agrees = |told: Option<bool>, is: bool| told.is_none_or(|told| told == is);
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
            Step::PutIf { name, tag, expected, done } => {
                let fits = state.get(name) == expected.as_ref();
                agrees(*done, fits).then(|| if fits { with(*name, Some(*tag)) } else { state.clone() })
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
            Step::Look { name, found } => (state.get(name) == found.as_ref()).then(|| state.clone()),
            Step::List(found) => (state == found).then(|| state.clone()),
        }
    }
}
