//! Lists a principal's objects or an object's subjects. Both collect a superset of candidates from the
//! tuples, then check each one.

use std::collections::BTreeSet;

use crate::check::{Checker, Decision, Permissions, Who};
use crate::model::Rewrite;
use crate::tuple::{Grant, Held, Id, Kind, Object, Relation, Subject, Tuples, Userset, Which};

/// Number of tuples read per page.
const PAGE: usize = 256;

/// The objects to which a principal has a relation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObjectsFound {
    /// Sorted by id.
    pub objects: Vec<Object>,
    /// False if a limit was reached and objects may be missing.
    pub complete: bool,
}

/// The subjects that have a relation to an object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SubjectsFound {
    /// True if everyone except the principals in `except` has the relation.
    pub everybody: bool,
    /// Principals that are named in tuples and have the relation, sorted by id.
    pub principals: Vec<Id>,
    /// The excluded principals, if `everybody` is set.
    pub except: Vec<Id>,
    /// False if a limit was reached and subjects may be missing.
    pub complete: bool,
}

/// A traversal of the tuple graph that visits each node once.
struct Walk<N> {
    met: BTreeSet<N>,
    open: Vec<N>,
    reads_left: u32,
    complete: bool,
}

impl<N: Ord + Copy> Walk<N> {
    fn new(reads_left: u32) -> Self {
        Self { met: BTreeSet::new(), open: Vec::new(), reads_left, complete: true }
    }

    fn meet(&mut self, one: N) {
        if self.met.insert(one) {
            self.open.push(one);
        }
    }

    /// Reads all pages, within the read budget. `read` receives the last item of the previous page.
    fn pages<R: Copy, E>(
        &mut self,
        mut read: impl FnMut(Option<&R>, usize, &mut Vec<(R, Grant)>) -> Result<(), E>,
        mut each: impl FnMut(&mut Self, R, Grant),
    ) -> Result<(), E> {
        let (mut page, mut after) = (Vec::new(), None);
        loop {
            // Each lookup costs one read, even if it finds nothing.
            let max = PAGE.min(self.reads_left.saturating_sub(1) as usize);
            if max == 0 {
                self.complete = false;
                return Ok(());
            }
            page.clear();
            read(after.as_ref(), max, &mut page)?;
            self.reads_left = self.reads_left.saturating_sub(1 + page.len() as u32);
            let is_last = page.len() < max;
            after = page.last().map(|(one, _)| *one);
            for (one, grant) in page.drain(..) {
                each(self, one, grant);
            }
            if is_last {
                return Ok(());
            }
        }
    }
}

impl<T: Held + ?Sized> Permissions<'_, T> {
    /// Lists the objects of `kind` that are reachable through tuples and to which `principal` has `relation`.
    ///
    /// The read limit applies once to collecting candidates and once to all checks together.
    pub fn list_objects(
        &self,
        principal: Id,
        kind: Kind,
        relation: Relation,
    ) -> Result<ObjectsFound, T::Error> {
        let mut walk = Walk::new(self.limits.reads);
        for subject in [Subject::Principal(principal), Subject::Everybody] {
            self.meet_held(&mut walk, &subject, None)?;
        }
        while let Some(of) = walk.open.pop() {
            self.meet_held(&mut walk, &Subject::Set(of), None)?;
            for definition in self.model.definitions() {
                let mut given = Vec::new();
                definition.rewrite.leaves(true, &mut |leaf, positive| match leaf {
                    _ if !positive => {}
                    Rewrite::Computed(from) if definition.kind == of.object.kind && *from == of.relation => {
                        walk.meet(Userset { relation: definition.relation, ..of });
                    }
                    Rewrite::Through { by, relation } if *relation == of.relation => given.push(*by),
                    _ => {}
                });
                for by in given {
                    let through = Some((by, definition.relation));
                    self.meet_held(&mut walk, &Subject::Object(of.object), through)?;
                }
            }
        }
        let mut checker = Checker::new(self, Who::Principal(principal));
        let mut found = ObjectsFound { objects: Vec::new(), complete: walk.complete };
        let wanted = |of: &&Userset| of.object.kind == kind && of.relation == relation;
        for of in walk.met.iter().filter(wanted) {
            match checker.check(of)? {
                Decision::Allowed => found.objects.push(of.object),
                Decision::Denied => {}
                Decision::Undecided => found.complete = false,
            }
        }
        Ok(found)
    }

    /// Visits the usersets whose tuples name `subject`. With `through`, follows only tuples of the first
    /// relation and visits the second relation on their objects.
    fn meet_held(
        &self,
        walk: &mut Walk<Userset>,
        subject: &Subject,
        through: Option<(Relation, Relation)>,
    ) -> Result<(), T::Error> {
        walk.pages(
            |after, max, page| self.tuples.held(subject, after, max, page),
            |walk, of, grant| match through {
                _ if !grant.holds(self.now_ms) => {}
                None => walk.meet(of),
                Some((by, relation)) if of.relation == by => walk.meet(Userset { relation, ..of }),
                Some(_) => {}
            },
        )
    }
}

impl<T: Tuples + ?Sized> Permissions<'_, T> {
    /// Lists the members of `of`.
    ///
    /// The read limit applies once to collecting candidates and once to all checks together.
    pub fn list_subjects(&self, of: &Userset) -> Result<SubjectsFound, T::Error> {
        let (mut walk, mut named) = (Walk::new(self.limits.reads), BTreeSet::new());
        walk.meet(*of);
        while let Some(of) = walk.open.pop() {
            let Some(definition) = self.model.get(of.object.kind, of.relation) else { continue };
            let mut leaves = Vec::new();
            // Follow excluded branches too: they supply the exceptions when everyone else has the relation.
            definition.rewrite.leaves(true, &mut |leaf, _| leaves.push(leaf));
            for leaf in leaves {
                match leaf {
                    Rewrite::Direct => self.meet_subjects(&mut walk, &of, |walk, subject| match subject {
                        Subject::Principal(id) => {
                            named.insert(id);
                        }
                        Subject::Set(set) => walk.meet(set),
                        Subject::Everybody | Subject::Object(_) => {}
                    })?,
                    Rewrite::Computed(relation) => walk.meet(Userset { relation: *relation, ..of }),
                    Rewrite::Through { by, relation } => {
                        let through = Userset { relation: *by, ..of };
                        self.meet_subjects(&mut walk, &through, |walk, subject| {
                            if let Subject::Object(object) = subject {
                                walk.meet(Userset { object, relation: *relation });
                            }
                        })?;
                    }
                    Rewrite::Union(_) | Rewrite::Intersection(..) | Rewrite::Exclusion(..) => {}
                }
            }
        }
        self.checked(of, named, walk.complete)
    }

    fn meet_subjects(
        &self,
        walk: &mut Walk<Userset>,
        of: &Userset,
        mut each: impl FnMut(&mut Walk<Userset>, Subject),
    ) -> Result<(), T::Error> {
        walk.pages(
            |after, max, page| self.tuples.subjects(of, Which::All, after, max, page),
            |walk, subject, grant| {
                if grant.holds(self.now_ms) {
                    each(walk, subject);
                }
            },
        )
    }

    fn checked(&self, of: &Userset, named: BTreeSet<Id>, complete: bool) -> Result<SubjectsFound, T::Error> {
        let mut found = SubjectsFound { complete, ..SubjectsFound::default() };
        let mut reads_left = self.limits.reads;
        let mut check = |who| {
            let mut checker = Checker::new(self, who);
            checker.reads_left = reads_left;
            let decision = checker.check(of);
            reads_left = checker.reads_left;
            decision
        };
        let stranger = check(Who::Stranger)?;
        for id in named {
            match check(Who::Principal(id))? {
                Decision::Allowed => found.principals.push(id),
                Decision::Denied => found.except.push(id),
                Decision::Undecided => found.complete = false,
            }
        }
        found.complete &= stranger != Decision::Undecided;
        // An incomplete result may lack excluded principals, so it must not claim `everybody`.
        found.everybody = stranger.is_allowed() && found.complete;
        if !found.everybody {
            found.except.clear();
        }
        Ok(found)
    }
}
