//! The paths that an expression reads, if only some paths of its result are needed.
//!
//! Invariant: removing all other fields from the document changes neither these paths of the result nor whether it fails.

use super::{Expression, ExpressionNode};
use crate::path::{NeededPaths, Part, Path};

/// What is needed of the document and of each variable. `None` stands for all of a value.
struct Reads {
    root: Option<NeededPaths>,
    frames: Vec<Vec<Option<NeededPaths>>>,
}

impl Expression {
    /// Adds what it reads to `paths`. `None` if that is the whole document, or more than a document.
    pub(crate) fn add_needs(&self, of_result: Option<&NeededPaths>, paths: &mut NeededPaths) -> Option<()> {
        let mut reads = Reads { root: Some(NeededPaths::default()), frames: Vec::new() };
        reads.add(self, of_result);
        paths.merge(&reads.root?);
        Some(())
    }
}

fn extend(needs: &mut Option<NeededPaths>, path: &[Part], below: Option<&NeededPaths>) {
    match needs {
        Some(paths) if below.is_some() || !path.is_empty() => paths.add_below(path, below),
        _ => *needs = None,
    }
}

impl Reads {
    fn add(&mut self, expression: &Expression, needed: Option<&NeededPaths>) {
        match &expression.node {
            ExpressionNode::Root => extend(&mut self.root, &[], needed),
            ExpressionNode::Field(path) => extend(&mut self.root, path.parts(), needed),
            ExpressionNode::Variable { depth, slot, path } => {
                if let Some(variable) =
                    self.frames.iter_mut().nth_back(*depth).and_then(|frame| frame.get_mut(*slot))
                {
                    extend(variable, path.as_ref().map_or(&[], Path::parts), needed);
                }
            }
            ExpressionNode::Call { operator, arguments } => self.add_call(operator.name, arguments, needed),
            _ => expression.children().for_each(|child| self.add(child, None)),
        }
    }

    fn add_call(&mut self, name: &str, arguments: &[Option<Expression>], needed: Option<&NeededPaths>) {
        let of_first = match (name, arguments) {
            ("$meta", _) => return self.root = None,
            ("$ifNull", _) => {
                return arguments.iter().flatten().for_each(|operand| self.add(operand, needed));
            }
            ("$let", [values @ .., Some(body)]) => {
                let variables = self.of_variables(values.len(), body, needed);
                return values
                    .iter()
                    .flatten()
                    .zip(variables)
                    .for_each(|(value, needed)| self.add(value, needed.as_ref()));
            }
            ("$map", [_, Some(body)]) => self.of_variables(1, body, needed).swap_remove(0),
            ("$filter", [_, Some(condition), limit]) => {
                limit.iter().for_each(|limit| self.add(limit, None));
                let mut of_elements = self.of_variables(1, condition, None).swap_remove(0);
                extend(&mut of_elements, &[], needed);
                of_elements
            }
            ("$reduce", [_, Some(initial), Some(body)]) => {
                self.add(initial, None);
                self.of_variables(2, body, None).swap_remove(0)
            }
            _ => {
                arguments.iter().skip(1).flatten().for_each(|argument| self.add(argument, None));
                match name {
                    "$size" | "$isArray" | "$isNumber" | "$type" | "$cond" => Some(NeededPaths::default()),
                    "$first" | "$last" | "$arrayElemAt" => needed.cloned(),
                    _ => None,
                }
            }
        };
        if let Some(Some(first)) = arguments.first() {
            self.add(first, of_first.as_ref());
        }
    }

    /// Adds a body with so many variables, and returns what it needs of each.
    fn of_variables(
        &mut self,
        count: usize,
        body: &Expression,
        needed: Option<&NeededPaths>,
    ) -> Vec<Option<NeededPaths>> {
        self.frames.push(vec![Some(NeededPaths::default()); count]);
        self.add(body, needed);
        self.frames.pop().unwrap_or_default()
    }
}
