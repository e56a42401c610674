//! The life of a worker: it confines itself, and answers requests on its standard input until the node kills it.
//!
//! Invariant: a worker ends soon after its node, even if a script never returns.

use std::io;
use std::os::unix::process::parent_id;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use base::{Code, Error, Result};

use crate::confine::confine;
use crate::engine::{Engine, STACK_BYTES};
use crate::messages::Message;

/// The first argument of the program that makes it a worker. The second one is its memory, in bytes.
pub const WORKER_ARGUMENT: &str = "--script-worker";
/// How often a worker checks that its node lives.
const PARENT_CHECK: Duration = Duration::from_millis(500);

/// Makes this process a worker that may allocate so much memory.
pub fn serve(memory_bytes: usize) -> ExitCode {
    let (node, (tell, told)) = (parent_id(), mpsc::channel());
    let thread = std::thread::Builder::new().stack_size(2 * STACK_BYTES);
    if thread.spawn(move || drop(tell.send(answer_requests(memory_bytes)))).is_ok() {
        while matches!(told.recv_timeout(PARENT_CHECK), Err(RecvTimeoutError::Timeout)) && parent_id() == node
        {
        }
    }
    ExitCode::FAILURE
}

fn answer_requests(memory_bytes: usize) -> io::Result<()> {
    let (mut input, mut output, mut engine) = (io::stdin().lock(), io::stdout().lock(), None);
    let confined = confine(memory_bytes).map_err(|error| {
        let message = format!("Scripts cannot run, because their process cannot be confined: {error}");
        Error::new(Code::JS_INTERPRETER_FAILURE, message)
    });
    // Messages need the remaining memory.
    let heap_bytes = memory_bytes / 8 * 5;
    loop {
        let (request, mut reply) = (Message::read(&mut input, usize::MAX, usize::MAX)?, Message::default());
        let kept = engine.take().filter(|_| !request.flag);
        match confined.clone().and_then(|()| answer(kept, heap_bytes, &request, &mut reply)) {
            Ok(used) => engine = Some(used),
            Err(error) => reply.fail(&error),
        }
        drop(request);
        reply.write(&mut output)?;
    }
}

/// Returns the engine for the operation's next request. An engine that has failed may be full, and is dropped.
fn answer(kept: Option<Engine>, heap_bytes: usize, request: &Message, reply: &mut Message) -> Result<Engine> {
    let mut engine = kept.map_or_else(|| Engine::new(heap_bytes), Ok)?;
    let (program, calls) = request.documents.split_first().expect("a message has a document");
    engine.run(program, calls, reply)?;
    Ok(engine)
}
