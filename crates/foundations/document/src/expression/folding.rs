//! Constant calls in expressions: they are replaced by their results when an expression is parsed.
//!
//! Such a call can fail, for example because it divides by zero. As in MongoDB, the command then fails even if there are no
//! documents, but only after all of it was parsed, because a wrong command is refused first. [`Folding`] keeps the error
//! until then. Some calls fail only when they are evaluated for a document, which [`Failure`] tells of each operator.
//!
//! Invariant: parsing is fast. The steps for constant calls are limited, and a call that takes more stays in the tree.

use base::{Code, Error};
use bson::Document;

use super::operators::{Failure, Grouping, Operator};
use super::{Call, Expression, ExpressionNode, Operand, Scope, limit};
use crate::context::{EvalContext, Folding};
use crate::memory::memory_bytes;
use crate::value::DocRef;

/// Largest result that replaces a call, in bytes of memory.
const RESULT_BYTES_MAX: usize = 1024 * 1024;

/// Evaluates the constant calls of one expression.
pub(super) struct Folder<'v> {
    folding: &'v Folding,
    /// The context for evaluating the calls, which use only its step counter and its collation.
    cx: EvalContext,
    /// Whether calls fail only when they are evaluated for a document, if ever.
    pub(super) fails_late: bool,
}

impl<'v> Folder<'v> {
    /// `cx` needs the command's collation.
    pub(super) fn new(folding: &'v Folding, cx: EvalContext) -> Folder<'v> {
        cx.steps.set_limit(Some(folding.steps.left()));
        Folder { folding, cx, fails_late: folding.fails_late() }
    }

    /// The node for a call: its result if all arguments are constant, unless it takes long or is large.
    pub(super) fn call(
        &self,
        operator: &'static Operator,
        arguments: Vec<Option<Expression>>,
    ) -> ExpressionNode {
        let node = self.evaluate(operator, self.group(operator, arguments));
        self.folding.steps.set_limit(Some(self.cx.steps.left()));
        node
    }

    /// Puts constant arguments together and evaluates them, as far as the operator allows it.
    fn group(
        &self,
        operator: &'static Operator,
        mut arguments: Vec<Option<Expression>>,
    ) -> Vec<Option<Expression>> {
        // A single argument may be an array of values.
        if arguments.len() < 2 || operator.grouping == Grouping::None {
            return arguments;
        }
        if matches!(operator.grouping, Grouping::Neighbours | Grouping::AtEnd) {
            arguments = arguments.into_iter().flat_map(|argument| flatten(operator, argument)).collect();
        }
        match operator.grouping {
            Grouping::AtBeginning => {
                arguments.sort_by_key(|argument| !is_constant(argument));
                return arguments;
            }
            Grouping::AtEnd => arguments.sort_by_key(is_constant),
            Grouping::None | Grouping::Leading | Grouping::Neighbours => {}
        }
        if arguments.iter().all(is_constant) {
            return arguments;
        }
        let mut grouped = Vec::with_capacity(arguments.len());
        let mut rest = arguments.into_iter().peekable();
        while rest.peek().is_some() {
            let constants: Vec<_> = std::iter::from_fn(|| rest.next_if(is_constant)).collect();
            match constants.len() {
                0 | 1 => grouped.extend(constants),
                _ => grouped.push(Some(Expression::of(self.evaluate(operator, constants)))),
            }
            match operator.grouping {
                Grouping::Leading => grouped.extend(&mut rest),
                _ => grouped.extend(rest.next()),
            }
        }
        grouped
    }

    fn evaluate(&self, operator: &'static Operator, arguments: Vec<Option<Expression>>) -> ExpressionNode {
        // Constant expressions do not read the document.
        let root = Document::new();
        let scope = Scope { root: DocRef::Tree(&root), cx: &self.cx, frame: None };
        if !operator.is_pure || !arguments.iter().flatten().all(Expression::is_constant) {
            if let Some(check) = operator.check
                && let Err(error) = check(&Call { operator, arguments: &arguments, given: &[], scope })
            {
                self.fail(operator, error);
            }
            return ExpressionNode::Call { operator, arguments };
        }
        let call = Expression::of(ExpressionNode::Call { operator, arguments });
        let result = call.eval(&scope).map(|value| value.map(Operand::into_bson));
        match result {
            Ok(Some(value))
                if memory_bytes(&value) <= RESULT_BYTES_MAX && limit::check_depth(&value).is_ok() =>
            {
                ExpressionNode::Constant(Some(value))
            }
            Ok(None) => ExpressionNode::Constant(None),
            Ok(Some(_)) => call.node,
            Err(error) => {
                self.fail(operator, error);
                call.node
            }
        }
    }

    fn fail(&self, operator: &Operator, error: Error) {
        let is_limit = matches!(error.code, Code::STEP_LIMIT_EXCEEDED | Code::EXCEEDED_MEMORY_LIMIT);
        if !self.fails_late && !is_limit && operator.failure == Failure::Early {
            self.folding.fail(error);
        }
    }
}

fn is_constant(argument: &Option<Expression>) -> bool {
    argument.as_ref().is_some_and(Expression::is_constant)
}

/// The arguments of an inner call of the same associative operator, in place of the call.
fn flatten(operator: &Operator, argument: Option<Expression>) -> Vec<Option<Expression>> {
    match argument {
        Some(Expression { node: ExpressionNode::Call { operator: inner, arguments }, .. })
            if inner == operator && arguments.len() > 1 =>
        {
            arguments
        }
        other => vec![other],
    }
}
