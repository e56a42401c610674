//! `$count`: one row with the number of rows, or no row if there are none.

use base::{Code, Error, Result};
use bson::{Bson, Document};

use super::{Stage, Step};
use crate::batch::{Batch, Flow, Row};
use crate::context::{EvalContext, Variables};
use crate::number::Numeric;
use crate::value::Value;

pub(super) fn parse(argument: &Value<'_>, _: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let refuse = |code, message| Err(Error::new(Code(code), message));
    let Some(field) = argument.as_str() else {
        return refuse(40156, "the count field must be a non-empty string");
    };
    match field {
        "" => return refuse(40157, "the count field must be a non-empty string"),
        "_id" => return refuse(9_039_800, "the count field cannot be '_id'"),
        _ if field.starts_with('$') => return refuse(40158, "the count field cannot be a $-prefixed path"),
        _ if field.contains('\0') => return refuse(40159, "the count field cannot contain a null byte"),
        _ if field.contains('.') => return refuse(40160, "the count field cannot contain '.'"),
        _ => {}
    }
    out.push(Stage::Count(field.to_owned()));
    Ok(())
}

pub(super) struct CountStep {
    field: String,
    count: i64,
    has_ended: bool,
}

impl CountStep {
    pub(super) fn new(field: String) -> CountStep {
        CountStep { field, count: 0, has_ended: false }
    }
}

impl Step for CountStep {
    fn push(&mut self, batch: Batch, cx: &EvalContext) -> Result<()> {
        self.count += batch.len() as i64;
        cx.step(1)
    }

    fn end_input(&mut self, _: &EvalContext) -> Result<Flow> {
        self.has_ended = true;
        Ok(Flow::Done)
    }

    fn next(&mut self, _: usize, _: &EvalContext) -> Result<Option<Batch>> {
        if !self.has_ended || self.count == 0 {
            return Ok(None);
        }
        let count = std::mem::take(&mut self.count);
        let mut document = Document::new();
        document.insert::<_, Bson>(self.field.clone(), Numeric::int_or_long(count).to_bson());
        Ok(Some(Batch::from(vec![Row::Tree(document)])))
    }
}
