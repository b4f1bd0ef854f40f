//! Whether somebody has a relation to an object.

use std::collections::HashMap;

use crate::goals::{Run, Truth};
use crate::model::{Definition, Model, Rewrite, Taken};
use crate::tuple::{Grant, Id, Subject, Tuple, Tuples, Userset, Which};

/// Subjects that are read at once.
const PAGE: usize = 64;

/// How far a question is followed. Where one of these is reached, nobody gets anything from what lies beyond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Steps from the object to whoever asks: each directory above it, each group in a group, each relation that follows from another.
    pub depth: u32,
    /// Sets and objects that the tuples of one relation to one object name.
    pub breadth: u32,
    /// Tuples that are read for one question, and looks for more.
    pub reads: u32,
}

/// What came of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The subject has the relation.
    Allowed,
    /// It has not.
    Denied,
    /// A limit was reached before that was certain. To be treated as denied.
    Undecided,
}

impl Decision {
    /// Whether the subject may.
    pub fn is_allowed(self) -> bool {
        self == Self::Allowed
    }
}

/// All that questions are answered from.
pub struct Permissions<'a, T: ?Sized> {
    /// What relations mean.
    pub model: &'a Model,
    /// Where tuples are read.
    pub tuples: &'a T,
    /// The time, in ms since 1970.
    pub now_ms: u64,
    /// How far each question is followed.
    pub limits: Limits,
}

impl<T: Tuples + ?Sized> Permissions<'_, T> {
    /// Whether `principal` is in `of`.
    ///
    /// # Errors
    /// When tuples can't be read.
    pub fn check(&self, principal: Id, of: &Userset) -> Result<Decision, T::Error> {
        Checker::new(self, Who::Principal(principal)).check(of)
    }

    /// Whether `principal` is in each of `sets`. What several of them depend on is looked up once; the limit of reads is for each.
    ///
    /// # Errors
    /// When tuples can't be read.
    pub fn check_all(&self, principal: Id, sets: &[Userset]) -> Result<Vec<Decision>, T::Error> {
        let mut checker = Checker::new(self, Who::Principal(principal));
        let each = sets.iter().map(|of| {
            checker.reads_left = self.limits.reads;
            checker.check(of)
        });
        each.collect()
    }
}

/// Whom a question is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Who {
    Principal(Id),
    /// One whom no tuple names.
    Stranger,
}

/// Answers questions about one subject in one snapshot.
pub(crate) struct Checker<'a, T: ?Sized> {
    model: &'a Model,
    tuples: &'a T,
    now_ms: u64,
    limits: Limits,
    who: Who,
    /// What is certain.
    known: HashMap<Userset, bool>,
    pub(crate) reads_left: u32,
}

impl<'a, T: Tuples + ?Sized> Checker<'a, T> {
    pub(crate) fn new(from: &Permissions<'a, T>, who: Who) -> Self {
        Self {
            model: from.model,
            tuples: from.tuples,
            now_ms: from.now_ms,
            limits: from.limits,
            who,
            known: HashMap::new(),
            reads_left: from.limits.reads,
        }
    }

    pub(crate) fn check(&mut self, of: &Userset) -> Result<Decision, T::Error> {
        let mut run = Run::default();
        let root = run.goal(self, of, 0);
        Ok(match self.solve(run, root)? {
            Truth::Yes => Decision::Allowed,
            Truth::No => Decision::Denied,
            Truth::Unknown => Decision::Undecided,
        })
    }

    /// Whether the subject is in what `rewrite` gives for `of`, all of it followed: for what is excluded, which must be certain.
    /// Calls itself only as deep as exclusions stand in exclusions, which models keep from going round, and [`Limits::depth`] in any case.
    pub(crate) fn settle(
        &mut self,
        rewrite: &'a Rewrite,
        of: &Userset,
        depth: u32,
    ) -> Result<Truth, T::Error> {
        if depth > self.limits.depth {
            return Ok(Truth::Unknown);
        }
        let mut run = Run::default();
        let root = run.sum(depth);
        run.begin(self, rewrite, of, root)?;
        self.solve(run, root)
    }

    fn solve(&mut self, mut run: Run<'a>, root: u32) -> Result<Truth, T::Error> {
        let truth = run.solve(self, root)?;
        // What is unknown may be found out by a question that comes closer to it.
        self.known.extend(run.certain());
        Ok(truth)
    }

    pub(crate) fn known(&self, of: &Userset) -> Option<bool> {
        self.known.get(of).copied()
    }

    pub(crate) fn definition(&self, of: &Userset) -> Option<&'a Definition> {
        self.model.get(of.object.kind, of.relation)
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

    /// Whether a tuple of `of` names the subject itself.
    pub(crate) fn is_named(&mut self, definition: &Definition, of: &Userset) -> Result<Truth, T::Error> {
        let Who::Principal(id) = self.who else { return Ok(Truth::No) };
        if !definition.takes.contains(&Taken::Principals) {
            return Ok(Truth::No);
        }
        if !self.spend(1) {
            return Ok(Truth::Unknown);
        }
        let found = self.tuples.find(&Tuple { of: *of, subject: Subject::Principal(id) })?;
        Ok(if found.is_some_and(|grant| grant.holds(self.now_ms)) { Truth::Yes } else { Truth::No })
    }

    /// The sets and objects that tuples of `of` name, and whether these are all.
    pub(crate) fn sets(
        &mut self,
        definition: &Definition,
        of: &Userset,
    ) -> Result<(Vec<Subject>, bool), T::Error> {
        let mut found = Vec::new();
        if definition.takes.iter().all(|taken| *taken == Taken::Principals) {
            return Ok((found, true));
        }
        let (now_ms, breadth) = (self.now_ms, self.limits.breadth as usize);
        let mut page: Vec<(Subject, Grant)> = Vec::new();
        let (mut after, mut seen) = (None, 0);
        loop {
            // One more than are followed, to see whether there are more.
            let max = PAGE.min(breadth.saturating_add(1).saturating_sub(seen));
            page.clear();
            self.tuples.subjects(of, Which::Sets, after.as_ref(), max, &mut page)?;
            seen += page.len();
            let in_limits = self.spend(1 + page.len()) && seen <= breadth;
            let good =
                page.iter().filter(|(subject, grant)| grant.holds(now_ms) && definition.takes(subject));
            found.extend(good.map(|(subject, _)| *subject));
            if !in_limits {
                // What was read holds all the same.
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
