//! Expressions: `$expr`, computed fields, group keys and pipeline updates evaluate them.
//!
//! Filters, projections, updates and pipeline stages use them. An expression is parsed once into a tree, and its
//! constant parts are evaluated at that time. It is then evaluated for each document, whose fields are read in place.
//! Each family of operators has its own file, and `operators` has the sorted table of all of them.
//! `vectorized` evaluates them for a whole batch, and defers all that it cannot decide to this evaluator.
//!
//! Invariants: evaluation never panics. Its depth and memory are bounded for every expression. It counts its steps, and
//! fails if its operation was cancelled. The result depends only on the document and the context.

mod accumulate;
mod arithmetic;
mod array;
mod binary;
mod bitwise;
mod boolean;
mod comparison;
mod conditional;
mod conversion;
mod date;
mod date_arithmetic;
mod date_format;
mod date_parts;
mod date_text;
mod equalities;
mod exponential;
pub(crate) mod field;
mod folding;
mod function;
mod limit;
mod memo;
mod meta;
mod needed;
mod object;
mod operand;
mod operators;
mod parse;
mod quantile;
mod random;
mod reduction;
mod regex;
mod select;
mod set;
mod string;
mod string_search;
mod system;
mod timestamp;
mod timezone;
mod transform;
mod trigonometry;
mod trim;
mod value_index;
mod variable;
mod vectorized;
mod zip;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Result;
use bson::{Bson, Document};

pub(crate) use date_arithmetic::TimeUnit;
pub use equalities::{Equality, FieldRange};
use memo::Memo;
pub(crate) use operand::{Operand, is_nullish, kind_name};
use operators::Operator;
pub(crate) use operators::is_operator;
pub use operators::operator_names;
pub use quantile::Fractions;
pub(crate) use quantile::element_at;
pub(crate) use select::{Counted, value_count};
pub use system::refers_to_system_variables;
use value_index::{Access, ValueIndex};
pub(crate) use variable::check_name as check_variable_name;
pub use variable::command_variables;

use crate::batch::Cell;
use crate::context::{EvalContext, Variables};
use crate::memory::{FIELD_BYTES, memory_bytes};
use crate::path::Path;
pub use crate::path::parse_field_path;
use crate::value::{DocRef, Value};

/// A parsed expression.
#[derive(Clone)]
pub struct Expression {
    node: ExpressionNode,
    /// For a constant that is a long array.
    index: Option<Arc<ValueIndex>>,
}

impl PartialEq for Expression {
    fn eq(&self, other: &Expression) -> bool {
        self.node == other.node
    }
}

impl std::fmt::Debug for Expression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Expression").field("node", &self.node).finish()
    }
}

/// One node of the tree.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ExpressionNode {
    /// A value that is known when the expression is parsed; `None` is `$$REMOVE`.
    Constant(Option<Bson>),
    /// A regular expression that was compiled when the expression was parsed.
    Regex(regex::CompiledRegex),
    /// `$a.b`
    Field(Path),
    /// `$$ROOT`
    Root,
    /// `$$NOW`
    Now,
    /// `$$CLUSTER_TIME`
    ClusterTime,
    /// A variable of an enclosing `$let`, `$map`, ..: the number of frames outwards, its position in that frame, and
    /// the path to read from its value.
    Variable { depth: usize, slot: usize, path: Option<Path> },
    /// `{a: .., b: ..}`
    Object(Vec<(String, Expression)>),
    /// `[.., ..]`
    Array(Vec<Expression>),
    /// `{$operator: ..}`
    Call { operator: &'static Operator, arguments: Vec<Option<Expression>> },
}

/// The document, variables and context that an expression is evaluated with.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    root: DocRef<'a>,
    cx: &'a EvalContext,
    frame: Option<&'a Frame<'a>>,
}

/// The variables that one operator binds.
struct Frame<'a> {
    values: &'a [Option<Operand<'a>>],
    parent: Option<&'a Frame<'a>>,
    /// How many of the parser's frames it stands for. That is one, except for the frames of `memo`, which have no values.
    levels: usize,
    memo: Option<&'a dyn Memo>,
}

impl Expression {
    fn of(node: ExpressionNode) -> Expression {
        let is_long =
            matches!(&node, ExpressionNode::Constant(Some(value)) if ValueIndex::suits(&Value::from(value)));
        Expression { node, index: is_long.then(Arc::default) }
    }

    /// Parses an expression. `variables` are the command's `let` variables, whose values become constants.
    ///
    /// Errors are MongoDB's, for example 168 for an unknown operator and 17276 for an undefined variable.
    pub fn parse(value: &Value<'_>, variables: &Variables) -> Result<Expression> {
        variables.folding.parse(|| parse::Parser::new(variables).expression(value))
    }

    /// A constant expression.
    pub fn constant(value: Bson) -> Expression {
        Expression::of(ExpressionNode::Constant(Some(value)))
    }

    pub(crate) fn compiled_regex(regex: regex::CompiledRegex) -> Expression {
        Expression::of(ExpressionNode::Regex(regex))
    }

    /// The value for one document; `None` when it is missing. The context counts its memory until the caller releases it.
    pub fn evaluate(&self, root: DocRef<'_>, cx: &EvalContext) -> Result<Option<Bson>> {
        let value = self.eval(&Scope { root, cx, frame: None })?;
        let value = value.map(|value| value.keep(cx)).transpose()?;
        if let Some(value) = &value {
            limit::check_depth(value)?;
        }
        Ok(value)
    }

    /// Like [`Expression::evaluate`], but a value of the document is not copied.
    #[inline]
    pub(crate) fn borrow<'a>(&'a self, root: DocRef<'a>, cx: &'a EvalContext) -> Result<Option<Operand<'a>>> {
        self.eval(&Scope { root, cx, frame: None })
    }

    /// The names and the expressions of the fields, if the expression is a document of them.
    pub fn as_object(&self) -> Option<&[(String, Expression)]> {
        match &self.node {
            ExpressionNode::Object(fields) => Some(fields),
            _ => None,
        }
    }

    /// Parses an expression with the variables `names`, whose values [`Expression::evaluate_with`] gets.
    pub(crate) fn parse_with(
        value: &Value<'_>,
        names: Vec<String>,
        variables: &Variables,
    ) -> Result<Expression> {
        variables.folding.parse(|| parse::Parser::new(variables).expression_with(names, value))
    }

    /// As [`Expression::evaluate`], with the values of the variables from [`Expression::parse_with`].
    pub(crate) fn evaluate_with(
        &self,
        root: DocRef<'_>,
        values: &[Option<Operand<'_>>],
        cx: &EvalContext,
    ) -> Result<Option<Bson>> {
        let frame = Frame { values, parent: None, levels: 1, memo: None };
        let value = self.eval(&Scope { root, cx, frame: Some(&frame) })?;
        value.map(|value| value.keep(cx)).transpose()
    }

    /// Whether the value for one document counts as true.
    pub fn is_true(&self, root: DocRef<'_>, cx: &EvalContext) -> Result<bool> {
        let held = cx.memory.used();
        let value = self.eval(&Scope { root, cx, frame: None });
        cx.release_to(held, 0)?;
        Ok(value?.is_some_and(|value| value.is_true()))
    }

    /// The value if it is constant and not missing.
    pub fn as_constant(&self) -> Option<&Bson> {
        match &self.node {
            ExpressionNode::Constant(value) => value.as_ref(),
            _ => None,
        }
    }

    /// The value of an expression that must be constant; `None` if it is not. Fails if a constant call failed.
    pub(crate) fn required_constant(&self, variables: &Variables) -> Result<Option<&Bson>> {
        match self.as_constant() {
            None => variables.folding.check().map(|()| None),
            constant => Ok(constant),
        }
    }

    /// Whether the value is known without a document. It may be missing.
    fn is_constant(&self) -> bool {
        matches!(self.node, ExpressionNode::Constant(_))
    }

    /// The field path, if the expression consists of nothing else, as in `"$a.b"`.
    pub fn as_field_path(&self) -> Option<&Path> {
        match &self.node {
            ExpressionNode::Field(path) => Some(path),
            _ => None,
        }
    }

    /// The fields of the document that the expression reads. `None` when it reads the whole document.
    pub fn field_paths(&self) -> Option<BTreeSet<Path>> {
        let mut paths = BTreeSet::new();
        self.collect_paths(&mut paths).then_some(paths)
    }

    /// Whether it is `$$ROOT` or a field path, which cannot fail.
    pub(crate) fn only_reads(&self) -> bool {
        matches!(self.node, ExpressionNode::Root | ExpressionNode::Field(_))
    }

    /// Whether it has a `$map`, a `$filter` or a `$reduce`. Only the row evaluator keeps their invariant parts.
    pub(crate) fn has_loop(&self) -> bool {
        matches!(&self.node, ExpressionNode::Call { operator, .. } if matches!(operator.name, "$map" | "$filter" | "$reduce"))
            || self.children().any(Expression::has_loop)
    }

    /// The expressions that it consists of, in their order.
    fn children(&self) -> impl Iterator<Item = &Expression> {
        let (fields, elements, arguments): (&[_], &[_], &[_]) = match &self.node {
            ExpressionNode::Object(fields) => (fields, &[], &[]),
            ExpressionNode::Array(elements) => (&[], elements, &[]),
            ExpressionNode::Call { arguments, .. } => (&[], &[], arguments),
            _ => (&[], &[], &[]),
        };
        fields.iter().map(|(_, field)| field).chain(elements).chain(arguments.iter().flatten())
    }

    /// Returns false when the expression reads the whole document.
    fn collect_paths(&self, paths: &mut BTreeSet<Path>) -> bool {
        match &self.node {
            ExpressionNode::Constant(_)
            | ExpressionNode::Regex(_)
            | ExpressionNode::Now
            | ExpressionNode::ClusterTime
            | ExpressionNode::Variable { .. } => true,
            ExpressionNode::Root => false,
            ExpressionNode::Field(path) => {
                paths.insert(path.clone());
                true
            }
            ExpressionNode::Object(fields) => fields.iter().all(|(_, value)| value.collect_paths(paths)),
            ExpressionNode::Array(elements) => elements.iter().all(|element| element.collect_paths(paths)),
            ExpressionNode::Call { arguments, .. } => {
                arguments.iter().flatten().all(|argument| argument.collect_paths(paths))
            }
        }
    }

    /// Evaluates the expression. The value is read in place where possible.
    pub(crate) fn eval<'a>(&'a self, scope: &Scope<'a>) -> Result<Option<Operand<'a>>> {
        if let Some(memo) = scope.memo()
            && let Some(kept) = memo.value(self)
        {
            return kept;
        }
        Ok(match &self.node {
            ExpressionNode::Constant(value) => {
                value.as_ref().map(|value| Operand::Borrowed(Value::from(value)))
            }
            ExpressionNode::Regex(regex) => Some(regex.to_bson().into()),
            ExpressionNode::Field(path) => scope.found(field::read(scope.root, path.parts()))?,
            ExpressionNode::Root => Some(Operand::Borrowed(Value::Document(scope.root))),
            ExpressionNode::Now => Some(Operand::Borrowed(Value::DateTime(scope.cx.now.timestamp_millis()))),
            ExpressionNode::ClusterTime => Some(Operand::Borrowed(Value::Timestamp(scope.cx.cluster_time))),
            ExpressionNode::Variable { depth, slot, path } => {
                scope.found(scope.variable(*depth, *slot, path.as_ref()))?
            }
            ExpressionNode::Object(fields) => {
                let mut document = Document::new();
                for (name, value) in fields {
                    if let Some(value) = value.eval(scope)? {
                        scope.cx.hold(FIELD_BYTES + 2 * name.len())?;
                        document.insert(name.clone(), value.keep(scope.cx)?);
                    }
                }
                Some(document.into())
            }
            ExpressionNode::Array(elements) => {
                let mut array = Vec::with_capacity(elements.len());
                for element in elements {
                    let element = element.eval(scope)?.map(|element| element.keep(scope.cx));
                    array.push(element.transpose()?.unwrap_or(Bson::Null));
                }
                Some(Bson::Array(array).into())
            }
            ExpressionNode::Call { operator, arguments } => {
                let held = scope.cx.memory.used();
                let result = (operator.apply)(&Call { operator, arguments, given: &[], scope: *scope })?;
                // The arguments are gone, and only the result is left.
                scope.cx.release_to(held, limit::result_bytes(&result))?;
                result
            }
        })
    }
}

impl<'a> Scope<'a> {
    #[inline]
    fn memo(&self) -> Option<&'a dyn Memo> {
        self.frame?.memo
    }

    /// An inner frame with these variables.
    #[inline]
    fn binding(self, values: &'a [Option<Operand<'a>>]) -> Frame<'a> {
        Frame { values, parent: self.frame, levels: 1, memo: self.memo() }
    }

    #[inline]
    fn within(self, frame: &'a Frame<'a>) -> Scope<'a> {
        Scope { frame: Some(frame), ..self }
    }

    /// Counts the steps of a value that was read at a path. A path through an array creates a new array.
    fn found(&self, value: Option<Operand<'a>>) -> Result<Option<Operand<'a>>> {
        match &value {
            Some(Operand::Owned(made)) => {
                self.cx.read(&Value::from(made))?;
                self.cx.hold(memory_bytes(made))?;
            }
            _ => self.cx.step(1)?,
        }
        Ok(value)
    }

    fn variable(&self, mut depth: usize, slot: usize, path: Option<&Path>) -> Option<Operand<'a>> {
        let mut frame = self.frame?;
        while depth >= frame.levels {
            depth -= frame.levels;
            frame = frame.parent?;
        }
        let value = frame.values.get(slot)?.as_ref()?.value();
        path.map_or(Some(Operand::Borrowed(value)), |path| field::read_value(value, path.parts()))
    }
}

/// A call of an operator. Its arguments are evaluated when the operator requests them.
pub(crate) struct Call<'a> {
    operator: &'static Operator,
    arguments: &'a [Option<Expression>],
    /// The values of the arguments, as far as columns have them.
    given: &'a [Cell<'a>],
    scope: Scope<'a>,
}

impl<'a> Call<'a> {
    /// The operator's name, with its `$`.
    pub(crate) fn name(&self) -> &'static str {
        self.operator.name
    }

    /// The number of arguments.
    pub(crate) fn len(&self) -> usize {
        self.arguments.len()
    }

    /// The names of the arguments, if they have names.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        let fields = match &self.operator.form {
            operators::Form::Named(arguments) => arguments.fields,
            _ => &[],
        };
        fields.iter().map(|field| field.name)
    }

    /// Whether a named argument was given.
    pub(crate) fn has(&self, index: usize) -> bool {
        self.arguments.get(index).is_some_and(Option::is_some)
    }

    /// Whether an argument is a constant.
    pub(crate) fn is_constant(&self, index: usize) -> bool {
        let argument = self.arguments.get(index).and_then(Option::as_ref);
        argument.is_some_and(Expression::is_constant)
    }

    /// The compiled regular expression, if the argument is a constant pattern.
    pub(crate) fn compiled_regex(&self, index: usize) -> Option<&'a regex::CompiledRegex> {
        match &self.arguments.get(index)?.as_ref()?.node {
            ExpressionNode::Regex(regex) => Some(regex),
            _ => None,
        }
    }

    /// Evaluates one argument, for an operator that reads the whole value. `None` if the value is missing or the
    /// argument was not given.
    pub(crate) fn get(&self, index: usize) -> Result<Option<Operand<'a>>> {
        let operand = self.evaluate(index)?;
        if let Some(operand) = &operand {
            self.scope.cx.read(&operand.value())?;
        }
        Ok(operand)
    }

    /// Like [`Call::get`], for an operator that returns the value unchanged or reads only a part of it.
    pub(crate) fn peek(&self, index: usize) -> Result<Option<Operand<'a>>> {
        let operand = self.evaluate(index)?;
        if let Some(operand) = &operand {
            self.scope.cx.touch(&operand.value())?;
        }
        Ok(operand)
    }

    /// Like [`Call::peek`], for an operator that looks for parts of the value. It must find them through the access.
    #[inline]
    fn access(&self, position: usize) -> Result<(Option<Operand<'a>>, Access<'a>)> {
        let (operand, cx) = (self.evaluate(position)?, self.scope.cx);
        if let Some(Operand::Borrowed(value)) = &operand
            && ValueIndex::suits(value)
            && let Some(Some(argument)) = self.arguments.get(position)
            && let Some(index) = argument.index.as_deref().or_else(|| self.scope.memo()?.index(value))
            && let Some(access) = index.access(value, cx)?
        {
            return Ok((operand, access));
        }
        operand.iter().try_for_each(|operand| cx.touch(&operand.value()))?;
        Ok((operand, Access::default()))
    }

    /// The value of an argument that is a constant or a top-level field, and so needs no evaluation. It may be missing.
    #[inline]
    fn in_place(&self, index: usize) -> Option<Option<Value<'a>>> {
        match &self.arguments.get(index)?.as_ref()?.node {
            ExpressionNode::Constant(value) => Some(value.as_ref().map(Value::from)),
            ExpressionNode::Field(path)
                if path.parts().len() == 1 && self.given.is_empty() && self.scope.memo().is_none() =>
            {
                Some(self.scope.root.get(path.first()))
            }
            _ => None,
        }
    }

    fn evaluate(&self, index: usize) -> Result<Option<Operand<'a>>> {
        if let Some(value) = self.given.get(index).and_then(|given| given.known()) {
            return Ok(value.map(Operand::Borrowed));
        }
        match self.arguments.get(index) {
            Some(Some(argument)) => argument.eval(&self.scope),
            _ => Ok(None),
        }
    }

    /// Counts this many steps.
    pub(crate) fn step(&self, steps: usize) -> Result<()> {
        self.scope.cx.step(steps)
    }

    /// The context of the evaluation.
    pub(crate) fn context(&self) -> &'a EvalContext {
        self.scope.cx
    }

    /// Evaluates one argument with variables bound to `values`.
    pub(crate) fn get_with(&self, index: usize, values: &[Option<Operand<'_>>]) -> Result<Option<Bson>> {
        let Some(Some(argument)) = self.arguments.get(index) else {
            return Ok(None);
        };
        let frame = self.scope.binding(values);
        let scope = self.scope.within(&frame);
        argument.eval(&scope)?.map(|value| value.keep(self.scope.cx)).transpose()
    }

    /// Whether one argument counts as true with variables bound to `values`.
    pub(crate) fn is_true_with(&self, index: usize, values: &[Option<Operand<'_>>]) -> Result<bool> {
        let Some(Some(argument)) = self.arguments.get(index) else {
            return Ok(false);
        };
        let frame = self.scope.binding(values);
        let cx = self.scope.cx;
        let scope = self.scope.within(&frame);
        let held = cx.memory.used();
        let is_true = argument.eval(&scope)?.is_some_and(|value| value.is_true());
        cx.release_to(held, 0)?;
        Ok(is_true)
    }
}

/// The result of an operator; `None` when the value is missing.
pub(crate) type Outcome<'a> = Result<Option<Operand<'a>>>;

/// Null: the result of most operators for a null or missing argument.
pub(crate) fn null<'a>() -> Outcome<'a> {
    Ok(Some(Operand::Borrowed(Value::Null)))
}

/// A computed result.
pub(crate) fn value<'a>(value: impl Into<Bson>) -> Outcome<'a> {
    Ok(Some(Operand::Owned(value.into())))
}
