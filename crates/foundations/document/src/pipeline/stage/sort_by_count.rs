//! `$sortByCount`: a `$group` that counts, and a `$sort` by the count in descending order.

use base::{Code, Error, Result};
use bson::Bson;

use super::Stage;
use super::group::{Group, GroupField};
use crate::context::Variables;
use crate::expression::Expression;
use crate::path::Path;
use crate::pipeline::accumulator::Accumulator;
use crate::sort::{SortDirection, SortSpec};
use crate::value::{DocRef, Value};

const OBJECT_NOT_EXPRESSION: Code = Code(40_147);
const STRING_NOT_PATH: Code = Code(40_148);
const SORT_BY_COUNT_WRONG_TYPE: Code = Code(40_149);

pub(super) fn parse(argument: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    match argument {
        Value::String(text) if text.starts_with('$') => {}
        Value::Document(document) if is_operator(*document) => {}
        Value::Document(_) => {
            let message = "the sortByCount field must be defined as a $-prefixed path or an expression inside an object";
            return Err(Error::new(OBJECT_NOT_EXPRESSION, message));
        }
        Value::String(_) => {
            let message = "the sortByCount field must be defined as a $-prefixed path or an expression inside an object";
            return Err(Error::new(STRING_NOT_PATH, message));
        }
        _ => {
            let message = "the sortByCount field must be specified as a string or as an object";
            return Err(Error::new(SORT_BY_COUNT_WRONG_TYPE, message));
        }
    }
    let count = GroupField {
        name: "count".to_owned(),
        accumulator: Accumulator::Sum,
        argument: Expression::constant(Bson::Int32(1)),
    };
    out.push(Stage::Group(Group {
        packs_states: false,
        id: Expression::parse(argument, vars)?,
        buckets: None,
        fields: vec![count],
    }));
    let keys = vec![(Path::parse("count"), SortDirection::Descending)];
    out.push(Stage::sort(SortSpec { keys }));
    Ok(())
}

fn is_operator(document: DocRef<'_>) -> bool {
    document.iter().next().is_some_and(|(name, _)| name.starts_with('$'))
}
