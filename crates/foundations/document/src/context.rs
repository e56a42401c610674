//! The context of an evaluation: the command's time and variables, and what its steps and its memory are counted with.
//!
//! `cluster` or `query` creates one for each command and passes it to filters, updates, projections, expressions and
//! stages, so none of them reads a clock.
//!
//! Invariant: work that grows with the size of a document, an array or a string is counted before it is done. So an
//! evaluation ends soon after its operation was cancelled. The memory of all values that it holds at a time is limited.

mod cache;
mod folding;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Code, Error, Interrupt, MemoryBudget, Reservation, Result, SpillArea, StepCounter, limits};
use bson::{Bson, Document};

use self::cache::CompiledCache;
pub(crate) use self::folding::Folding;
use crate::DocBuf;
use crate::collation::Collation;
use crate::memory::{decoded_bytes, memory_bytes, with_room};
use crate::metadata::{CurrentMetadata, Metadata};
use crate::random::Random;
use crate::script::Scripts;
use crate::text::TextFields;
use crate::value::{ArrayRef, DocRef, Value};

/// Size of a string or an encoded document that counts as one step, in bytes.
pub(crate) const BYTES_PER_STEP: usize = 32;
/// Number of fields of a decoded document that are moved in one step.
const MOVED_FIELDS_PER_STEP: usize = 8;
/// More fields are removed by building the document again, which takes one pass.
const SINGLE_REMOVALS_MAX: usize = 8;

/// The context of one command's evaluation on one node.
#[derive(Clone, Debug)]
pub struct EvalContext {
    /// The time that `$currentDate` writes, and `$$NOW` unless the variables define it.
    pub now: bson::DateTime,
    /// The timestamp that `$currentDate` writes, and `$$CLUSTER_TIME` unless the variables define it.
    pub cluster_time: base::Timestamp,
    /// The command's `let` variables.
    pub variables: Variables,
    /// The source of all random numbers of the evaluation: `$rand` and `$sample` use it.
    pub random: Random,
    /// Counts the steps of the evaluation, and fails if the operation was cancelled.
    pub steps: StepCounter,
    /// Counts the values that the evaluation has computed and still holds.
    pub memory: Reservation,
    /// Where stages put rows that exceed their memory limit. Without it, they fail.
    pub spill: Option<&'static dyn SpillArea>,
    metadata: CurrentMetadata,
    /// The patterns that documents have supplied.
    pub(crate) compiled: CompiledCache,
}

impl EvalContext {
    /// A context without `let` variables, interrupt and memory budget. Its random numbers depend on `cluster_time` alone.
    #[inline]
    pub fn new(now: bson::DateTime, cluster_time: base::Timestamp) -> EvalContext {
        EvalContext {
            now,
            cluster_time,
            variables: Variables::default(),
            random: Random::new(cluster_time.to_u64()),
            steps: StepCounter::default(),
            memory: Reservation::default(),
            spill: None,
            metadata: CurrentMetadata::default(),
            compiled: CompiledCache::default(),
        }
    }

    /// The context of an operation, with the memory budget of its variables. A chain of the methods below would copy it at each step.
    #[inline]
    pub fn of_operation(
        now: bson::DateTime,
        cluster_time: base::Timestamp,
        seed: u64,
        variables: Variables,
        interrupt: Interrupt,
    ) -> EvalContext {
        EvalContext {
            now,
            cluster_time,
            random: Random::new(Random::new(cluster_time.to_u64()).next_u64() ^ seed),
            steps: StepCounter::new(interrupt),
            memory: variables.memory.clone(),
            spill: None,
            metadata: CurrentMetadata::default(),
            compiled: CompiledCache::default(),
            variables,
        }
    }

    /// The same context with other random numbers. Contexts that share a time need different seeds.
    #[must_use]
    #[inline]
    pub fn with_seed(mut self, seed: u64) -> EvalContext {
        self.random = Random::new(self.random.next_u64() ^ seed);
        self
    }

    /// Sets the metadata of the document that is evaluated next, which `$meta` reads. `None` if it has none.
    #[inline]
    pub fn set_metadata(&self, metadata: Option<&Arc<Metadata>>) {
        self.metadata.set(metadata);
    }

    /// The metadata of the document that is being evaluated.
    pub(crate) fn metadata(&self) -> Option<Arc<Metadata>> {
        self.metadata.get()
    }

    /// The same context with these `let` variables.
    #[must_use]
    #[inline]
    pub fn with_variables(mut self, variables: Variables) -> EvalContext {
        self.variables = variables;
        self
    }

    /// The same context with the operation's interrupt.
    #[must_use]
    #[inline]
    pub fn with_interrupt(mut self, interrupt: Interrupt) -> EvalContext {
        self.steps = StepCounter::new(interrupt);
        self
    }

    /// The same context with the node's memory budget.
    #[must_use]
    #[inline]
    pub fn with_budget(mut self, budget: MemoryBudget) -> EvalContext {
        self.memory = budget.reservation();
        self
    }

    /// The same context with a place for rows that exceed the memory limit of a stage, or without one.
    #[must_use]
    #[inline]
    pub fn with_spill(mut self, area: Option<&'static dyn SpillArea>) -> EvalContext {
        self.spill = area;
        self
    }

    /// How strings compare: the collation of the command.
    #[inline]
    pub fn collation(&self) -> &Collation {
        &self.variables.collation
    }

    /// The same context, whose memory counts in the budget of its variables.
    #[must_use]
    pub fn with_budget_of_variables(mut self) -> EvalContext {
        self.memory = self.variables.memory.clone();
        self
    }

    /// Counts the memory of a value that the evaluation holds from now on. Fails with `ExceededMemoryLimit` (146).
    #[inline]
    pub fn hold(&self, bytes: usize) -> Result<()> {
        hold(&self.memory, bytes)
    }

    /// Decodes a value, and counts its memory first. It can be forty times the encoded size.
    pub(crate) fn decode(&self, value: &Value<'_>) -> Result<Bson> {
        self.memory.grow(size_of::<Bson>() + decoded_bytes(value)).map(|()| value.to_bson())
    }

    /// The same for a document.
    pub(crate) fn decode_document(&self, document: DocRef<'_>) -> Result<Document> {
        self.memory.grow(decoded_bytes(&Value::Document(document))).map(|()| document.to_document())
    }

    /// An owned copy of a value, which the caller counts. Fails with `ExceededMemoryLimit` (146) before it decodes too much.
    #[inline]
    pub(crate) fn copy(&self, value: &Value<'_>) -> Result<Bson> {
        with_room(&self.memory, value, || value.to_bson())
    }

    /// Fails like that if there is no memory to decode the document.
    #[inline]
    pub fn check_room(&self, document: DocRef<'_>) -> Result<()> {
        with_room(&self.memory, &Value::Document(document), || ())
    }

    /// Runs work whose result keeps none of the memory that the work has counted.
    pub(crate) fn briefly<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let before = self.memory.used();
        let result = work();
        self.memory.set_allocated(before);
        result
    }

    /// Releases everything that was counted since the evaluation held `before`, except for a result of `bytes`.
    #[inline]
    pub(crate) fn release_to(&self, before: usize, bytes: usize) -> Result<()> {
        let total = before.saturating_add(bytes);
        if total > limits::VALUE_MEMORY_BYTES_MAX {
            return Err(too_much_memory(total));
        }
        self.memory.set(total)
    }

    /// Sets the memory that a stage holds until its input ends. Fails with `ExceededMemoryLimit` (146) if the node's
    /// budget is exhausted.
    pub fn reserve(&self, held: &mut Option<Reservation>, bytes: usize) -> Result<()> {
        held.get_or_insert_with(|| self.memory.clone()).set(bytes)
    }

    /// The same for memory whose content can go to disk. Returns false if the stage must spill now. Fails only if there is no
    /// spill area, or if the budget has nothing left at all.
    pub fn reserve_spillable(&self, held: &mut Option<Reservation>, bytes: usize) -> Result<bool> {
        let held = held.get_or_insert_with(|| self.memory.clone());
        match self.spill {
            _ if bytes > limits::SORT_MEMORY_BYTES_MAX => Ok(false),
            Some(_) => held.set_spillable(bytes),
            None => held.set(bytes).map(|()| true),
        }
    }

    /// Counts this many steps.
    #[inline]
    pub fn step(&self, steps: usize) -> Result<()> {
        self.steps.take(steps as u64)
    }

    /// Counts the steps of reading a whole value, for example to copy or compare it.
    #[inline]
    pub fn read(&self, value: &Value<'_>) -> Result<()> {
        self.step(steps_to_read(value))
    }

    /// Counts the steps of finding a part of a value. An encoded value has to be scanned for that.
    #[inline]
    pub fn touch(&self, value: &Value<'_>) -> Result<()> {
        match value {
            Value::Array(ArrayRef::Tree(_)) | Value::Document(DocRef::Tree(_)) => self.step(1),
            _ => self.read(value),
        }
    }

    /// Finds a field of a document, and counts the steps.
    pub(crate) fn find_field<'a>(&self, document: DocRef<'a>, name: &str) -> Result<Option<Value<'a>>> {
        self.touch(&Value::Document(document))?;
        Ok(document.get(name))
    }

    /// Removes a field of a document, and counts the steps of moving the fields after it.
    pub(crate) fn remove_field(&self, document: &mut Document, name: &str) -> Result<()> {
        match document.remove(name) {
            Some(_) => self.step(document.len() / MOVED_FIELDS_PER_STEP),
            None => Ok(()),
        }
    }

    /// The same for any number of fields.
    pub(crate) fn remove_fields(&self, document: &mut Document, names: &[impl AsRef<str>]) -> Result<()> {
        if names.len() <= SINGLE_REMOVALS_MAX {
            return names.iter().try_for_each(|name| self.remove_field(document, name.as_ref()));
        }
        self.step(document.len())?;
        let names: BTreeSet<&str> = names.iter().map(AsRef::as_ref).collect();
        *document =
            std::mem::take(document).into_iter().filter(|(name, _)| !names.contains(name.as_str())).collect();
        Ok(())
    }

    /// Counts the steps of reading a whole document.
    #[inline]
    pub fn read_document(&self, document: DocRef<'_>) -> Result<()> {
        self.step(steps_to_read_document(document))
    }
}

fn steps_to_read(value: &Value<'_>) -> usize {
    match value {
        Value::String(text) | Value::Symbol(text) | Value::JavaScript(text) => {
            1 + text.len() / BYTES_PER_STEP
        }
        Value::Binary { bytes, .. } => 1 + bytes.len() / BYTES_PER_STEP,
        Value::Document(document) => steps_to_read_document(*document),
        Value::Array(ArrayRef::Raw(array)) => 1 + array.bytes().len() / BYTES_PER_STEP,
        Value::Array(ArrayRef::Tree(elements)) => {
            1 + elements.iter().map(|element| steps_to_read(&Value::from(element))).sum::<usize>()
        }
        _ => 1,
    }
}

fn steps_to_read_document(document: DocRef<'_>) -> usize {
    match document {
        DocRef::Raw(document) => 1 + document.bytes().len() / BYTES_PER_STEP,
        DocRef::Tree(fields) => {
            1 + fields.values().map(|value| steps_to_read(&Value::from(value))).sum::<usize>()
        }
    }
}

/// Fails if the total exceeds [`limits::VALUE_MEMORY_BYTES_MAX`], or if the node's budget is exhausted.
#[inline]
fn hold(memory: &Reservation, bytes: usize) -> Result<()> {
    let total = memory.used().saturating_add(bytes);
    if total > limits::VALUE_MEMORY_BYTES_MAX {
        return Err(too_much_memory(total));
    }
    memory.grow(bytes)
}

#[cold]
fn too_much_memory(bytes: usize) -> Error {
    let limit = limits::VALUE_MEMORY_BYTES_MAX;
    let message = format!(
        "The values of this operation would use too much memory ({bytes} bytes). Memory limit: {limit} bytes"
    );
    Error::new(Code::EXCEEDED_MEMORY_LIMIT, message)
}

/// The `let` variables of a command, by name without `$$`.
///
/// Everything that parses a part of the command gets them. So they also have the command's collation, and count the
/// steps of parsing and the memory of what was parsed. A clone has the same values, and counts its own memory.
#[derive(Clone, Debug)]
pub struct Variables {
    /// `None` for a variable of each row, while the pipeline that uses it is only checked.
    values: BTreeMap<String, Option<Bson>>,
    /// The fields of the collection's text index, for `$text`.
    pub text_fields: Option<Arc<TextFields>>,
    /// How strings compare.
    pub collation: Collation,
    /// Whether the command may have JavaScript, and what runs it.
    pub scripts: Scripts,
    /// Counts the steps of parsing, and fails if the operation was cancelled.
    pub steps: StepCounter,
    /// Counts what was parsed with these variables. It is released with them.
    pub memory: Reservation,
    /// The evaluation of constant calls while expressions are parsed.
    pub(crate) folding: Folding,
    /// The number of stages around the pipeline that is parsed with these variables.
    depth: usize,
}

impl Default for Variables {
    fn default() -> Variables {
        let (steps, memory) = (StepCounter::default(), Reservation::default());
        let (values, collation) = (BTreeMap::new(), Collation::default());
        Variables {
            values,
            collation,
            text_fields: None,
            scripts: Scripts::Forbidden,
            steps,
            memory,
            folding: Folding::default(),

            depth: 0,
        }
    }
}

impl Variables {
    /// The variable's value. `None` if it is not defined, or if it was only declared.
    pub fn get(&self, name: &str) -> Option<&Bson> {
        self.values.get(name)?.as_ref()
    }

    /// Whether the variable is defined.
    pub fn contains(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// How deep the pipeline that is parsed with these variables is nested in stages of other pipelines.
    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    /// The same variables for a pipeline within a stage.
    pub(crate) fn deeper(&self) -> Result<Variables> {
        self.step(
            self.values.values().flatten().map(|value| steps_to_read(&Value::from(value)) as u64).sum(),
        )?;
        Ok(Variables { depth: self.depth + 1, ..self.clone() })
    }

    /// Defines or replaces a variable. An undefined value stands for a missing one.
    pub fn insert(&mut self, name: impl Into<String>, value: Bson) {
        self.values.insert(name.into(), Some(value));
    }

    /// Declares a variable whose value depends on the row, to check the pipeline that uses it.
    pub(crate) fn declare(&mut self, name: impl Into<String>) {
        self.values.insert(name.into(), None);
    }

    /// The same variables for a command with this collation.
    #[must_use]
    pub fn with_collation(mut self, collation: Collation) -> Variables {
        self.collation = collation;
        self
    }

    /// The same variables for a command that may have scripts, or may not.
    #[must_use]
    #[inline]
    pub fn with_scripts(mut self, scripts: Scripts) -> Variables {
        self.scripts = scripts;
        self
    }

    /// The same variables for parsing parts of a command whose operation has this interrupt, on a node with this budget.
    #[must_use]
    #[inline]
    pub fn for_operation(mut self, interrupt: Interrupt, budget: MemoryBudget) -> Variables {
        self.steps = StepCounter::new(interrupt);
        self.memory = budget.reservation();
        self
    }

    /// The names and values.
    pub fn into_values(self) -> BTreeMap<String, Bson> {
        self.values.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// The values as a document; `None` if there are none. Fails if they are too large for one.
    pub fn encode(self) -> Result<Option<DocBuf>> {
        let values: bson::Document = self.into_values().into_iter().collect();
        (!values.is_empty()).then(|| DocBuf::encode(&values)).transpose()
    }

    /// Counts the steps of parsing a part of the command, before it is parsed.
    #[inline]
    pub fn step(&self, steps: u64) -> Result<()> {
        self.steps.take(steps)
    }

    /// A copy of a value in the command, with its steps and its memory counted.
    pub fn copy(&self, value: &Value<'_>) -> Result<Bson> {
        self.step(steps_to_read(value) as u64)?;
        let copy = self.with_room(value, || value.to_bson())?;
        self.hold(memory_bytes(&copy))?;
        Ok(copy)
    }

    /// Decodes a value of the command, if the budget has room for it.
    #[inline]
    pub(crate) fn with_room<T>(&self, value: &Value<'_>, decode: impl FnOnce() -> T) -> Result<T> {
        with_room(&self.memory, value, decode)
    }

    /// Counts the memory of a parsed part of the command. Fails with `ExceededMemoryLimit` (146).
    #[inline]
    pub(crate) fn hold(&self, bytes: usize) -> Result<()> {
        hold(&self.memory, bytes)
    }
}

impl FromIterator<(String, Bson)> for Variables {
    fn from_iter<I: IntoIterator<Item = (String, Bson)>>(pairs: I) -> Variables {
        let values = pairs.into_iter().map(|(name, value)| (name, Some(value))).collect();
        Variables { values, ..Variables::default() }
    }
}
