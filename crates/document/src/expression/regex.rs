//! `$regexMatch $regexFind $regexFindAll`.
//!
//! Invariant: a constant pattern is compiled only once, when the expression is parsed.

use base::{Code, Error, Result, StepCounter};
use bson::{Bson, doc};

use super::limit::Budget;
use super::operators::{Arguments, optional, required};
use super::parse::Parser;
use super::{Call, Expression, Operand, Outcome, is_nullish, null, value};
use crate::regex::Regex;
use crate::value::Value;

static ARGUMENTS: Arguments = Arguments {
    fields: &[required("input", 31_022), required("regex", 31_023), optional("options")],
    not_object: 51_103,
    unknown: 31_024,
};

/// The error of filters for a pattern that does not compile. Expressions have another one.
const INVALID_PATTERN: Code = Code(51_091);

/// A constant pattern, compiled when the expression is parsed.
#[derive(Clone, Debug)]
pub(crate) struct CompiledRegex(Regex);

impl PartialEq for CompiledRegex {
    fn eq(&self, other: &CompiledRegex) -> bool {
        self.0.pattern() == other.0.pattern() && self.0.options() == other.0.options()
    }
}

impl CompiledRegex {
    pub(crate) fn to_bson(&self) -> Bson {
        Value::Regex { pattern: self.0.pattern(), options: self.0.options() }.to_bson()
    }
}

/// Parses the arguments into `[input, regex, options]`. A constant pattern and its options become one compiled
/// argument.
pub(crate) fn parse(value: &Value<'_>, parser: &mut Parser<'_>) -> Result<Vec<Option<Expression>>> {
    let mut arguments = parser.named("$regexMatch", &ARGUMENTS, value)?;
    let [_, pattern, options] = arguments.as_mut_slice() else {
        return Ok(arguments);
    };
    let constant = pattern.as_ref().and_then(Expression::as_constant);
    let constant_options = match options {
        Some(options) => options.as_constant(),
        None => Some(&Bson::Null),
    };
    if let (Some(constant), Some(constant_options)) = (constant, constant_options) {
        let pattern_operand = Some(Operand::Borrowed(Value::from(constant)));
        let options_operand = Some(Operand::Borrowed(Value::from(constant_options)));
        let variables = parser.variables();
        if let Some(compiled) = compile("$regexMatch", &pattern_operand, &options_operand, &variables.steps)?
        {
            variables.hold(compiled.memory_bytes())?;
            *pattern = Some(Expression::compiled_regex(CompiledRegex(compiled)));
            *options = None;
        }
    }
    Ok(arguments)
}

pub(crate) fn matches<'a>(call: &Call<'a>) -> Outcome<'a> {
    let input = call.get(0)?;
    match (text_of(call, &input)?, pattern(call)?) {
        (Some(text), Some(regex)) => value(regex.is_match(text, call.context())?),
        _ => value(false),
    }
}

pub(crate) fn find<'a>(call: &Call<'a>) -> Outcome<'a> {
    let found = all(call, 1)?;
    found.into_iter().next().map_or_else(null, value)
}

pub(crate) fn find_all<'a>(call: &Call<'a>) -> Outcome<'a> {
    value(all(call, usize::MAX)?)
}

/// At most `limit` matches as `{match, idx, captures}`. The index counts code points.
fn all(call: &Call<'_>, limit: usize) -> Result<Vec<Bson>> {
    let input = call.get(0)?;
    let (Some(text), Some(regex)) = (text_of(call, &input)?, pattern(call)?) else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    let mut budget = Budget::new(call);
    let (mut counted_bytes, mut counted) = (0, 0_i32);
    for captures in regex.captures(text, call.context())?.take(limit) {
        let captures = captures?;
        let Some(whole) = captures.get(0) else {
            continue;
        };
        let between = text.get(counted_bytes..whole.start()).unwrap_or_default().chars().count();
        counted = counted.saturating_add(i32::try_from(between).unwrap_or(i32::MAX));
        counted_bytes = whole.start();
        let groups = (1..captures.len()).map(|group| {
            captures.get(group).map_or(Bson::Null, |group| Bson::String(group.as_str().to_owned()))
        });
        let entry = doc! { "match": whole.as_str(), "idx": counted, "captures": groups.collect::<Vec<_>>() };
        let entry = Bson::Document(entry);
        budget.charge(&entry)?;
        found.push(entry);
        // As in MongoDB, no search starts at the end of the text.
        let skipped =
            || text.get(whole.end()..).and_then(|rest| rest.chars().next()).map_or(1, char::len_utf8);
        let next = if whole.start() == whole.end() { whole.end() + skipped() } else { whole.end() };
        if next >= text.len() {
            break;
        }
    }
    Ok(found)
}

/// The compiled pattern; `None` when it is null.
fn pattern(call: &Call<'_>) -> Result<Option<Regex>> {
    match call.compiled_regex(1) {
        Some(compiled) => Ok(Some(compiled.0.clone())),
        None => compile(call.name(), &call.get(1)?, &call.get(2)?, &call.context().steps),
    }
}

fn compile(
    name: &str,
    pattern: &Option<Operand<'_>>,
    options: &Option<Operand<'_>>,
    steps: &StepCounter,
) -> Result<Option<Regex>> {
    let is_pattern = |operand: &Operand<'_>| {
        operand.is_null() || matches!(operand.value(), Value::String(_) | Value::Regex { .. })
    };
    if !pattern.as_ref().is_none_or(is_pattern) {
        return Err(Error::new(Code(51105), format!("{name} needs 'regex' to be of type string or regex")));
    }
    let given = match options.as_ref().map(Operand::value) {
        None | Some(Value::Null | Value::Undefined) => "",
        Some(Value::String(options)) => options,
        Some(_) => {
            return Err(Error::new(Code(51106), format!("{name} needs 'options' to be of type string")));
        }
    };
    if given.contains('\0') {
        let message = format!("{name}:  regular expression options cannot contain an embedded null byte");
        return Err(Error::new(Code(51110), message));
    }
    let compile = |pattern: &str, options: &str| {
        Regex::new(pattern, options, steps).map(Some).map_err(|mut error| {
            if error.code == INVALID_PATTERN {
                error.code = Code(51111);
            }
            error
        })
    };
    match pattern.as_ref().map(Operand::value) {
        Some(Value::String(pattern)) => compile(pattern, given),
        Some(Value::Regex { options: own, .. }) if !own.is_empty() && !is_nullish(options) => {
            let message =
                format!("{name}: found regex option(s) specified in both 'regex' and 'option' fields");
            Err(Error::new(Code(51107), message))
        }
        Some(Value::Regex { pattern, options }) => {
            compile(pattern, if given.is_empty() { options } else { given })
        }
        _ => Ok(None),
    }
}

/// The input; `None` for null.
fn text_of<'o>(call: &Call<'_>, input: &'o Option<Operand<'_>>) -> Result<Option<&'o str>> {
    if is_nullish(input) {
        return Ok(None);
    }
    let text = input.as_ref().and_then(Operand::text);
    text.map(Some)
        .ok_or_else(|| Error::new(Code(51104), format!("{} needs 'input' to be of type string", call.name())))
}
