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
    /// Whether all nodes of the cluster know scripts.
    fn is_ready(&self) -> bool;

    /// Blocks until the first calls have run, at least one, and returns their outcomes. Only the last outcome can be an error. Fails
    /// as a whole if the operation is cancelled, or if the engine is lost.
    fn run(
        &self,
        caller: Caller,
        interrupt: &Interrupt,
        program: &DocBuf,
        calls: &[DocBuf],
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
            Scripts::Analysed => return Ok(()),
            Scripts::Hosted(host, _) if host.is_ready() => return Ok(()),
            Scripts::Hosted(..) => "which needs cluster version 24. Upgrade all nodes first",
            Scripts::Forbidden => "which is not allowed in this context",
            Scripts::Disabled => {
                "which is turned off. Start every node with --javascript, or as mongod without --noscripting"
            }
        };
        Err(Error::new(code, format!("{name} runs JavaScript, {reason}")))
    }

    /// Runs calls in batches. `take` gets each outcome in order, until it returns false.
    pub(crate) fn run(
        &self,
        program: &Document,
        steps: &StepCounter,
        calls: &mut dyn Iterator<Item = Result<DocBuf>>,
        take: &mut dyn FnMut(Result<Value<'_>>) -> Result<bool>,
    ) -> Result<()> {
        let interrupt = steps.for_blocking()?;
        let Scripts::Hosted(host, caller) = *self else {
            let refusing = if matches!(self, Scripts::Disabled) { *self } else { Scripts::Forbidden };
            return refusing.check("The operation", Code::COMMAND_NOT_SUPPORTED);
        };
        let (program, mut calls) = (DocBuf::encode(program)?, calls.fuse());
        let mut batch: Vec<DocBuf> = Vec::new();
        loop {
            let mut bytes: usize = batch.iter().map(|call| call.bytes().len()).sum();
            while bytes < BATCH_BYTES
                && let Some(call) = calls.next().transpose()?
            {
                bytes += call.bytes().len();
                batch.push(call);
            }
            if batch.is_empty() {
                return Ok(());
            }
            let outcomes = host.run(caller, interrupt, &program, &batch)?;
            batch.drain(..outcomes.len());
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

/// A call with these arguments.
pub(crate) fn encode_call(arguments: &[Value<'_>]) -> Result<DocBuf> {
    let mut writer = DocWriter::with_capacity(256);
    writer.array(VALUE_FIELD.as_bytes(), arguments.iter().copied());
    match writer.finish() {
        Some(call) => Ok(call),
        None => DocBuf::encode(&doc! { VALUE_FIELD: Vec::from_iter(arguments.iter().map(Value::to_bson)) }),
    }
}

/// The source of a function, if the value is a string or code.
pub fn source_of(value: &Value<'_>) -> Option<String> {
    match value {
        Value::String(source) | Value::JavaScript(source) => Some((*source).to_owned()),
        _ => None,
    }
}
