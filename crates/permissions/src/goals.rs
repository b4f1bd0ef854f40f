//! The graph search that evaluates a check. A *goal* is the question whether the subject is in one userset
//! (`object#relation`). Goals depend on each other, and the tuples of each are read once.
//!
//! Values only rise, from `No` through `Unknown` to `Yes`, until nothing changes. The result is the least
//! fixpoint, so cycles terminate and grant nothing. The search is breadth first and stops as soon as the root
//! is `Yes`.
//!
//! A depth-first search would either cache wrong denials inside cycles or walk every path. In an exclusion (A but not
//! B), B is evaluated to its final result before it is used, so no relation may depend on its own negation.

use std::collections::HashMap;

use crate::check::Checker;
use crate::model::Rewrite;
use crate::tuple::{Subject, Tuples, Userset};

/// The three-valued result of a goal, ordered so that union is the maximum and intersection the minimum.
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
    /// Whether the subject is in this userset. Its tuples are read when the search reaches the node.
    Goal(Userset),
    /// The maximum of its inputs (a union).
    Union,
    /// The minimum of two operands (an intersection or exclusion).
    Gate { userset: Userset, left: u32, right: Right<'m> },
}

/// The second operand of an intersection or exclusion. It is evaluated only once the first rises above `No`.
#[derive(Clone, Copy)]
enum Right<'m> {
    And(&'m Rewrite),
    AndNot(&'m Rewrite),
    Started(u32),
    Settled(Truth),
}

struct Node<'m> {
    kind: Kind<'m>,
    value: Truth,
    depth: u32,
    first_edge: Option<u32>,
}

/// An edge to a dependent node. `next` links the edges that leave the same node.
#[derive(Clone, Copy)]
struct Edge {
    to: u32,
    next: Option<u32>,
}

/// The state of one search.
#[derive(Default)]
pub(crate) struct Search<'m> {
    nodes: Vec<Node<'m>>,
    edges: Vec<Edge>,
    goals: HashMap<Userset, u32>,
    /// Nodes whose new value has not yet been propagated to their dependents.
    raised: Vec<u32>,
    /// Index of the first unread node.
    next: usize,
}

impl<'m> Search<'m> {
    /// Runs the search and returns the value of `root`.
    pub(crate) fn solve<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        root: u32,
    ) -> Result<Truth, T::Error> {
        loop {
            self.propagate(checker)?;
            if self.value(root) == Truth::Yes {
                return Ok(Truth::Yes);
            }
            let Some(node) = self.nodes.get(self.next) else { return Ok(self.value(root)) };
            let number = self.next as u32;
            self.next += 1;
            if let Kind::Goal(userset) = node.kind
                && node.value != Truth::Yes
            {
                self.read(checker, &userset, number)?;
            }
        }
    }

    /// Returns the goals with a definite result. Call this after the search has ended.
    pub(crate) fn definite_results(&self) -> impl Iterator<Item = (Userset, bool)> + '_ {
        let is_complete = self.next == self.nodes.len();
        self.goals.iter().filter_map(move |(userset, node)| match self.value(*node) {
            Truth::Yes => Some((*userset, true)),
            Truth::No if is_complete => Some((*userset, false)),
            Truth::No | Truth::Unknown => None,
        })
    }

    /// Returns the node for the goal `userset`, creating it on first use.
    pub(crate) fn goal<T: Tuples + ?Sized>(
        &mut self,
        checker: &Checker<'m, T>,
        userset: &Userset,
        depth: u32,
    ) -> u32 {
        if let Some(node) = self.goals.get(userset) {
            return *node;
        }
        let node = match checker.known(userset) {
            None => self.node(Kind::Goal(*userset), depth),
            Some(known) => {
                let node = self.union_node(depth);
                if known {
                    self.raise(node, Truth::Yes);
                }
                node
            }
        };
        self.goals.insert(*userset, node);
        node
    }

    /// Creates a node whose value is the maximum of its inputs.
    pub(crate) fn union_node(&mut self, depth: u32) -> u32 {
        self.node(Kind::Union, depth)
    }

    /// Adds `rewrite`, evaluated for `userset`, as an input of `target`.
    pub(crate) fn add_input<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        rewrite: &'m Rewrite,
        userset: &Userset,
        target: u32,
    ) -> Result<(), T::Error> {
        match rewrite {
            Rewrite::Direct => self.direct(checker, userset, target)?,
            Rewrite::Computed(relation) => {
                self.depend(checker, &Userset { relation: *relation, ..*userset }, target);
            }
            Rewrite::Through { tupleset, relation } => {
                let through = Userset { relation: *tupleset, ..*userset };
                let Some(definition) = checker.definition(&through) else { return Ok(()) };
                let (others, is_complete) = checker.sets(definition, &through)?;
                for other in others {
                    if let Subject::Object(object) = other {
                        self.depend(checker, &Userset { object, relation: *relation }, target);
                    }
                }
                self.mark_unknown_unless(is_complete, target);
            }
            Rewrite::Union(operands) => {
                for operand in operands {
                    if self.value(target) == Truth::Yes {
                        break;
                    }
                    self.add_input(checker, operand, userset, target)?;
                }
            }
            Rewrite::Intersection(left, right) => {
                self.gate(checker, left, Right::And(right), userset, target)?;
            }
            Rewrite::Exclusion(left, right) => {
                self.gate(checker, left, Right::AndNot(right), userset, target)?;
            }
        }
        Ok(())
    }

    fn read<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        userset: &Userset,
        node: u32,
    ) -> Result<(), T::Error> {
        if checker.is_too_deep(self.depth(node)) {
            self.raise(node, Truth::Unknown);
            return Ok(());
        }
        match checker.definition(userset) {
            Some(definition) => self.add_input(checker, &definition.rewrite, userset, node),
            // An undefined relation has no members.
            None => Ok(()),
        }
    }

    fn direct<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        userset: &Userset,
        target: u32,
    ) -> Result<(), T::Error> {
        let Some(definition) = checker.definition(userset) else { return Ok(()) };
        let direct_match = checker.is_named(definition, userset)?;
        self.raise(target, direct_match);
        if direct_match == Truth::Yes {
            return Ok(());
        }
        let (subjects, is_complete) = checker.sets(definition, userset)?;
        for subject in subjects {
            match subject {
                Subject::Everybody => self.raise(target, Truth::Yes),
                Subject::Set(set) => self.depend(checker, &set, target),
                Subject::Object(_) | Subject::Principal(_) => {}
            }
        }
        self.mark_unknown_unless(is_complete, target);
        Ok(())
    }

    fn gate<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        first: &'m Rewrite,
        right: Right<'m>,
        userset: &Userset,
        target: u32,
    ) -> Result<(), T::Error> {
        let depth = self.depth(target);
        let left = self.union_node(depth);
        let gate = self.node(Kind::Gate { userset: *userset, left, right }, depth);
        self.link(left, gate);
        self.link(gate, target);
        self.add_input(checker, first, userset, left)
    }

    /// Re-evaluates a gate after one of its operands has risen.
    fn update_gate<T: Tuples + ?Sized>(
        &mut self,
        checker: &mut Checker<'m, T>,
        gate: u32,
        userset: Userset,
        left: u32,
        right: Right<'m>,
    ) -> Result<(), T::Error> {
        let depth = self.depth(gate);
        let second = match right {
            Right::And(rewrite) => {
                let node = self.union_node(depth);
                self.set_kind(gate, Kind::Gate { userset, left, right: Right::Started(node) });
                self.link(node, gate);
                self.add_input(checker, rewrite, &userset, node)?;
                self.value(node)
            }
            Right::AndNot(rewrite) => {
                let truth = checker.evaluate_fully(rewrite, &userset, depth.saturating_add(1))?.not();
                self.set_kind(gate, Kind::Gate { userset, left, right: Right::Settled(truth) });
                truth
            }
            Right::Started(node) => self.value(node),
            Right::Settled(truth) => truth,
        };
        self.raise(gate, self.value(left).min(second));
        Ok(())
    }

    /// Propagates risen values to all dependent nodes.
    fn propagate<T: Tuples + ?Sized>(&mut self, checker: &mut Checker<'m, T>) -> Result<(), T::Error> {
        while let Some(raised) = self.raised.pop() {
            let value = self.value(raised);
            let mut edge = self.nodes.get(raised as usize).and_then(|node| node.first_edge);
            while let Some(Edge { to, next }) = edge.and_then(|edge| self.edges.get(edge as usize).copied()) {
                match self.nodes.get(to as usize).map(|node| node.kind) {
                    Some(Kind::Goal(_) | Kind::Union) => self.raise(to, value),
                    Some(Kind::Gate { userset, left, right }) if self.value(left) > Truth::No => {
                        self.update_gate(checker, to, userset, left, right)?;
                    }
                    Some(Kind::Gate { .. }) | None => {}
                }
                edge = next;
            }
        }
        Ok(())
    }

    fn depend<T: Tuples + ?Sized>(&mut self, checker: &Checker<'m, T>, userset: &Userset, target: u32) {
        let node = self.goal(checker, userset, self.depth(target).saturating_add(1));
        self.link(node, target);
    }

    fn mark_unknown_unless(&mut self, is_complete: bool, target: u32) {
        if !is_complete {
            self.raise(target, Truth::Unknown);
        }
    }

    fn link(&mut self, from: u32, to: u32) {
        let edge = self.edges.len() as u32;
        if let Some(node) = self.nodes.get_mut(from as usize) {
            self.edges.push(Edge { to, next: node.first_edge.replace(edge) });
            if node.value > Truth::No {
                self.raised.push(from);
            }
        }
    }

    fn raise(&mut self, node: u32, value: Truth) {
        if let Some(found) = self.nodes.get_mut(node as usize)
            && value > found.value
        {
            found.value = value;
            self.raised.push(node);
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

    /// A missing node would be a bug in this module. It yields `Unknown`, which denies access.
    fn value(&self, node: u32) -> Truth {
        self.nodes.get(node as usize).map_or(Truth::Unknown, |node| node.value)
    }

    fn depth(&self, node: u32) -> u32 {
        self.nodes.get(node as usize).map_or(u32::MAX, |node| node.depth)
    }
}
