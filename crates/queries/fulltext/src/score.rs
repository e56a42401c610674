//! The option `score` of an operator: a boost, a constant or a function.
//!
//! Invariant: a score is a finite number that is not negative. What a function leaves undefined or negative is zero.

use base::Result;

use crate::argument::{Argument, unindexed};
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, parse_path};

const FUNCTIONS: [&str; 8] = ["add", "constant", "gauss", "log", "log1p", "multiply", "path", "score"];
const EXPRESSIONS_MAX: usize = 100;

#[derive(Debug)]
pub(crate) enum Score {
    Constant(f64),
    /// A positive factor.
    Boost(f64),
    /// With the fields that it reads.
    Function(Expression, Vec<FieldName>),
}

#[derive(Debug)]
pub(crate) enum Expression {
    Relevance,
    Constant(f64),
    Field {
        index: usize,
        undefined: f64,
    },
    Add(Vec<Expression>),
    Multiply(Vec<Expression>),
    /// To base 10.
    Log(Box<Expression>),
    Gauss {
        value: Box<Expression>,
        origin: f64,
        scale: f64,
        offset: f64,
        decay: f64,
    },
}

pub(crate) fn limited(score: f64) -> f64 {
    if score > 0.0 { score.min(f32::MAX.into()) } else { 0.0 }
}

impl Score {
    pub(crate) fn boost(factor: f64) -> Score {
        if factor > 0.0 { Score::Boost(limited(factor)) } else { Score::Constant(0.0) }
    }

    pub(crate) fn parse(options: &Argument<'_>, definition: &Definition, level: Level) -> Result<Score> {
        let kinds = ["boost", "constant", "function"];
        options.allow(&kinds)?;
        let mut parser = FunctionParser { definition, level, fields: Vec::new(), expressions: 0 };
        let expression = match options.one_of(&kinds)? {
            ("constant", constant) => {
                constant.allow(&["value"])?;
                // As an `f32`, it equals the threshold that it sets, and later rows are skipped.
                return Ok(Score::Constant(
                    (limited(constant.require("value")?.not_negative()?) as f32).into(),
                ));
            }
            ("boost", boost) => {
                if let ("value", value) = boost.one_of(&["value", "path"])? {
                    boost.allow(&["value"])?;
                    return Ok(Score::boost(value.not_negative()?));
                }
                Expression::Multiply(vec![Expression::Relevance, parser.field(&boost, "path")?])
            }
            (_, function) => parser.expression(&function)?,
        };
        Ok(Score::Function(expression, parser.fields))
    }
}

struct FunctionParser<'a> {
    definition: &'a Definition,
    level: Level,
    fields: Vec<FieldName>,
    expressions: usize,
}

impl FunctionParser<'_> {
    fn expression(&mut self, options: &Argument<'_>) -> Result<Expression> {
        self.expressions += 1;
        if self.expressions > EXPRESSIONS_MAX {
            return Err(options
                .invalid(format_args!("exceeds the limit of {EXPRESSIONS_MAX} expressions in a function")));
        }
        options.allow(&FUNCTIONS)?;
        let (name, operand) = options.one_of(&FUNCTIONS)?;
        Ok(match name {
            "constant" => Expression::Constant(operand.number()?),
            "score" => operand.choice(&[("relevance", ())]).map(|()| Expression::Relevance)?,
            "path" => self.field(&operand, "value")?,
            "log" => Expression::Log(self.expression(&operand)?.into()),
            "log1p" => Expression::Log(
                Expression::Add(vec![Expression::Constant(1.0), self.expression(&operand)?]).into(),
            ),
            "gauss" => self.gauss(&operand)?,
            _ => {
                let operands = operand
                    .list(2..=EXPRESSIONS_MAX)?
                    .iter()
                    .map(|each| self.expression(each))
                    .collect::<Result<_>>()?;
                if name == "add" { Expression::Add(operands) } else { Expression::Multiply(operands) }
            }
        })
    }

    fn gauss(&mut self, options: &Argument<'_>) -> Result<Expression> {
        options.allow(&["path", "origin", "scale", "offset", "decay"])?;
        let decay = options.number_or("decay", 0.5)?;
        if decay <= 0.0 || decay >= 1.0 {
            return Err(options.require("decay")?.invalid("must be between 0 and 1"));
        }
        Ok(Expression::Gauss {
            value: self.field(&options.require("path")?, "value")?.into(),
            origin: options.require("origin")?.number()?,
            scale: options.require("scale")?.positive()?,
            offset: options.number_or("offset", 0.0)?,
            decay,
        })
    }

    /// A path, or a document that has it under `key`.
    fn field(&mut self, options: &Argument<'_>, key: &str) -> Result<Expression> {
        let option = match options.value.as_str() {
            Some(_) => options.clone(),
            None => options.allow(&[key, "undefined"]).and_then(|()| options.require(key))?,
        };
        let path = parse_path(&option)?;
        if self.definition.types(self.level, path).is_none_or(|types| types.number.is_none()) {
            return Err(unindexed(&option.name, path, "number"));
        }
        self.fields.push(FieldName::new(self.level, path, Content::Scalars));
        Ok(Expression::Field {
            index: self.fields.len() - 1,
            undefined: options.number_or("undefined", 0.0)?,
        })
    }
}

impl Expression {
    pub(crate) fn evaluate(&self, relevance: f64, field: &dyn Fn(usize) -> Option<f64>) -> f64 {
        let evaluate = |operand: &Expression| operand.evaluate(relevance, field);
        match self {
            Expression::Relevance => relevance,
            Expression::Constant(constant) => *constant,
            Expression::Field { index, undefined } => field(*index).unwrap_or(*undefined),
            Expression::Add(operands) => operands.iter().map(evaluate).sum(),
            Expression::Multiply(operands) => operands.iter().map(evaluate).product(),
            Expression::Log(operand) => {
                Some(evaluate(operand)).filter(|value| *value > 0.0).map_or(0.0, f64::log10)
            }
            Expression::Gauss { value, origin, scale, offset, decay } => {
                decay.powf((((evaluate(value) - origin).abs() - offset).max(0.0) / scale).powi(2))
            }
        }
    }
}
