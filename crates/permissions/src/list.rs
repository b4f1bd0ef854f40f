//! Lists a principal's objects or an object's subjects. Both collect a superset of candidates from the
//! tuples, then check each one.

use std::collections::BTreeSet;

use crate::check::{Checker, Decision, Permissions, QuerySubject};
use crate::model::Rewrite;
use crate::tuple::{
    Grant, Id, Kind, Object, Relation, ReverseTuples, Subject, SubjectFilter, Tuples, Userset,
};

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
    visited: BTreeSet<N>,
    pending: Vec<N>,
    reads_left: u32,
    complete: bool,
}

impl<N: Ord + Copy> Walk<N> {
    fn new(reads_left: u32) -> Self {
        Self { visited: BTreeSet::new(), pending: Vec::new(), reads_left, complete: true }
    }

    fn visit(&mut self, item: N) {
        if self.visited.insert(item) {
            self.pending.push(item);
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
            after = page.last().map(|(item, _)| *item);
            for (item, grant) in page.drain(..) {
                each(self, item, grant);
            }
            if is_last {
                return Ok(());
            }
        }
    }
}

impl<T: ReverseTuples + ?Sized> Permissions<'_, T> {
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
            self.visit_usersets_of(&mut walk, &subject, None)?;
        }
        while let Some(userset) = walk.pending.pop() {
            self.visit_usersets_of(&mut walk, &Subject::Set(userset), None)?;
            for definition in self.model.definitions() {
                let mut tuplesets = Vec::new();
                definition.rewrite.leaves(true, &mut |leaf, positive| match leaf {
                    _ if !positive => {}
                    Rewrite::Computed(from)
                        if definition.kind == userset.object.kind && *from == userset.relation =>
                    {
                        walk.visit(Userset { relation: definition.relation, ..userset });
                    }
                    Rewrite::Through { tupleset, relation } if *relation == userset.relation => {
                        tuplesets.push(*tupleset)
                    }
                    _ => {}
                });
                for tupleset in tuplesets {
                    let through = Some((tupleset, definition.relation));
                    self.visit_usersets_of(&mut walk, &Subject::Object(userset.object), through)?;
                }
            }
        }
        let mut checker = Checker::new(self, QuerySubject::Principal(principal));
        let mut found = ObjectsFound { objects: Vec::new(), complete: walk.complete };
        let selected = |userset: &&Userset| userset.object.kind == kind && userset.relation == relation;
        for userset in walk.visited.iter().filter(selected) {
            match checker.check(userset)? {
                Decision::Allowed => found.objects.push(userset.object),
                Decision::Denied => {}
                Decision::Undecided => found.complete = false,
            }
        }
        Ok(found)
    }

    /// Visits the usersets whose tuples name `subject`. With `through`, follows only tuples of the first
    /// relation and visits the second relation on their objects.
    fn visit_usersets_of(
        &self,
        walk: &mut Walk<Userset>,
        subject: &Subject,
        through: Option<(Relation, Relation)>,
    ) -> Result<(), T::Error> {
        walk.pages(
            |after, max, page| self.tuples.usersets_of(subject, after, max, page),
            |walk, userset, grant| match through {
                _ if !grant.holds(self.now_ms) => {}
                None => walk.visit(userset),
                Some((tupleset, relation)) if userset.relation == tupleset => {
                    walk.visit(Userset { relation, ..userset })
                }
                Some(_) => {}
            },
        )
    }
}

impl<T: Tuples + ?Sized> Permissions<'_, T> {
    /// Lists the members of `userset`.
    ///
    /// The read limit applies once to collecting candidates and once to all checks together.
    pub fn list_subjects(&self, userset: &Userset) -> Result<SubjectsFound, T::Error> {
        let (mut walk, mut candidates) = (Walk::new(self.limits.reads), BTreeSet::new());
        walk.visit(*userset);
        while let Some(userset) = walk.pending.pop() {
            let Some(definition) = self.model.get(userset.object.kind, userset.relation) else { continue };
            let mut leaves = Vec::new();
            // Follow excluded branches too: they supply the exceptions when everyone else has the relation.
            definition.rewrite.leaves(true, &mut |leaf, _| leaves.push(leaf));
            for leaf in leaves {
                match leaf {
                    Rewrite::Direct => {
                        self.visit_subjects(&mut walk, &userset, |walk, subject| match subject {
                            Subject::Principal(id) => {
                                candidates.insert(id);
                            }
                            Subject::Set(set) => walk.visit(set),
                            Subject::Everybody | Subject::Object(_) => {}
                        })?
                    }
                    Rewrite::Computed(relation) => walk.visit(Userset { relation: *relation, ..userset }),
                    Rewrite::Through { tupleset, relation } => {
                        let through = Userset { relation: *tupleset, ..userset };
                        self.visit_subjects(&mut walk, &through, |walk, subject| {
                            if let Subject::Object(object) = subject {
                                walk.visit(Userset { object, relation: *relation });
                            }
                        })?;
                    }
                    Rewrite::Union(_) | Rewrite::Intersection(..) | Rewrite::Exclusion(..) => {}
                }
            }
        }
        self.check_candidates(userset, candidates, walk.complete)
    }

    fn visit_subjects(
        &self,
        walk: &mut Walk<Userset>,
        userset: &Userset,
        mut each: impl FnMut(&mut Walk<Userset>, Subject),
    ) -> Result<(), T::Error> {
        walk.pages(
            |after, max, page| self.tuples.subjects(userset, SubjectFilter::All, after, max, page),
            |walk, subject, grant| {
                if grant.holds(self.now_ms) {
                    each(walk, subject);
                }
            },
        )
    }

    fn check_candidates(
        &self,
        userset: &Userset,
        candidates: BTreeSet<Id>,
        complete: bool,
    ) -> Result<SubjectsFound, T::Error> {
        let mut found = SubjectsFound { complete, ..SubjectsFound::default() };
        let mut reads_left = self.limits.reads;
        let mut check = |subject| {
            let mut checker = Checker::new(self, subject);
            checker.reads_left = reads_left;
            let decision = checker.check(userset);
            reads_left = checker.reads_left;
            decision
        };
        let unnamed = check(QuerySubject::Unnamed)?;
        for id in candidates {
            match check(QuerySubject::Principal(id))? {
                Decision::Allowed => found.principals.push(id),
                Decision::Denied => found.except.push(id),
                Decision::Undecided => found.complete = false,
            }
        }
        found.complete &= unnamed != Decision::Undecided;
        // An incomplete result may lack excluded principals, so it must not claim `everybody`.
        found.everybody = unnamed.is_allowed() && found.complete;
        if !found.everybody {
            found.except.clear();
        }
        Ok(found)
    }
}
