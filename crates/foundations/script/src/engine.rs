//! The QuickJS runtime of one operation, in a worker. It has MongoDB's global functions, and nothing that reaches outside.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::{Code, Error};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use document::script::VALUE_FIELD;
use document::{DocRef, RawDoc, Value as Stored, order};
use md5::{Digest, Md5};
use rquickjs::{Array, Context, Ctx, Function, Module, Object, Persistent, Result, Runtime, Value};

use crate::decode::{call, field, proxy, spread};
use crate::encode::encode;
use crate::messages::{Message, REPLY_BYTES};
use crate::sort;

/// The stack that scripts may use.
pub(crate) const STACK_BYTES: usize = 2 * 1024 * 1024;
/// A batch begins no further call after this time, so that other operations get the worker.
pub(crate) const TURN: Duration = Duration::from_millis(100);

/// Each module imports only those before it. `js/bridge.js` follows.
const MODULES: [(&str, &str); 7] = [
    ("host", include_str!("js/host.js")),
    ("types", include_str!("js/types.js")),
    ("documents", include_str!("js/documents.js")),
    ("helpers", include_str!("js/helpers.js")),
    ("state", include_str!("js/state.js")),
    ("legacy", include_str!("js/legacy.js")),
    ("roles", include_str!("js/roles.js")),
];

/// The values are dropped before their context.
pub(crate) struct Engine {
    bridge: Persistent<Object<'static>>,
    /// The compiled programs, by their bytes.
    programs: BTreeMap<Vec<u8>, Persistent<Function<'static>>>,
    context: Context,
    heap_bytes: usize,
    state: StateCheck,
}

/// Decides when `js/state.js` looks for state: at the end of each batch, and after the first calls, because a
/// batch may change a value and change it back.
#[derive(Default)]
struct StateCheck {
    calls: u64,
    /// Whether scripts have made global variables of their own.
    is_watching: bool,
}

impl StateCheck {
    fn begin_call(&mut self, bridge: &Object<'_>) -> Result<()> {
        self.calls += 1;
        if self.is_watching { call(bridge, "beginCall", ()) } else { Ok(()) }
    }

    /// Returns whether the batch must begin again, because its calls may have read variables that were not watched yet.
    fn end_call(&mut self, bridge: &Object<'_>, ends_batch: bool) -> Result<bool> {
        let has_new = (ends_batch || self.calls.is_power_of_two()) && call(bridge, "checkState", ())?;
        self.is_watching |= has_new;
        Ok(has_new)
    }
}

impl Engine {
    pub(crate) fn new(heap_bytes: usize) -> base::Result<Engine> {
        let failure = |reason: String| {
            Error::new(Code::JS_INTERPRETER_FAILURE, format!("The JavaScript engine cannot start: {reason}"))
        };
        let context = Runtime::new().and_then(|runtime| Context::full(&runtime));
        let context = context.map_err(|error| failure(error.to_string()))?;
        context.runtime().set_max_stack_size(STACK_BYTES);
        context.runtime().set_memory_limit(heap_bytes);
        let bridge = context.with(|ctx| match install(&ctx) {
            Ok(bridge) => Ok(Persistent::save(&ctx, bridge)),
            Err(error) => Err(failure(rquickjs::CaughtError::from_error(&ctx, error).to_string())),
        })?;
        Ok(Engine { bridge, programs: BTreeMap::new(), context, heap_bytes, state: StateCheck::default() })
    }

    /// Adds the results of the first calls to the reply, up to one that fails.
    pub(crate) fn run(&mut self, program: &Bytes, calls: &[Bytes], reply: &mut Message) -> base::Result<()> {
        self.context.clone().with(|ctx| {
            let bridge = self.bridge.clone().restore(&ctx).expect("it belongs to this runtime");
            let function = self.compiled(&bridge, program);
            let spreads = matches!(RawDoc::new(program).get("role"), Some(Stored::String("function")));
            function
                .and_then(|function| run_calls(&bridge, &function, spreads, calls, &mut self.state, reply))
                .map_err(|error| {
                    describe(&bridge, &error).unwrap_or_else(|| {
                        let message = format!(
                            "The script ran out of memory. Its limit is {} MiB",
                            (self.heap_bytes + (1 << 19)) >> 20
                        );
                        Error::new(Code::JS_INTERPRETER_FAILURE, message)
                    })
                })
        })
    }

    fn compiled<'js>(&mut self, bridge: &Object<'js>, program: &Bytes) -> Result<Function<'js>> {
        if let Some(known) = self.programs.get(&program[..]) {
            return known.clone().restore(bridge.ctx());
        }
        let function: Function<'js> = call(bridge, "prepare", (proxy(bridge, program.clone())?,))?;
        self.programs.insert(program.to_vec(), Persistent::save(bridge.ctx(), function.clone()));
        Ok(function)
    }
}

fn run_calls<'js>(
    bridge: &Object<'js>,
    function: &Function<'js>,
    spreads: bool,
    calls: &[Bytes],
    state: &mut StateCheck,
    reply: &mut Message,
) -> Result<()> {
    let (began, mut bytes) = (Instant::now(), 0);
    while let Some(arguments) = calls.get(reply.documents.len()) {
        state.begin_call(bridge)?;
        let value: Value<'js> = match spreads {
            true => function.call_arg(spread(bridge, arguments)?)?,
            false => function.call((field(bridge, arguments, VALUE_FIELD)?,))?,
        };
        let result = encode(bridge, &value)?;
        bytes += result.len();
        let ends_batch =
            reply.documents.len() + 1 == calls.len() || bytes >= REPLY_BYTES || began.elapsed() >= TURN;
        // The earlier results of the batch may depend on the change.
        if state.end_call(bridge, ends_batch).inspect_err(|_| reply.documents.clear())? {
            reply.documents.clear();
            bytes = 0;
            continue;
        }
        reply.documents.push(result);
        if ends_batch {
            break;
        }
    }
    Ok(())
}

/// The error for the client. `None` if memory is exhausted, which may also keep the engine from describing that.
fn describe<'js>(bridge: &Object<'js>, error: &rquickjs::Error) -> Option<Error> {
    match error {
        rquickjs::Error::Allocation => None,
        rquickjs::Error::Exception => {
            let parts: Array<'js> = call(bridge, "describe", (bridge.ctx().catch(),)).ok()?;
            let message = parts.get::<rquickjs::String<'js>>(1).ok()?.to_string_lossy().ok()?;
            Some(Error::new(Code(parts.get(0).ok()?), message))
        }
        other => Some(Error::new(Code::JS_INTERPRETER_FAILURE, other.to_string())),
    }
}

/// Evaluates the modules, and returns the bridge with the native functions.
fn install<'js>(ctx: &Ctx<'js>) -> Result<Object<'js>> {
    for (name, source) in MODULES {
        Module::evaluate(ctx.clone(), format!("{name}.js"), source)?.finish::<()>()?;
    }
    let (module, evaluated) =
        Module::declare(ctx.clone(), "bridge.js", include_str!("js/bridge.js"))?.eval()?;
    evaluated.finish::<()>()?;
    let bridge: Object<'js> = module.get("bridge")?;
    let copy =
        |bridge: Object<'js>, value: Value<'js>| field(&bridge, &encode(&bridge, &value)?, VALUE_FIELD);
    let size = |bridge: Object<'js>, value: Value<'js>| {
        encode(&bridge, &value)
            .map(|bytes| RawDoc::new(&bytes).iter().next_element().map(|only| only.value.len() as f64))
    };
    let compare = |bridge: Object<'js>, left: Value<'js>, right: Value<'js>| -> Result<i32> {
        let encoded = [encode(&bridge, &left)?, encode(&bridge, &right)?];
        let [left, right] = encoded.each_ref().map(|bytes| Stored::Document(DocRef::Raw(RawDoc::new(bytes))));
        Ok(order::compare(&left, &right) as i32)
    };
    let sleep = |ms: f64| std::thread::sleep(Duration::from_millis(ms as u64));
    let decimal = |text: String| text.parse::<bson::Decimal128>().ok().map(|number| number.to_string());
    bridge.set("copy", Function::new(ctx.clone(), copy)?)?;
    bridge.set("size", Function::new(ctx.clone(), size)?)?;
    bridge.set("compare", Function::new(ctx.clone(), compare)?)?;
    bridge.set("sortNumbers", Function::new(ctx.clone(), sort::numbers)?)?;
    bridge.set("sortRange", Function::new(ctx.clone(), sort::range)?)?;
    bridge.set("sleep", Function::new(ctx.clone(), sleep)?)?;
    bridge.set("decimal", Function::new(ctx.clone(), decimal)?)?;
    bridge.set("md5", Function::new(ctx.clone(), |text: String| format!("{:x}", Md5::digest(text)))?)?;
    bridge.set("newId", Function::new(ctx.clone(), || bson::oid::ObjectId::new().to_hex())?)?;
    bridge.set("newUuid", Function::new(ctx.clone(), || bson::Uuid::new().to_string())?)?;
    bridge.set("toBase64", Function::new(ctx.clone(), |bytes: Vec<u8>| BASE64_STANDARD.encode(bytes))?)?;
    bridge
        .set("fromBase64", Function::new(ctx.clone(), |text: String| BASE64_STANDARD.decode(text).ok())?)?;
    Ok(bridge)
}
