//! What relations mean: which subjects they take, and how they follow from others.

use crate::tuple::{Kind, Relation, Subject, Tuple};

/// A kind of subject that a relation takes in tuples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// Single principals.
    Principals,
    /// Everybody at once.
    Everybody,
    /// Sets of this kind, as `group#member`.
    Sets(Kind, Relation),
    /// Objects of this kind, for [`Rewrite::Through`].
    Objects(Kind),
}

/// Who has a relation to an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewrite {
    /// Whom a tuple of this relation names, or a set in one.
    Direct,
    /// Who has another relation to the same object.
    Computed(Relation),
    /// Who has `relation` to an object that a tuple `object#by@other` names: an editor of the directory.
    Through {
        /// A relation whose subjects are objects.
        by: Relation,
        /// The relation to those.
        relation: Relation,
    },
    /// Any of these.
    Union(Vec<Rewrite>),
    /// Both.
    Intersection(Box<Rewrite>, Box<Rewrite>),
    /// The first but not the second.
    Exclusion(Box<Rewrite>, Box<Rewrite>),
}

/// What a relation to one kind of object means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// To what.
    pub kind: Kind,
    /// Which relation.
    pub relation: Relation,
    /// Whom its tuples may name. Others don't count, even where they are stored.
    pub takes: Vec<Taken>,
    /// Who has it.
    pub rewrite: Rewrite,
}

/// Why definitions make no model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModelError {
    /// Two definitions of one relation.
    #[error("{1} of {0:?} is defined twice")]
    Twice(Kind, Relation),
    /// A definition names a relation that the object does not have.
    #[error("{1} of {0:?} is named but not defined")]
    Undefined(Kind, Relation),
    /// Somebody would have a relation exactly if he had it not.
    #[error("{1} of {0:?} excludes what follows from itself")]
    ExcludesItself(Kind, Relation),
}

/// Definitions that fit together.
#[derive(Debug, Clone)]
pub struct Model {
    definitions: Vec<Definition>,
}

impl Model {
    /// Checks the definitions.
    ///
    /// # Errors
    /// [`ModelError`].
    pub fn new(definitions: Vec<Definition>) -> Result<Self, ModelError> {
        let model = Self { definitions };
        for (number, one) in model.definitions.iter().enumerate() {
            let (kind, relation) = (one.kind, one.relation);
            if model.definitions.iter().take(number).any(|d| (d.kind, d.relation) == (kind, relation)) {
                return Err(ModelError::Twice(kind, relation));
            }
            let mut missing = None;
            one.rewrite.leaves(true, &mut |leaf, _| {
                let named = match leaf {
                    Rewrite::Computed(relation) => *relation,
                    Rewrite::Through { by, .. } => *by,
                    _ => return,
                };
                if model.get(kind, named).is_none() {
                    missing = Some(ModelError::Undefined(kind, named));
                }
            });
            if let Some(error) = missing {
                return Err(error);
            }
            // Only so is there one answer, and one that can be found by settling the excluded side first.
            let excluded = model.leads_to(one).into_iter().filter(|(_, positive)| !positive);
            if excluded.map(|(to, _)| to).any(|to| model.reaches(to, (kind, relation))) {
                return Err(ModelError::ExcludesItself(kind, relation));
            }
        }
        Ok(model)
    }

    /// What a relation to such an object means.
    pub fn get(&self, kind: Kind, relation: Relation) -> Option<&Definition> {
        self.definitions.iter().find(|d| d.kind == kind && d.relation == relation)
    }

    /// All definitions.
    pub fn definitions(&self) -> &[Definition] {
        &self.definitions
    }

    /// Whether the tuple means anything. Others are to be refused when somebody makes them.
    pub fn takes(&self, tuple: &Tuple) -> bool {
        self.get(tuple.of.object.kind, tuple.of.relation).is_some_and(|d| d.takes(&tuple.subject))
    }

    /// The relations on which a definition depends, and whether they give (or take away).
    fn leads_to(&self, one: &Definition) -> Vec<((Kind, Relation), bool)> {
        let mut found = Vec::new();
        one.rewrite.leaves(true, &mut |leaf, positive| match leaf {
            Rewrite::Direct => found.extend(one.takes.iter().filter_map(|taken| match taken {
                Taken::Sets(kind, relation) => Some(((*kind, *relation), positive)),
                Taken::Principals | Taken::Everybody | Taken::Objects(_) => None,
            })),
            Rewrite::Computed(relation) => found.push(((one.kind, *relation), positive)),
            Rewrite::Through { by, relation } => {
                let through = self.get(one.kind, *by).map(|d| d.takes.as_slice()).unwrap_or_default();
                found.extend(through.iter().filter_map(|taken| match taken {
                    Taken::Objects(kind) => Some(((*kind, *relation), positive)),
                    Taken::Principals | Taken::Everybody | Taken::Sets(..) => None,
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
            for (further, _) in self.leads_to(definition) {
                if !seen.contains(&further) {
                    seen.push(further);
                }
            }
        }
        false
    }
}

impl Definition {
    /// Whether its tuples may name `subject`.
    pub fn takes(&self, subject: &Subject) -> bool {
        let wanted = match subject {
            Subject::Everybody => Taken::Everybody,
            Subject::Set(set) => Taken::Sets(set.object.kind, set.relation),
            Subject::Object(object) => Taken::Objects(object.kind),
            Subject::Principal(_) => Taken::Principals,
        };
        self.takes.contains(&wanted)
    }
}

impl Rewrite {
    /// Calls `each` with what is no operation, and with whether it gives.
    pub(crate) fn leaves<'r>(&'r self, positive: bool, each: &mut impl FnMut(&'r Rewrite, bool)) {
        match self {
            Self::Direct | Self::Computed(_) | Self::Through { .. } => each(self, positive),
            Self::Union(of) => of.iter().for_each(|one| one.leaves(positive, each)),
            Self::Intersection(left, right) => {
                left.leaves(positive, each);
                right.leaves(positive, each);
            }
            Self::Exclusion(left, right) => {
                left.leaves(positive, each);
                // What is excluded from the excluded still must be settled before.
                right.leaves(false, each);
            }
        }
    }
}

/// What relations mean in Haystore: an owner is an editor, an editor a viewer; directories and namespaces pass their rights down to what
/// is in them; groups and tenants may be in groups.
///
/// # Errors
/// None: a test makes it.
pub fn haystore() -> Result<Model, ModelError> {
    use Rewrite::{Computed, Direct, Through, Union};
    let members = Taken::Sets(Kind::Group, Relation::MEMBER);
    let of_tenants = Taken::Sets(Kind::Tenant, Relation::MEMBER);
    let who = vec![Taken::Principals, members, of_tenants];
    let define = |kind, relation, takes, rewrite| Definition { kind, relation, takes, rewrite };
    let mut definitions = vec![
        define(Kind::Tenant, Relation::MEMBER, vec![Taken::Principals], Direct),
        define(Kind::Group, Relation::MEMBER, who.clone(), Direct),
        define(
            Kind::Entry,
            Relation::PARENT,
            vec![Taken::Objects(Kind::Entry), Taken::Objects(Kind::Namespace)],
            Direct,
        ),
    ];
    let stronger = [
        (Relation::OWNER, None),
        (Relation::EDITOR, Some(Relation::OWNER)),
        (Relation::VIEWER, Some(Relation::EDITOR)),
    ];
    for (relation, implied_by) in stronger {
        let mut takes = who.clone();
        if relation == Relation::VIEWER {
            // Whoever lets everybody write has no tree for long.
            takes.push(Taken::Everybody);
        }
        let here: Vec<Rewrite> = [Direct].into_iter().chain(implied_by.map(Computed)).collect();
        let mut passed = here.clone();
        passed.push(Through { by: Relation::PARENT, relation });
        definitions.push(define(Kind::Namespace, relation, takes.clone(), Union(here)));
        definitions.push(define(Kind::Entry, relation, takes, Union(passed)));
    }
    Model::new(definitions)
}
