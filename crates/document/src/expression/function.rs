//! `$function`, and `$where`, which is a function of the whole document.
//!
//! The arguments of such a call are its program (`crate::script`) as a constant, and an expression for the array that the program gets.
//! `mapReduce` uses two further fields: `_scope` has global variables, and with `_emits` the result lists what the function has emitted.

use base::{Code, Error, Result};
use bson::{Bson, Document};
use smallvec::SmallVec;

use super::parse::Parser;
use super::{Call, Expression, ExpressionNode, Operand, Outcome, Scope, operators, value};
use crate::batch::{Cell, Column, ColumnBuilder, Types};
use crate::context::{EvalContext, Variables};
use crate::memory::decoded_bytes;
use crate::script::{encode_call, program, source_of};
use crate::value::{ArrayRef, DocBuf, DocRef, Value};

pub(super) const NAME: &str = "$function";

pub(crate) fn parse(value: &Value<'_>, parser: &mut Parser<'_>) -> Result<Vec<Option<Expression>>> {
    parser.variables().scripts.check(NAME, Code::COMMAND_NOT_SUPPORTED)?;
    let fields = value.as_document().ok_or_else(|| {
        let kind = value.kind().name();
        Error::new(Code(31260), format!("$function requires an object as an argument, found: {kind}"))
    })?;
    let required = |name: &str, code: i32| {
        fields.get(name).ok_or_else(|| Error::new(Code(code), format!("The {name} field must be specified.")))
    };
    let source =
        parser.expression(&required("body", 31261)?)?.script_source("The body function", 31432, 31262)?;
    let arguments = parser.expression(&required("args", 31263)?)?;
    if required("lang", 31418)?.as_str() != Some("js") {
        return Err(Error::new(Code(31419), "Currently the only supported language specifier is 'js'."));
    }
    let role = if fields.get("_emits").is_some() { "map" } else { "function" };
    let scope = fields.get("_scope");
    parser.variables().hold(scope.as_ref().map_or(0, decoded_bytes))?;
    Ok(vec![Some(Expression::constant(program(role, vec![source], scope).into())), Some(arguments)])
}

impl Expression {
    /// The condition of a `$where`.
    pub(crate) fn parse_where(operand: &Value<'_>, variables: &Variables) -> Result<Expression> {
        variables.scripts.check("$where", Code::BAD_VALUE)?;
        let source = source_of(operand).ok_or_else(|| match operand {
            Value::JavaScriptWithScope { .. } => {
                Error::new(Code(4_649_201), "$where no longer supports deprecated BSON type CodeWScope")
            }
            _ => Error::bad_value("$where got bad type"),
        })?;
        variables.hold(source.len())?;
        let root = Expression::of(ExpressionNode::Array(vec![Expression::of(ExpressionNode::Root)]));
        let arguments =
            vec![Some(Expression::constant(program("where", vec![source], None).into())), Some(root)];
        let operator = operators::find(NAME).expect("the table has it");
        Ok(Expression::of(ExpressionNode::Call { operator, arguments }))
    }

    /// The source of a function. Fails with one of the codes unless the expression is a constant string or code.
    pub(crate) fn script_source(&self, what: &str, not_constant: i32, not_code: i32) -> Result<String> {
        let refusal = |code: i32, kind: &str| Error::new(Code(code), format!("{what} must be {kind}"));
        let constant = self.as_constant().ok_or_else(|| refusal(not_constant, "a constant expression"))?;
        source_of(&Value::from(constant)).ok_or_else(|| refusal(not_code, "a string or code"))
    }

    /// Whether its value depends on the document alone.
    pub(super) fn has_only_pure_calls(&self) -> bool {
        !matches!(&self.node, ExpressionNode::Call { operator, .. } if !operator.is_pure)
            && self.children().all(Expression::has_only_pure_calls)
    }
}

/// The program of a call, and the expression for its array.
fn parts(arguments: &[Option<Expression>]) -> (&Document, &Expression) {
    let [Some(program), Some(array)] = arguments else { unreachable!("the parser returns both") };
    (program.as_constant().and_then(Bson::as_document).expect("the program is a constant"), array)
}

/// Evaluates the array for a program. The elements of a literal array are not copied to a tree.
fn encode<'a>(array: &'a Expression, scope: &Scope<'a>) -> Result<DocBuf> {
    if let ExpressionNode::Array(elements) = &array.node {
        let operands: SmallVec<[_; 4]> =
            elements.iter().map(|element| element.eval(scope)).collect::<Result<_>>()?;
        let values: SmallVec<[_; 4]> =
            operands.iter().map(|operand| operand.as_ref().map_or(Value::Null, Operand::value)).collect();
        // Many elements may name the same large field.
        values.iter().try_for_each(|value| scope.cx.hold(encoded_bytes(value)))?;
        return encode_call(&values);
    }
    let operand = array.eval(scope)?;
    match operand.as_ref().map(Operand::value) {
        Some(Value::Array(values)) => encode_call(&Vec::from_iter(values.iter())),
        _ => Err(Error::new(Code(31266), "The args field must be of type array")),
    }
}

fn encoded_bytes(value: &Value<'_>) -> usize {
    match value {
        Value::Document(DocRef::Raw(raw)) | Value::Array(ArrayRef::Raw(raw)) => raw.bytes().len(),
        other => decoded_bytes(other),
    }
}

pub(crate) fn function<'a>(call: &Call<'a>) -> Outcome<'a> {
    let ((program, array), cx) = (parts(call.arguments), call.context());
    let (mut calls, mut result) = (std::iter::once(encode(array, &call.scope)), Bson::Null);
    cx.variables.scripts.run(program, &cx.steps, &mut calls, &mut |outcome| {
        let returned = outcome?;
        cx.hold(decoded_bytes(&returned))?;
        result = returned.to_bson();
        Ok(true)
    })?;
    value(result)
}

/// The results for the wanted documents, from as few batches as possible. The rows from the first one that fails are deferred.
pub(super) fn column<'a>(
    arguments: &[Option<Expression>],
    documents: &Column<'_>,
    wanted: &[bool],
    cx: &EvalContext,
) -> Result<Column<'a>> {
    let ((program, array), held) = (parts(arguments), cx.memory.used());
    let (mut rows, mut buffer, mut results) =
        (documents.rows_of(Types::DOCUMENTS), Vec::new(), ColumnBuilder::default());
    rows.retain(|row| wanted[*row as usize]);
    let mut calls = rows.iter().map_while(|row| {
        let root = documents.read(*row as usize, &mut buffer).known()??.as_document()?;
        let call = encode(array, &Scope { root, cx, frame: None });
        cx.memory.set(held).and(call).ok().map(Ok)
    });
    cx.variables.scripts.run(program, &cx.steps, &mut calls, &mut |outcome| {
        let Ok(returned) = outcome else { return Ok(false) };
        results.push(Cell::Value(returned));
        Ok(!results.is_full())
    })?;
    let (results, deferred) = (results.finish(), Column::constant(Cell::Deferred, wanted.len()));
    rows.truncate(results.rows());
    Ok(if rows.is_empty() { deferred } else { deferred.patched(&rows, results) })
}
