//! `$cond`, `$ifNull`, `$switch`.
//!
//! Invariant: only the selected branch is evaluated.

use base::{Code, Error, Result};

use super::parse::Parser;
use super::{Call, Expression, Operand, Outcome, is_nullish};
use crate::value::{DocRef, Value};

/// Parses both forms into `[if, then, else]`.
pub(crate) fn parse_cond(value: &Value<'_>, parser: &mut Parser<'_>) -> Result<Vec<Option<Expression>>> {
    const PARTS: [(&str, i32); 3] = [("if", 17080), ("then", 17081), ("else", 17082)];
    let mut parts = Vec::with_capacity(PARTS.len());
    match value {
        Value::Document(document) => {
            if let Some((name, _)) =
                document.iter().find(|(name, _)| PARTS.iter().all(|part| part.0 != *name))
            {
                return Err(Error::new(Code(17083), format!("Unrecognized parameter to $cond: {name}")));
            }
            for (name, code) in PARTS {
                let part = document
                    .get(name)
                    .ok_or_else(|| Error::new(Code(code), format!("Missing '{name}' parameter to $cond")))?;
                parts.push(part);
            }
        }
        Value::Array(array) => parts.extend(array.iter()),
        single => parts.push(*single),
    }
    let [condition, then, otherwise] = parts.as_slice() else {
        let count = parts.len();
        let message = format!("Expression $cond takes exactly 3 arguments. {count} were passed in.");
        return Err(Error::new(Code(16020), message));
    };
    [condition, then, otherwise].into_iter().map(|part| parser.expression(part).map(Some)).collect()
}

pub(crate) fn cond<'a>(call: &Call<'a>) -> Outcome<'a> {
    call.peek(cond_branch(call)?)
}

/// The argument that has the result.
#[inline]
pub(super) fn cond_branch(call: &Call<'_>) -> Result<usize> {
    let is_true = call.peek(0)?.is_some_and(|condition| condition.is_true());
    Ok(if is_true { 1 } else { 2 })
}

pub(crate) fn if_null<'a>(call: &Call<'a>) -> Outcome<'a> {
    let last = call.len().saturating_sub(1);
    for index in 0..last {
        let operand = call.peek(index)?;
        if !is_nullish(&operand) {
            return Ok(operand);
        }
    }
    call.peek(last)
}

/// Parses the branches into `[default, case, then, case, then, ..]`.
pub(crate) fn parse_switch(value: &Value<'_>, parser: &mut Parser<'_>) -> Result<Vec<Option<Expression>>> {
    let document = value.as_document().ok_or_else(|| {
        let message = format!("$switch requires an object as an argument, found: {}", value.kind().name());
        Error::new(Code(40060), message)
    })?;
    let mut arguments = vec![None];
    let mut default = None;
    // Whether no constant condition before a branch is true.
    let mut is_reachable = true;
    for (name, value) in document.iter() {
        match name {
            "default" => default = Some(parser.expression(&value)?),
            "branches" => {
                let branches = value.as_array().ok_or_else(|| {
                    let kind = value.kind().name();
                    let message = format!("$switch expected an array for 'branches', found: {kind}");
                    Error::new(Code(40061), message)
                })?;
                for branch in branches.iter() {
                    let [case, then] = parse_branch(&branch, parser, is_reachable)?;
                    is_reachable &= constant_condition(&case) != Some(true);
                    arguments.extend([Some(case), Some(then)]);
                }
            }
            _ => {
                let message = format!("$switch found an unknown argument: {name}");
                return Err(Error::new(Code(40067), message));
            }
        }
    }
    if arguments.len() < 2 {
        return Err(Error::new(Code(40068), "$switch requires at least one branch."));
    }
    let can_match =
        |case: &Option<Expression>| case.as_ref().is_some_and(|case| constant_condition(case) != Some(false));
    if default.is_none() && !arguments.iter().skip(1).step_by(2).any(can_match) {
        let message =
            "Cannot execute a switch statement where all the cases evaluate to false without a default.";
        return Err(Error::new(Code(40069), message));
    }
    if let Some(first) = arguments.first_mut() {
        *first = default;
    }
    Ok(arguments)
}

/// Whether the condition is true, if it is constant.
fn constant_condition(case: &Expression) -> Option<bool> {
    case.as_constant().map(|constant| Operand::Borrowed(Value::from(constant)).is_true())
}

/// Parses the condition and the result of a branch.
fn parse_branch(branch: &Value<'_>, parser: &mut Parser<'_>, is_reachable: bool) -> Result<[Expression; 2]> {
    let document: DocRef<'_> = branch.as_document().ok_or_else(|| {
        let message =
            format!("$switch expected each branch to be an object, found: {}", branch.kind().name());
        Error::new(Code(40062), message)
    })?;
    if let Some((name, _)) = document.iter().find(|(name, _)| !matches!(*name, "case" | "then")) {
        let message = format!("$switch found an unknown argument to a branch: {name}");
        return Err(Error::new(Code(40063), message));
    }
    let part = |name, code| {
        document.get(name).ok_or_else(|| {
            let message = format!("$switch requires each branch have a '{name}' expression");
            Error::new(Code(code), message)
        })
    };
    let (case, then) = (part("case", 40064)?, part("then", 40065)?);
    let case = parser.branch(&case, !is_reachable)?;
    let is_taken = is_reachable && constant_condition(&case) != Some(false);
    Ok([case, parser.branch(&then, !is_taken)?])
}

pub(crate) fn switch<'a>(call: &Call<'a>) -> Outcome<'a> {
    call.peek(switch_branch(call)?)
}

/// The argument that has the result.
#[inline]
pub(super) fn switch_branch(call: &Call<'_>) -> Result<usize> {
    for case in (1..call.len()).step_by(2) {
        if call.peek(case)?.is_some_and(|condition| condition.is_true()) {
            return Ok(case + 1);
        }
    }
    if call.has(0) {
        return Ok(0);
    }
    let message = "$switch could not find a matching branch for an input, and no default was specified.";
    Err(Error::new(Code(40066), message))
}
