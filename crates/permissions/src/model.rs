//! The permission model: which subjects each relation accepts, and how it derives from other relations.

use crate::tuple::{Kind, Relation, Subject, Tuple};

/// A subject type that a relation accepts in its tuples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectType {
    /// Individual principals.
    Principals,
    /// The wildcard subject, which matches every principal.
    Everybody,
    /// Usersets of this type, such as `group#member`.
    Sets(Kind, Relation),
    /// Objects of this kind, for [`Rewrite::Through`].
    Objects(Kind),
}

/// The rule that determines which subjects have a relation (Zanzibar's userset rewrite).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewrite {
    /// Subjects that a tuple of this relation names, directly or through a userset.
    Direct,
    /// Subjects that have another relation to the same object.
    Computed(Relation),
    /// Subjects that have `relation` to an object named by a tuple `object#tupleset@other`, such as editors
    /// of the parent directory.
    Through {
        /// A relation whose subjects are objects.
        tupleset: Relation,
        /// The relation required on those objects.
        relation: Relation,
    },
    /// Subjects in any operand.
    Union(Vec<Rewrite>),
    /// Subjects in both operands.
    Intersection(Box<Rewrite>, Box<Rewrite>),
    /// Subjects in the first operand but not in the second.
    Exclusion(Box<Rewrite>, Box<Rewrite>),
}

/// The definition of one relation on one kind of object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub kind: Kind,
    pub relation: Relation,
    /// The accepted subject types. Stored tuples with other subjects are ignored.
    pub accepts: Vec<SubjectType>,
    /// The rule for membership.
    pub rewrite: Rewrite,
}

/// Why a set of definitions is not a valid model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModelError {
    /// A relation is defined twice.
    #[error("{1} of {0:?} is defined twice")]
    Duplicate(Kind, Relation),
    /// A definition refers to a relation that its object kind does not have.
    #[error("{1} of {0:?} is referenced but not defined")]
    Undefined(Kind, Relation),
    /// A relation depends on its own negation.
    #[error("{1} of {0:?} depends on its own negation")]
    ExcludesItself(Kind, Relation),
}

/// A validated set of definitions.
#[derive(Debug, Clone)]
pub struct Model {
    definitions: Vec<Definition>,
}

impl Model {
    /// Validates `definitions` and builds a model from them.
    pub fn new(definitions: Vec<Definition>) -> Result<Self, ModelError> {
        let model = Self { definitions };
        for (number, current) in model.definitions.iter().enumerate() {
            let (kind, relation) = (current.kind, current.relation);
            if model.definitions.iter().take(number).any(|d| (d.kind, d.relation) == (kind, relation)) {
                return Err(ModelError::Duplicate(kind, relation));
            }
            let mut missing = None;
            current.rewrite.leaves(true, &mut |leaf, _| {
                let referenced = match leaf {
                    Rewrite::Computed(relation) => *relation,
                    Rewrite::Through { tupleset, .. } => *tupleset,
                    _ => return,
                };
                if model.get(kind, referenced).is_none() {
                    missing = Some(ModelError::Undefined(kind, referenced));
                }
            });
            if let Some(error) = missing {
                return Err(error);
            }
            // Without cycles through an exclusion, the answer is unique and can be found by evaluating the
            // excluded side first.
            let excluded = model.dependencies(current).into_iter().filter(|(_, positive)| !positive);
            if excluded.map(|(to, _)| to).any(|to| model.reaches(to, (kind, relation))) {
                return Err(ModelError::ExcludesItself(kind, relation));
            }
        }
        Ok(model)
    }

    /// Returns the definition of `relation` on objects of `kind`.
    pub fn get(&self, kind: Kind, relation: Relation) -> Option<&Definition> {
        self.definitions.iter().find(|d| d.kind == kind && d.relation == relation)
    }

    pub fn definitions(&self) -> &[Definition] {
        &self.definitions
    }

    /// Returns true if the model accepts `tuple`. Callers should refuse to store any other tuple.
    pub fn accepts(&self, tuple: &Tuple) -> bool {
        self.get(tuple.userset.object.kind, tuple.userset.relation).is_some_and(|d| d.accepts(&tuple.subject))
    }

    /// Returns the relations that a definition depends on, each with true if it grants and false if it
    /// excludes.
    fn dependencies(&self, current: &Definition) -> Vec<((Kind, Relation), bool)> {
        let mut found = Vec::new();
        current.rewrite.leaves(true, &mut |leaf, positive| match leaf {
            Rewrite::Direct => {
                found.extend(current.accepts.iter().filter_map(|subject_type| match subject_type {
                    SubjectType::Sets(kind, relation) => Some(((*kind, *relation), positive)),
                    SubjectType::Principals | SubjectType::Everybody | SubjectType::Objects(_) => None,
                }))
            }
            Rewrite::Computed(relation) => found.push(((current.kind, *relation), positive)),
            Rewrite::Through { tupleset, relation } => {
                let through =
                    self.get(current.kind, *tupleset).map(|d| d.accepts.as_slice()).unwrap_or_default();
                found.extend(through.iter().filter_map(|subject_type| match subject_type {
                    SubjectType::Objects(kind) => Some(((*kind, *relation), positive)),
                    SubjectType::Principals | SubjectType::Everybody | SubjectType::Sets(..) => None,
                }));
            }
            Rewrite::Union(_) | Rewrite::Intersection(..) | Rewrite::Exclusion(..) => {}
        });
        found
    }

    fn reaches(&self, from: (Kind, Relation), to: (Kind, Relation)) -> bool {
        let mut seen = vec![from];
        let mut next = 0;
        while let Some(at) = seen.get(next).copied() {
            if at == to {
                return true;
            }
            next += 1;
            let Some(definition) = self.get(at.0, at.1) else { continue };
            for (dependency, _) in self.dependencies(definition) {
                if !seen.contains(&dependency) {
                    seen.push(dependency);
                }
            }
        }
        false
    }
}

impl Definition {
    /// Returns true if tuples of this relation may name `subject`.
    pub fn accepts(&self, subject: &Subject) -> bool {
        let subject_type = match subject {
            Subject::Everybody => SubjectType::Everybody,
            Subject::Set(set) => SubjectType::Sets(set.object.kind, set.relation),
            Subject::Object(object) => SubjectType::Objects(object.kind),
            Subject::Principal(_) => SubjectType::Principals,
        };
        self.accepts.contains(&subject_type)
    }
}

impl Rewrite {
    /// Calls `each` for every leaf of the expression, with true if the leaf grants and false if it is inside
    /// an exclusion.
    pub(crate) fn leaves<'r>(&'r self, positive: bool, each: &mut impl FnMut(&'r Rewrite, bool)) {
        match self {
            Self::Direct | Self::Computed(_) | Self::Through { .. } => each(self, positive),
            Self::Union(operands) => operands.iter().for_each(|operand| operand.leaves(positive, each)),
            Self::Intersection(left, right) => {
                left.leaves(positive, each);
                right.leaves(positive, each);
            }
            Self::Exclusion(left, right) => {
                left.leaves(positive, each);
                // A doubly excluded leaf stays negative, because it must still be evaluated first.
                right.leaves(false, each);
            }
        }
    }
}

/// Returns Haystore's model. An owner is an editor, and an editor is a viewer. Entries inherit from their
/// directory or namespace. Groups can contain groups and tenants.
///
/// # Errors
/// Never fails in practice; a test builds the model.
pub fn haystore() -> Result<Model, ModelError> {
    use Rewrite::{Computed, Direct, Through, Union};
    let members = SubjectType::Sets(Kind::Group, Relation::MEMBER);
    let tenant_members = SubjectType::Sets(Kind::Tenant, Relation::MEMBER);
    let grantees = vec![SubjectType::Principals, members, tenant_members];
    let define = |kind, relation, accepts, rewrite| Definition { kind, relation, accepts, rewrite };
    let mut definitions = vec![
        define(Kind::Tenant, Relation::MEMBER, vec![SubjectType::Principals], Direct),
        define(Kind::Group, Relation::MEMBER, grantees.clone(), Direct),
        define(
            Kind::Entry,
            Relation::PARENT,
            vec![SubjectType::Objects(Kind::Entry), SubjectType::Objects(Kind::Namespace)],
            Direct,
        ),
    ];
    let relations_with_stronger = [
        (Relation::OWNER, None),
        (Relation::EDITOR, Some(Relation::OWNER)),
        (Relation::VIEWER, Some(Relation::EDITOR)),
    ];
    for (relation, implied_by) in relations_with_stronger {
        let mut accepts = grantees.clone();
        if relation == Relation::VIEWER {
            // Public access is read-only: otherwise any caller could overwrite or delete the files.
            accepts.push(SubjectType::Everybody);
        }
        let local: Vec<Rewrite> = [Direct].into_iter().chain(implied_by.map(Computed)).collect();
        let mut inherited = local.clone();
        inherited.push(Through { tupleset: Relation::PARENT, relation });
        definitions.push(define(Kind::Namespace, relation, accepts.clone(), Union(local)));
        definitions.push(define(Kind::Entry, relation, accepts, Union(inherited)));
    }
    Model::new(definitions)
}
