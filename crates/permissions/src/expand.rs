//! Expands a relation into its definition and tuples, to explain why a subject has it.

use crate::check::Permissions;
use crate::model::Rewrite;
use crate::tuple::{Grant, Object, Subject, SubjectFilter, Tuples, Userset};

/// Subjects with the conditions of their grants.
type Named = Vec<(Subject, Grant)>;

/// One level of expansion of a relation. The usersets in it can be expanded further.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expanded {
    /// The subjects that tuples name directly, in tuple order.
    Named {
        /// The unexpired subjects and their grants.
        subjects: Vec<(Subject, Grant)>,
        /// True if a limit truncated the list.
        more: bool,
    },
    /// All members of this userset.
    Set(Userset),
    /// The members of usersets on related objects, such as the parent directory.
    Through {
        /// One userset per related object.
        sets: Vec<Userset>,
        /// True if a limit truncated the list.
        more: bool,
    },
    /// Subjects in any operand.
    Union(Vec<Expanded>),
    /// Subjects in both operands.
    Intersection(Box<Expanded>, Box<Expanded>),
    /// Subjects in the first operand but not in the second.
    Exclusion(Box<Expanded>, Box<Expanded>),
}

impl<T: Tuples + ?Sized> Permissions<'_, T> {
    /// Expands `userset` by one level. Returns `None` if the model does not define the relation.
    pub fn expand(&self, userset: &Userset) -> Result<Option<Expanded>, T::Error> {
        match self.model.get(userset.object.kind, userset.relation) {
            Some(definition) => self.expand_rewrite(&definition.rewrite, userset).map(Some),
            None => Ok(None),
        }
    }

    fn expand_rewrite(&self, rewrite: &Rewrite, userset: &Userset) -> Result<Expanded, T::Error> {
        let both = |left, right| -> Result<_, T::Error> {
            Ok((
                Box::new(self.expand_rewrite(left, userset)?),
                Box::new(self.expand_rewrite(right, userset)?),
            ))
        };
        Ok(match rewrite {
            Rewrite::Direct => {
                let (subjects, more) = self.direct_subjects(userset)?;
                Expanded::Named { subjects, more }
            }
            Rewrite::Computed(relation) => Expanded::Set(Userset { relation: *relation, ..*userset }),
            Rewrite::Through { tupleset, relation } => {
                let (subjects, more) = self.direct_subjects(&Userset { relation: *tupleset, ..*userset })?;
                let set = |object: Object| Userset { object, relation: *relation };
                let objects = subjects.into_iter().filter_map(|(subject, _)| match subject {
                    Subject::Object(object) => Some(set(object)),
                    Subject::Everybody | Subject::Set(_) | Subject::Principal(_) => None,
                });
                Expanded::Through { sets: objects.collect(), more }
            }
            Rewrite::Union(operands) => Expanded::Union(
                operands
                    .iter()
                    .map(|operand| self.expand_rewrite(operand, userset))
                    .collect::<Result<_, _>>()?,
            ),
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

    /// Returns the subjects of `userset`, and whether they exceed the breadth limit.
    fn direct_subjects(&self, userset: &Userset) -> Result<(Named, bool), T::Error> {
        let (mut subjects, breadth) = (Vec::new(), self.limits.breadth as usize);
        self.tuples.subjects(userset, SubjectFilter::All, None, breadth.saturating_add(1), &mut subjects)?;
        let more = subjects.len() > breadth;
        subjects.truncate(breadth);
        let definition = self.model.get(userset.object.kind, userset.relation);
        subjects.retain(|(subject, grant)| {
            grant.holds(self.now_ms) && definition.is_some_and(|d| d.accepts(subject))
        });
        Ok((subjects, more))
    }
}
