//! JavaScript in queries: which operations may have it, and how evaluation reaches an engine.
//!
//! `$where`, `$function`, `$accumulator` and `mapReduce` are parsed to a *program*: a document with a role, the sources of functions,
//! and global variables. A *call* of a program takes an array and returns a value. This crate runs none of them. It passes batches
//! of calls to the node's [`ScriptHost`], which the crate `script` implements.
//!
//! Invariant: an evaluation with a step limit never waits for a script. It fails with `StepLimitExceeded`, so its caller moves it from
//! the owner loop or the serving thread to the query threads.

use std::fmt::Debug;

use base::{Code, Error, Interrupt, MemoryAccount, Result, StepCounter};
use bson::{Bson, Document, doc};

use crate::value::{DocBuf, DocWriter, Value};

/// The only field of the documents that carry the arguments of a call, or its result.
pub const VALUE_FIELD: &str = "v";
/// A batch gets no further call beyond this size.
const BATCH_BYTES: usize = 256 * 1024;

/// Runs the scripts of a node.
pub trait ScriptHost: Debug + Send + Sync {
    /// Blocks until the first calls have run, at least one, and returns their outcomes. Only the last outcome can be an error. Fails
    /// as a whole if the operation is cancelled, or if the engine is lost.
    fn run(
        &self,
        caller: Caller,
        interrupt: &Interrupt,
        program: &DocBuf,
        calls: &Calls,
    ) -> Result<Vec<Result<DocBuf>>>;
}

/// For whom a script runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The id of the user. Requests of other nodes have none, and use that of their session, which belongs to one user.
    pub principal: Option<[u8; 16]>,
    /// The low bits of the client's connection, which only decide its share of the workers.
    pub connection: u32,
    /// Identifies the operation. The default identifies none.
    pub operation: MemoryAccount,
}

/// Whether a part of a command may have scripts.
#[derive(Clone, Copy, Debug, Default)]
pub enum Scripts {
    /// No, on any node: for example a validator, the filter of an index, or the pipeline of a change stream.
    #[default]
    Forbidden,
    /// No, because the node was started without them.
    Disabled,
    /// Yes, but it is only analysed, for example to route it.
    Analysed,
    /// Yes, and this host runs them.
    Hosted(&'static dyn ScriptHost, Caller),
}

impl Scripts {
    /// Fails with `code` unless the operator or command with this name is allowed.
    pub fn check(&self, name: &str, code: Code) -> Result<()> {
        let reason = match self {
            Scripts::Analysed | Scripts::Hosted(..) => return Ok(()),
            Scripts::Forbidden => "which is not allowed in this context",
            Scripts::Disabled => {
                "which is turned off. Start every node with --javascript, or as mongod without --noscripting"
            }
        };
        Err(Error::new(code, format!("{name} runs JavaScript, {reason}")))
    }

    /// Runs calls in batches. `add` adds at most one call, and returns whether more may follow. `take` gets each outcome in order,
    /// until it returns false.
    pub(crate) fn run(
        &self,
        program: &Document,
        steps: &StepCounter,
        add: &mut dyn FnMut(&mut Calls) -> Result<bool>,
        take: &mut dyn FnMut(Result<Value<'_>>) -> Result<bool>,
    ) -> Result<()> {
        let interrupt = steps.for_blocking()?;
        let Scripts::Hosted(host, caller) = *self else {
            let refusing = if matches!(self, Scripts::Disabled) { *self } else { Scripts::Forbidden };
            return refusing.check("The operation", Code::COMMAND_NOT_SUPPORTED);
        };
        let (program, mut batch, mut has_more) = (DocBuf::encode(program)?, Calls::default(), true);
        loop {
            while has_more && batch.bytes.len() < BATCH_BYTES {
                has_more = add(&mut batch)?;
            }
            if batch.lengths.is_empty() {
                return Ok(());
            }
            let outcomes = host.run(caller, interrupt, &program, &batch)?;
            batch.remove_first(outcomes.len());
            for outcome in &outcomes {
                let value =
                    outcome.as_ref().map(|result| result.as_raw().get(VALUE_FIELD).unwrap_or(Value::Null));
                if !take(value.map_err(Error::clone))? {
                    return Ok(());
                }
            }
        }
    }
}

/// A program. The roles are those of `js/roles.js` in the crate `script`.
pub(crate) fn program(role: &str, sources: Vec<String>, scope: Option<Value<'_>>) -> Document {
    doc! { "role": role, "sources": sources, "scope": scope.map_or(Bson::Null, |scope| scope.to_bson()) }
}

/// A batch of calls. They share a buffer, because most are tiny.
#[derive(Debug, Default)]
pub struct Calls {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
}

impl Calls {
    /// The documents of all calls, one after the other.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The bytes of each call.
    pub fn lengths(&self) -> &[usize] {
        &self.lengths
    }

    /// Adds a call with these arguments. Adds nothing if it fails.
    pub(crate) fn push(&mut self, arguments: &[Value<'_>]) -> Result<()> {
        let start = self.bytes.len();
        let write = |call: &mut DocWriter| call.array(VALUE_FIELD.as_bytes(), arguments.iter().copied());
        if !DocWriter::append(&mut self.bytes, write) {
            let call = doc! { VALUE_FIELD: Vec::from_iter(arguments.iter().map(Value::to_bson)) };
            self.bytes.extend_from_slice(DocBuf::encode(&call)?.bytes());
        }
        self.lengths.push(self.bytes.len() - start);
        Ok(())
    }

    /// Also frees their memory.
    fn remove_first(&mut self, count: usize) {
        let bytes: usize = self.lengths.drain(..count).sum();
        self.bytes = self.bytes.split_off(bytes);
    }
}

/// The source of a function, if the value is a string or code.
pub fn source_of(value: &Value<'_>) -> Option<String> {
    match value {
        Value::String(source) | Value::JavaScript(source) => Some((*source).to_owned()),
        _ => None,
    }
}
