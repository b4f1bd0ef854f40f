//! Why somebody has a relation: its definition, with the tuples that it rests on.

use crate::check::Permissions;
use crate::model::Rewrite;
use crate::tuple::{Grant, Object, Subject, Tuples, Userset, Which};

/// Subjects and the conditions under which they were named.
type Named = Vec<(Subject, Grant)>;

/// What gives a relation to an object. One step: the sets in it can be expanded in their turn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expanded {
    /// Whom the tuples name, in their order.
    Named {
        /// With the conditions that hold now.
        subjects: Vec<(Subject, Grant)>,
        /// Whether a limit left some out.
        more: bool,
    },
    /// All who are in this set.
    Set(Userset),
    /// All who are in one of these sets, of objects that a tuple names.
    Through {
        /// Which.
        sets: Vec<Userset>,
        /// Whether a limit left some out.
        more: bool,
    },
    /// Any of these.
    Union(Vec<Expanded>),
    /// Both.
    Intersection(Box<Expanded>, Box<Expanded>),
    /// The first but not the second.
    Exclusion(Box<Expanded>, Box<Expanded>),
}

impl<T: Tuples + ?Sized> Permissions<'_, T> {
    /// What gives `of` to whoever has it; nothing where there is no such relation.
    ///
    /// # Errors
    /// When tuples can't be read.
    pub fn expand(&self, of: &Userset) -> Result<Option<Expanded>, T::Error> {
        match self.model.get(of.object.kind, of.relation) {
            Some(definition) => self.expanded(&definition.rewrite, of).map(Some),
            None => Ok(None),
        }
    }

    fn expanded(&self, rewrite: &Rewrite, of: &Userset) -> Result<Expanded, T::Error> {
        let both = |left, right| -> Result<_, T::Error> {
            Ok((Box::new(self.expanded(left, of)?), Box::new(self.expanded(right, of)?)))
        };
        Ok(match rewrite {
            Rewrite::Direct => {
                let (subjects, more) = self.named(of)?;
                Expanded::Named { subjects, more }
            }
            Rewrite::Computed(relation) => Expanded::Set(Userset { relation: *relation, ..*of }),
            Rewrite::Through { by, relation } => {
                let (subjects, more) = self.named(&Userset { relation: *by, ..*of })?;
                let set = |object: Object| Userset { object, relation: *relation };
                let objects = subjects.into_iter().filter_map(|(subject, _)| match subject {
                    Subject::Object(object) => Some(set(object)),
                    Subject::Everybody | Subject::Set(_) | Subject::Principal(_) => None,
                });
                Expanded::Through { sets: objects.collect(), more }
            }
            Rewrite::Union(all) => {
                Expanded::Union(all.iter().map(|one| self.expanded(one, of)).collect::<Result<_, _>>()?)
            }
            Rewrite::Intersection(left, right) => {
                let (left, right) = both(left, right)?;
                Expanded::Intersection(left, right)
            }
            Rewrite::Exclusion(left, right) => {
                let (left, right) = both(left, right)?;
                Expanded::Exclusion(left, right)
            }
        })
    }

    /// Whom the tuples of `of` name, and whether there are more than are followed.
    fn named(&self, of: &Userset) -> Result<(Named, bool), T::Error> {
        let (mut subjects, breadth) = (Vec::new(), self.limits.breadth as usize);
        self.tuples.subjects(of, Which::All, None, breadth.saturating_add(1), &mut subjects)?;
        let more = subjects.len() > breadth;
        subjects.truncate(breadth);
        let definition = self.model.get(of.object.kind, of.relation);
        subjects.retain(|(subject, grant)| {
            grant.holds(self.now_ms) && definition.is_some_and(|d| d.takes(subject))
        });
        Ok((subjects, more))
    }
}
