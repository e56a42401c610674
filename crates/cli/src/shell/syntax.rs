//! The syntax tree of the shell's language.
//!
//! Positions are byte offsets into the parsed text. Sequences of operators and of methods are lists, so a tree is only as deep as the
//! brackets of its text. The language has no loops: a tree is evaluated at most once, and is consumed by that.

use bson::Bson;

pub use super::arithmetic::{Operator, Sign};
use crate::literal::ParseError;
use crate::request::Request;

/// A statement and its position.
#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    /// Where it starts.
    pub at: usize,
    /// What it says.
    pub kind: StatementKind,
}

/// The kinds of statements.
#[derive(Clone, Debug, PartialEq)]
pub enum StatementKind {
    /// `help`, or `help TOPIC`.
    Help(Option<String>),
    /// `exit` or `quit`.
    Exit,
    /// `it`: the next page of the last cursor.
    More,
    /// `use DATABASE`.
    Use(String),
    /// `show dbs`, `show collections` and others.
    Show(Request),
    /// An expression whose value is printed.
    Expression(Expression),
    /// `const NAME = VALUE`, or an assignment.
    Assign(String, Expression),
    /// `var NAME`, which keeps the value that it has.
    Declare(String),
    /// `if (CONDITION) {..} else {..}`.
    If(Expression, Vec<Statement>, Vec<Statement>),
    /// `try {..} catch (NAME) {..}`.
    Try(Vec<Statement>, Option<String>, Vec<Statement>),
    /// `throw VALUE`.
    Throw(Expression),
}

/// An expression and its position.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression {
    /// Where it starts.
    pub at: usize,
    /// What it says.
    pub kind: ExpressionKind,
}

/// The kinds of expressions.
#[derive(Clone, Debug, PartialEq)]
pub enum ExpressionKind {
    /// A literal, or a document or an array of literals.
    Constant(Bson),
    /// A variable, `db`, or another global object.
    Name(String),
    /// An array with computed elements.
    Array(Vec<Expression>),
    /// A document with computed values.
    Document(Vec<(String, Expression)>),
    /// A call of a function or a constructor.
    Call(String, Vec<Expression>),
    /// A value with properties and methods after it.
    Path(Box<Expression>, Vec<Step>),
    /// `-x`, `+x` or `!x`.
    Unary(Sign, Box<Expression>),
    /// Operators, which apply from left to right. Those that bind more tightly are inside the operands.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    /// `condition ? first : second`.
    Conditional(Box<[Expression; 3]>),
}

/// What follows a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// `.name` or `[key]`.
    Property(Expression),
    /// `?.`: the path ends here if the value is null or undefined.
    Optional,
    /// `.name(arguments)`, with the position of the name.
    Method(usize, String, Vec<Expression>),
}

impl Expression {
    pub(super) fn constant(at: usize, value: impl Into<Bson>) -> Expression {
        Expression { at, kind: ExpressionKind::Constant(value.into()) }
    }
}

/// The error for a part of JavaScript that the language lacks.
pub(super) fn unsupported(at: usize, what: impl std::fmt::Display) -> ParseError {
    let advice =
        "this shell does not run JavaScript beyond what 'help scripts' lists, so use mongosh for that";
    ParseError::new(at, format!("{what}; {advice}"))
}
