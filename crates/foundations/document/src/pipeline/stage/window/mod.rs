//! `$setWindowFields`: adds fields that are computed from the rows around each row.
//!
//! The parser puts a `$sort` before the stage, by the partition and then by the `sortBy`. So shards sort their rows, and
//! the router merges them. The stage holds the rows of one partition until the next begins, and `inputs` what its functions get
//! from them. `bounds` determines the frame of each row, `function` parses the functions, and `run` computes them with the states in
//! `removable`.
//!
//! Invariant: only the inputs within a moving frame, and the states, must fit into memory. All else can be on disk.

mod bounds;
mod function;
mod inputs;
mod removable;
mod run;

use base::{Code, Error, Result};
use bson::{Bson, Document};

use self::bounds::{Bounds, order_value};
use self::function::Function;
pub use self::function::window_function_names;
use self::inputs::Held;
use self::run::FieldRun;
use super::options::Options;
use super::queue::RowQueue;
use super::{RowStep, Stage};
use crate::batch::{Flow, Row};
use crate::context::{EvalContext, Variables};
use crate::expression::Expression;
use crate::memory::{DOCUMENT_BYTES_MIN, memory_bytes};
use crate::path::{Part, Path, parse_field_path};
use crate::pipeline::accumulator::Input;
use crate::projection::Projection;
use crate::sort::{SortDirection, SortSpec};
use crate::value::{DocRef, Value};

const OUTPUT_PATH_COLLISION: Code = Code(6_307_900);

const STAGE: &str = "$setWindowFields";
/// The field that has the partition's value while the rows are sorted, if it is computed.
const PARTITION_FIELD: &str = "__psdb_partition";

/// A parsed `$setWindowFields`, without the sort before it.
#[derive(Clone, Debug)]
pub struct WindowFields {
    /// Rows with equal values form a partition. `None` if all rows form one.
    partition_by: Option<Expression>,
    /// Whether the rows have a field with the partition's value, which must be removed.
    has_computed_partition: bool,
    /// The path of a `sortBy` with a single field, if a function uses its values.
    order_by: Option<Path>,
    fields: Vec<WindowField>,
}

impl WindowFields {
    /// The orders by which its functions compare rows.
    pub(super) fn sorts(&self) -> impl Iterator<Item = &SortSpec> {
        self.fields.iter().filter_map(|field| match &field.function {
            Function::Accumulate(accumulator) => accumulator.sort(),
            Function::Rank { sort, .. } => Some(sort),
            _ => None,
        })
    }

    /// The expressions that it evaluates, and the other paths that it reads or writes.
    pub(crate) fn inputs(&self) -> (Vec<&Expression>, Vec<&Path>) {
        let paths = self.order_by.iter().chain(self.fields.iter().map(|field| &field.path)).collect();
        (self.partition_by.iter().chain(self.fields.iter().map(|field| &field.input)).collect(), paths)
    }
}

/// One computed field.
#[derive(Clone, Debug)]
struct WindowField {
    path: Path,
    function: Function,
    /// The value that the function gets from each row.
    input: Expression,
    bounds: Bounds,
}

impl WindowField {
    /// What the function gets from a row.
    fn input(&self, document: DocRef<'_>, cx: &EvalContext) -> Result<Input> {
        let value = self.input.evaluate(document, cx)?;
        match &self.function {
            Function::Accumulate(accumulator) => accumulator.input(value, &|| document, &Bson::Null, cx),
            Function::Rank { sort, .. } => Ok(Input { key: sort.key_in(document, cx)?, ..value.into() }),
            _ => Ok(value.into()),
        }
    }

    fn uses_order(&self) -> bool {
        let by_function =
            matches!(self.function, Function::Derivative(_) | Function::Integral(_) | Function::LinearFill);
        by_function || self.bounds.use_order()
    }
}

pub(super) fn parse(argument: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let options = Options::of_stage(STAGE, argument, &["output", "partitionBy", "sortBy"])?;
    let output = options.require("output", options.document("output")?)?;
    let sort_by = options.document("sortBy")?.map(SortSpec::parse).transpose()?;
    let partition_by = match options.any("partitionBy") {
        Some(value) => parse_partition(&value, vars, out)?,
        None => None,
    };
    let scope = function::Scope { sort_by: sort_by.as_ref(), vars };
    let mut fields: Vec<WindowField> = Vec::new();
    for (name, value) in output.iter() {
        let path = parse_field_path(name)?;
        vars.step(fields.len() as u64)?;
        vars.hold(size_of::<WindowField>() + Path::memory_bytes(name))?;
        if fields.iter().any(|earlier| earlier.path.conflicts_with(&path)) {
            let message = "$setWindowFields 'output' specification contains two conflicting paths";
            return Err(Error::new(OUTPUT_PATH_COLLISION, message));
        }
        let (function, input, bounds) = function::parse(name, &value, scope)?;
        fields.push(WindowField { path, function, input, bounds });
    }
    let partition_path = partition_by.as_ref().and_then(Expression::as_field_path);
    let mut keys: Vec<_> =
        partition_path.map(|path| (path.clone(), SortDirection::Ascending)).into_iter().collect();
    let order = sort_by.unwrap_or_default().keys;
    let order_by = match order.as_slice() {
        [(path, _)] if fields.iter().any(WindowField::uses_order) => Some(path.clone()),
        _ => None,
    };
    keys.extend(order.into_iter().filter(|(path, _)| Some(path) != partition_path));
    if !keys.is_empty() {
        out.push(Stage::sort(SortSpec { keys }));
    }
    let has_computed_partition = partition_path.is_some_and(|path| path.first() == PARTITION_FIELD);
    let stage = WindowFields { has_computed_partition, order_by, fields, partition_by };
    out.push(Stage::SetWindowFields(stage));
    Ok(())
}

/// Parses the `partitionBy`. If it is computed, adds a stage that stores its value, so that the rows can be sorted by it.
/// `None` if it is constant.
fn parse_partition(value: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<Option<Expression>> {
    let expression = Expression::parse(value, vars)?;
    if let Some(constant) = expression.as_constant() {
        check_partition(constant)?;
        return Ok(None);
    }
    if expression.as_field_path().is_some() {
        return Ok(Some(expression));
    }
    let mut computed = Document::new();
    computed.insert(PARTITION_FIELD, value.to_bson());
    out.push(Stage::AddFields(Projection::parse_add_fields(DocRef::Tree(&computed), vars)?));
    Expression::parse(&Value::String(&format!("${PARTITION_FIELD}")), vars).map(Some)
}

fn check_partition(value: &Bson) -> Result<()> {
    if matches!(value, Bson::Array(_)) {
        let message = "An expression used to partition cannot evaluate to value of type array";
        return Err(Error::type_mismatch(message));
    }
    Ok(())
}

pub(super) struct WindowStep {
    stage: WindowFields,
    /// The partition whose rows arrive, with the encoding of its value.
    arriving: Option<(Vec<u8>, Partition)>,
    /// The partition whose rows are returned.
    complete: Option<Partition>,
}

struct Partition {
    rows: RowQueue,
    /// The position of the next row to return.
    index: usize,
    /// The computations of the stage's fields.
    runs: Vec<FieldRun>,
    held: Held,
}

impl WindowStep {
    pub(super) fn new(stage: WindowFields) -> WindowStep {
        WindowStep { stage, arriving: None, complete: None }
    }

    /// The encoded value of a row's partition. Rows without a value are in one partition with those where it is null.
    fn partition_of(&self, row: &Row, cx: &EvalContext) -> Result<Vec<u8>> {
        let mut key = Vec::new();
        if let Some(expression) = &self.stage.partition_by {
            let value = expression.evaluate(row.as_doc(), cx)?.unwrap_or(Bson::Null);
            check_partition(&value)?;
            cx.collation().encode(&Value::from(&value), &mut key);
        }
        Ok(key)
    }
}

impl RowStep for WindowStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let key = self.partition_of(&row, cx)?;
        self.complete = self.arriving.take_if(|(other, _)| *other != key).map(|(_, partition)| partition);
        let fields = &self.stage.fields;
        let (_, partition) = self.arriving.get_or_insert_with(|| {
            let runs = fields.iter().map(|field| FieldRun::new(field, cx.collation())).collect();
            (key, Partition { rows: RowQueue::default(), index: 0, runs, held: Held::default() })
        });
        for (field, run) in fields.iter().zip(&mut partition.runs) {
            let order = self.stage.order_by.as_ref().filter(|_| field.uses_order());
            run.inputs.push(
                field.input(row.as_doc(), cx),
                order.map(|path| order_value(row.as_doc(), path)),
                &mut partition.held,
                cx,
            )?;
        }
        partition.rows.push(STAGE, row, cx)?;
        self.next_pending(cx)
    }

    fn next_pending(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        let Some(partition) = &mut self.complete else { return Ok(None) };
        let Some(mut row) = partition.rows.pop(cx)? else {
            self.complete = None;
            return Ok(None);
        };
        let metadata = row.metadata().cloned();
        for (field, run) in self.stage.fields.iter().zip(&mut partition.runs) {
            cx.step(1)?;
            let value = run.value(field, partition.index, &mut partition.held, cx)?;
            cx.read(&Value::from(&value))?;
            row = with_value(row, &field.path, value, cx)?;
        }
        partition.index += 1;
        if self.stage.has_computed_partition {
            let mut document = row.decode(cx)?;
            document.remove(PARTITION_FIELD);
            row = Row::Tree(document);
        }
        Ok(Some(row.with_metadata(metadata.as_ref())))
    }

    fn end_input(&mut self, _: &EvalContext) -> Result<Flow> {
        self.complete = self.arriving.take().map(|(_, partition)| partition);
        Ok(Flow::Done)
    }

    fn next_held(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        self.next_pending(cx)
    }
}

/// The row with a value at a path. It stays bytes if the path leads through documents.
fn with_value(row: Row, path: &Path, value: Bson, cx: &EvalContext) -> Result<Row> {
    let name = path.parts().last().map_or("", |part| part.name.as_str());
    if let Some(written) = row.with_field(path.parts(), &|writer, _| writer.field(name, &Value::from(&value)))
    {
        return Ok(written);
    }
    let mut document = row.decode(cx)?;
    cx.briefly(|| add_at(&mut document, path.parts(), &value, cx))?;
    Ok(Row::Tree(document))
}

/// Sets the value at a path as `$addFields` does: in every document of an array, and in place of other values along the
/// path.
fn add_at(document: &mut Document, parts: &[Part], value: &Bson, cx: &EvalContext) -> Result<()> {
    let Some((first, rest)) = parts.split_first() else { return Ok(()) };
    if rest.is_empty() {
        cx.hold(memory_bytes(value))?;
        document.insert(first.name.clone(), value.clone());
        return Ok(());
    }
    add_in(document.entry(first.name.clone()).or_insert(Bson::Null), rest, value, cx)
}

fn add_in(place: &mut Bson, parts: &[Part], value: &Bson, cx: &EvalContext) -> Result<()> {
    match place {
        Bson::Document(document) => add_at(document, parts, value, cx),
        Bson::Array(elements) => {
            elements.iter_mut().try_for_each(|element| add_in(element, parts, value, cx))
        }
        other => {
            cx.hold(DOCUMENT_BYTES_MIN)?;
            *other = Bson::Document(Document::new());
            add_in(other, parts, value, cx)
        }
    }
}
