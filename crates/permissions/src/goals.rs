//! The search behind a check: goals `object#relation` that depend on one another, each read once, and what is known of them.
//!
//! Truths only rise, from "no" over "unknown" to "yes", until nothing changes: the least fixpoint, so that cycles give nobody anything and
//! end by themselves. The search goes breadth first and stops as soon as the question is answered with "yes".

use std::collections::HashMap;

use crate::check::Checker;
use crate::model::Rewrite;
use crate::tuple::{Subject, Tuples, Userset};

/// What is known of a goal. In this order a union is the maximum and an intersection the minimum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    No,
    /// A limit was reached.
    Unknown,
    Yes,
}

impl Truth {
    fn not(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Unknown => Self::Unknown,
            Self::Yes => Self::No,
        }
    }
}

#[derive(Clone, Copy)]
enum Kind<'m> {
    /// Whether the subject is in this set: read when its turn comes.
    Goal(Userset),
    /// The highest of what leads to it.
    Sum,
    /// The lower of two.
    Gate { of: Userset, left: u32, right: Right<'m> },
}

/// The second operand of an intersection or exclusion. It costs nothing until the first may hold.
#[derive(Clone, Copy)]
enum Right<'m> {
    And(&'m Rewrite),
    AndNot(&'m Rewrite),
    Begun(u32),
    Settled(Truth),
}

struct Node<'m> {
    kind: Kind<'m>,
    value: Truth,
    depth: u32,
    first_edge: Option<u32>,
}

/// Leads from a node to one that depends on it, and to the next edge from the same node.
#[derive(Clone, Copy)]
struct Edge {
    to: u32,
    next: Option<u32>,
}

/// One search.
#[derive(Default)]
pub(crate) struct Run<'m> {
    nodes: Vec<Node<'m>>,
    edges: Vec<Edge>,
    goals: HashMap<Userset, u32>,
    /// Nodes of which those that depend on them have not heard yet.
    risen: Vec<u32>,
    /// The first node that was not read yet.
    next: usize,
}

impl<'m> Run<'m> {
    /// Finds out whether `root` holds.
    pub(crate) fn solve<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        root: u32,
    ) -> Result<Truth, T::Error> {
        loop {
            self.tell(checker)?;
            if self.value(root) == Truth::Yes {
                return Ok(Truth::Yes);
            }
            let Some(node) = self.nodes.get(self.next) else { return Ok(self.value(root)) };
            let number = self.next as u32;
            self.next += 1;
            if let Kind::Goal(of) = node.kind
                && node.value != Truth::Yes
            {
                self.read(checker, &of, number)?;
            }
        }
    }

    /// The goals of which the truth is certain, once the search is over.
    pub(crate) fn certain(&self) -> impl Iterator<Item = (Userset, bool)> + '_ {
        let whole = self.next == self.nodes.len();
        self.goals.iter().filter_map(move |(of, node)| match self.value(*node) {
            Truth::Yes => Some((*of, true)),
            Truth::No if whole => Some((*of, false)),
            Truth::No | Truth::Unknown => None,
        })
    }

    /// A node for whether the subject is in `of`, the same one each time.
    pub(crate) fn goal<T: Tuples + ?Sized>(
        &mut self,
        checker: &Checker<'m, T>,
        of: &Userset,
        depth: u32,
    ) -> u32 {
        if let Some(node) = self.goals.get(of) {
            return *node;
        }
        let node = match checker.known(of) {
            None => self.node(Kind::Goal(*of), depth),
            Some(known) => {
                let node = self.sum(depth);
                if known {
                    self.raise(node, Truth::Yes);
                }
                node
            }
        };
        self.goals.insert(*of, node);
        node
    }

    /// A node that has what leads to it.
    pub(crate) fn sum(&mut self, depth: u32) -> u32 {
        self.node(Kind::Sum, depth)
    }

    /// Adds what `rewrite` gives for `of` to `target`.
    pub(crate) fn begin<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        rewrite: &'m Rewrite,
        of: &Userset,
        target: u32,
    ) -> Result<(), T::Error> {
        match rewrite {
            Rewrite::Direct => self.direct(checker, of, target)?,
            Rewrite::Computed(relation) => {
                self.depend(checker, &Userset { relation: *relation, ..*of }, target);
            }
            Rewrite::Through { by, relation } => {
                let through = Userset { relation: *by, ..*of };
                let Some(definition) = checker.definition(&through) else { return Ok(()) };
                let (others, whole) = checker.sets(definition, &through)?;
                for other in others {
                    if let Subject::Object(object) = other {
                        self.depend(checker, &Userset { object, relation: *relation }, target);
                    }
                }
                self.doubt_unless(whole, target);
            }
            Rewrite::Union(all) => {
                for one in all {
                    if self.value(target) == Truth::Yes {
                        break;
                    }
                    self.begin(checker, one, of, target)?;
                }
            }
            Rewrite::Intersection(left, right) => {
                self.gate(checker, (left, Right::And(right)), of, target)?;
            }
            Rewrite::Exclusion(left, right) => {
                self.gate(checker, (left, Right::AndNot(right)), of, target)?;
            }
        }
        Ok(())
    }

    fn read<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        of: &Userset,
        node: u32,
    ) -> Result<(), T::Error> {
        if checker.is_too_deep(self.depth(node)) {
            self.raise(node, Truth::Unknown);
            return Ok(());
        }
        match checker.definition(of) {
            Some(definition) => self.begin(checker, &definition.rewrite, of, node),
            // Nobody can have what is not defined.
            None => Ok(()),
        }
    }

    fn direct<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        of: &Userset,
        target: u32,
    ) -> Result<(), T::Error> {
        let Some(definition) = checker.definition(of) else { return Ok(()) };
        let named = checker.is_named(definition, of)?;
        self.raise(target, named);
        if named == Truth::Yes {
            return Ok(());
        }
        let (subjects, whole) = checker.sets(definition, of)?;
        for subject in subjects {
            match subject {
                Subject::Everybody => self.raise(target, Truth::Yes),
                Subject::Set(set) => self.depend(checker, &set, target),
                Subject::Object(_) | Subject::Principal(_) => {}
            }
        }
        self.doubt_unless(whole, target);
        Ok(())
    }

    fn gate<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        (first, right): (&'m Rewrite, Right<'m>),
        of: &Userset,
        target: u32,
    ) -> Result<(), T::Error> {
        let depth = self.depth(target);
        let left = self.sum(depth);
        let gate = self.node(Kind::Gate { of: *of, left, right }, depth);
        self.link(left, gate);
        self.link(gate, target);
        self.begin(checker, first, of, left)
    }

    /// Looks at a gate again after one of its operands has risen.
    fn pass<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        gate: u32,
        (of, left, right): (Userset, u32, Right<'m>),
    ) -> Result<(), T::Error> {
        let depth = self.depth(gate);
        let second = match right {
            Right::And(rewrite) => {
                let node = self.sum(depth);
                self.set_kind(gate, Kind::Gate { of, left, right: Right::Begun(node) });
                self.link(node, gate);
                self.begin(checker, rewrite, &of, node)?;
                self.value(node)
            }
            Right::AndNot(rewrite) => {
                let truth = checker.settle(rewrite, &of, depth.saturating_add(1))?.not();
                self.set_kind(gate, Kind::Gate { of, left, right: Right::Settled(truth) });
                truth
            }
            Right::Begun(node) => self.value(node),
            Right::Settled(truth) => truth,
        };
        self.raise(gate, self.value(left).min(second));
        Ok(())
    }

    /// Tells all that depends on what has risen.
    fn tell<T: Tuples + ?Sized>(&mut self, checker: &mut Checker<'m, T>) -> Result<(), T::Error> {
        while let Some(risen) = self.risen.pop() {
            let value = self.value(risen);
            let mut edge = self.nodes.get(risen as usize).and_then(|node| node.first_edge);
            while let Some(Edge { to, next }) = edge.and_then(|edge| self.edges.get(edge as usize).copied()) {
                match self.nodes.get(to as usize).map(|node| node.kind) {
                    Some(Kind::Goal(_) | Kind::Sum) => self.raise(to, value),
                    Some(Kind::Gate { of, left, right }) if self.value(left) > Truth::No => {
                        self.pass(checker, to, (of, left, right))?;
                    }
                    Some(Kind::Gate { .. }) | None => {}
                }
                edge = next;
            }
        }
        Ok(())
    }

    fn depend<T: Tuples + ?Sized>(&mut self, checker: &Checker<'m, T>, of: &Userset, target: u32) {
        let node = self.goal(checker, of, self.depth(target).saturating_add(1));
        self.link(node, target);
    }

    fn doubt_unless(&mut self, whole: bool, target: u32) {
        if !whole {
            self.raise(target, Truth::Unknown);
        }
    }

    fn link(&mut self, from: u32, to: u32) {
        let edge = self.edges.len() as u32;
        if let Some(node) = self.nodes.get_mut(from as usize) {
            self.edges.push(Edge { to, next: node.first_edge.replace(edge) });
            if node.value > Truth::No {
                self.risen.push(from);
            }
        }
    }

    fn raise(&mut self, node: u32, value: Truth) {
        if let Some(found) = self.nodes.get_mut(node as usize)
            && value > found.value
        {
            found.value = value;
            self.risen.push(node);
        }
    }

    fn node(&mut self, kind: Kind<'m>, depth: u32) -> u32 {
        self.nodes.push(Node { kind, value: Truth::No, depth, first_edge: None });
        (self.nodes.len() - 1) as u32
    }

    fn set_kind(&mut self, node: u32, kind: Kind<'m>) {
        if let Some(node) = self.nodes.get_mut(node as usize) {
            node.kind = kind;
        }
    }

    /// A node that is not there would be a mistake of this file: nobody may then.
    fn value(&self, node: u32) -> Truth {
        self.nodes.get(node as usize).map_or(Truth::Unknown, |node| node.value)
    }

    fn depth(&self, node: u32) -> u32 {
        self.nodes.get(node as usize).map_or(u32::MAX, |node| node.depth)
    }
}
