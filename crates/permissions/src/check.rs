//! Checks whether a principal has a relation to an object.

use std::collections::HashMap;

use crate::goals::{Search, Truth};
use crate::model::{Definition, Model, Rewrite, SubjectType};
use crate::tuple::{Grant, Id, Subject, SubjectFilter, Tuple, Tuples, Userset};

/// Number of subjects read per page.
const PAGE: usize = 64;

/// Limits on the work for one query. Tuples beyond a limit never grant access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum steps from the object to the principal. Each parent directory, nested group and computed
    /// relation is one step.
    pub depth: u32,
    /// Maximum number of sets and objects among the subjects of one `object#relation`.
    pub breadth: u32,
    /// Read budget of one query. Each lookup and each tuple read costs one.
    pub reads: u32,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The subject has the relation.
    Allowed,
    /// The subject does not have the relation.
    Denied,
    /// A limit was reached before the answer was certain. Callers must treat this as denied.
    Undecided,
}

impl Decision {
    /// Returns true only for `Allowed`.
    pub fn is_allowed(self) -> bool {
        self == Self::Allowed
    }
}

/// The inputs needed to evaluate permission queries.
pub struct Permissions<'a, T: ?Sized> {
    /// The relation definitions.
    pub model: &'a Model,
    /// The source of tuples.
    pub tuples: &'a T,
    /// Current time in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Limits for each query.
    pub limits: Limits,
}

impl<T: Tuples + ?Sized> Permissions<'_, T> {
    /// Checks whether `principal` is a member of `userset`.
    pub fn check(&self, principal: Id, userset: &Userset) -> Result<Decision, T::Error> {
        Checker::new(self, QuerySubject::Principal(principal)).check(userset)
    }

    /// Checks `principal` against each of `sets`. Shared dependencies are looked up once, and each set gets
    /// its own read budget.
    pub fn check_all(&self, principal: Id, sets: &[Userset]) -> Result<Vec<Decision>, T::Error> {
        let mut checker = Checker::new(self, QuerySubject::Principal(principal));
        let each = sets.iter().map(|userset| {
            checker.reads_left = self.limits.reads;
            checker.check(userset)
        });
        each.collect()
    }
}

/// The subject of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuerySubject {
    Principal(Id),
    /// A principal that no tuple names.
    Unnamed,
}

/// Evaluates queries about one subject in one snapshot.
pub(crate) struct Checker<'a, T: ?Sized> {
    model: &'a Model,
    tuples: &'a T,
    now_ms: u64,
    limits: Limits,
    subject_queried: QuerySubject,
    /// Cache of definite results.
    known: HashMap<Userset, bool>,
    pub(crate) reads_left: u32,
}

impl<'a, T: Tuples + ?Sized> Checker<'a, T> {
    pub(crate) fn new(from: &Permissions<'a, T>, subject_queried: QuerySubject) -> Self {
        Self {
            model: from.model,
            tuples: from.tuples,
            now_ms: from.now_ms,
            limits: from.limits,
            subject_queried,
            known: HashMap::new(),
            reads_left: from.limits.reads,
        }
    }

    pub(crate) fn check(&mut self, userset: &Userset) -> Result<Decision, T::Error> {
        let mut search = Search::default();
        let root = search.goal(self, userset, 0);
        Ok(match self.solve(search, root)? {
            Truth::Yes => Decision::Allowed,
            Truth::No => Decision::Denied,
            Truth::Unknown => Decision::Undecided,
        })
    }

    /// Fully evaluates `rewrite` for `userset` in a separate search. Used for the excluded side of an
    /// exclusion, which must be final. Recursion is bounded by the nesting of exclusions, which cannot be
    /// cyclic in a valid model, and by [`Limits::depth`].
    pub(crate) fn evaluate_fully(
        &mut self,
        rewrite: &'a Rewrite,
        userset: &Userset,
        depth: u32,
    ) -> Result<Truth, T::Error> {
        if depth > self.limits.depth {
            return Ok(Truth::Unknown);
        }
        let mut search = Search::default();
        let root = search.union_node(depth);
        search.add_input(self, rewrite, userset, root)?;
        self.solve(search, root)
    }

    fn solve(&mut self, mut search: Search<'a>, root: u32) -> Result<Truth, T::Error> {
        let truth = search.solve(self, root)?;
        // Unknown results are not cached: a query that starts closer to them may resolve them.
        self.known.extend(search.definite_results());
        Ok(truth)
    }

    pub(crate) fn known(&self, userset: &Userset) -> Option<bool> {
        self.known.get(userset).copied()
    }

    pub(crate) fn definition(&self, userset: &Userset) -> Option<&'a Definition> {
        self.model.get(userset.object.kind, userset.relation)
    }

    pub(crate) fn is_too_deep(&self, depth: u32) -> bool {
        depth > self.limits.depth
    }

    fn spend(&mut self, reads: usize) -> bool {
        let reads = u32::try_from(reads).unwrap_or(u32::MAX);
        let enough = self.reads_left >= reads;
        self.reads_left = self.reads_left.saturating_sub(reads);
        enough
    }

    /// Checks whether a tuple of `userset` names the subject directly.
    pub(crate) fn is_named(&mut self, definition: &Definition, userset: &Userset) -> Result<Truth, T::Error> {
        let QuerySubject::Principal(id) = self.subject_queried else { return Ok(Truth::No) };
        if !definition.accepts.contains(&SubjectType::Principals) {
            return Ok(Truth::No);
        }
        if !self.spend(1) {
            return Ok(Truth::Unknown);
        }
        let found = self.tuples.find(&Tuple { userset: *userset, subject: Subject::Principal(id) })?;
        Ok(if found.is_some_and(|grant| grant.holds(self.now_ms)) { Truth::Yes } else { Truth::No })
    }

    /// Returns the sets and objects that tuples of `userset` name, and whether the list is complete.
    pub(crate) fn sets(
        &mut self,
        definition: &Definition,
        userset: &Userset,
    ) -> Result<(Vec<Subject>, bool), T::Error> {
        let mut found = Vec::new();
        if definition.accepts.iter().all(|subject_type| *subject_type == SubjectType::Principals) {
            return Ok((found, true));
        }
        let (now_ms, breadth) = (self.now_ms, self.limits.breadth as usize);
        let mut page: Vec<(Subject, Grant)> = Vec::new();
        let (mut after, mut seen) = (None, 0);
        loop {
            // Read one more than the limit, to detect whether it is exceeded.
            let max = PAGE.min(breadth.saturating_add(1).saturating_sub(seen));
            page.clear();
            self.tuples.subjects(userset, SubjectFilter::Sets, after.as_ref(), max, &mut page)?;
            seen += page.len();
            let in_limits = self.spend(1 + page.len()) && seen <= breadth;
            let valid =
                page.iter().filter(|(subject, grant)| grant.holds(now_ms) && definition.accepts(subject));
            found.extend(valid.map(|(subject, _)| *subject));
            if !in_limits {
                // The tuples read so far still count.
                found.truncate(breadth);
                return Ok((found, false));
            }
            if page.len() < max {
                return Ok((found, true));
            }
            after = page.last().map(|(subject, _)| *subject);
        }
    }
}
