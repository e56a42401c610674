//! One client connection: reads requests, executes them, and writes the replies in order.
//!
//! The listener spawns one task for each connection. Memory grows with the bytes received, not with the length in a
//! header, and an idle connection keeps only a small buffer. A protocol error closes the connection and is logged.
//! Large messages are validated, compressed and decompressed on the query threads. `transfer` limits their memory and time.
//! The writes that a client has sent are executed even if it leaves (`departure`). A request with `moreToCome` never gets a reply.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use base::limits::MESSAGE_BYTES_MAX;
use base::{Error, Interrupt, InterruptReason, Reservation};
use bytes::{Bytes, BytesMut};
use protocol::compression::{self, Compressor};
use protocol::message::{
    self, HEADER_BYTES, Header, LegacyQuery, MessageError, OP_COMPRESSED, OP_MSG, OP_QUERY, Request,
};
use protocol::reply::Reply;
use tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::sync::{oneshot, watch};

use crate::command::{self, outlives_client};
use crate::dispatch::departure::Departure;
use crate::dispatch::dismissal::dismissal;
use crate::dispatch::{self, Outcome};
use crate::node::clients::Client;
use crate::node::state::{Phase, WireState, stop_requested};
use crate::request::transfer;

/// The buffer size of an idle connection.
const BUFFER_BYTES: usize = 8 * 1024;
/// A larger buffer is freed when it is empty.
const BUFFER_BYTES_KEPT: usize = 32 * 1024;
/// The buffer grows by less than twice this before a read, so that a length in a header alone allocates no memory.
const READ_STEP_BYTES: usize = 1024 * 1024;
/// Largest message that is validated, compressed or decompressed on the serving threads, which takes about a
/// millisecond.
const SERVED_BYTES_MAX: usize = 256 * 1024;
/// The most bytes that are read ahead while a command runs, if there is memory for them.
const READ_AHEAD_BYTES: usize = 1024 * 1024;
/// How often a connection with more bytes ahead is checked for being closed.
const CLOSED_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a client that is sent away may take to accept its last reply.
const HANG_UP_LIMIT: Duration = Duration::from_secs(2);

/// The answer to a browser. No message of the protocol starts like its request: it would be half a gigabyte long.
const HTTP_REPLY: &str = "HTTP/1.0 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n\r\n\
    This port speaks the MongoDB wire protocol. Connect with mongosh, a driver or 'psdb shell'. The console is on the \
    address that 'psdb start' prints.\n";

/// Why a connection ended.
#[derive(Debug)]
pub(crate) enum CloseReason {
    /// The client or a fail point closed it, or the node is shutting down.
    Orderly,
    /// The socket failed.
    Socket(io::Error),
    /// The client violated the protocol.
    Protocol(String),
}

/// A client connection with its read buffer.
pub(crate) struct Connection {
    state: Arc<WireState>,
    client: Arc<Client>,
    stream: Stream,
    buffer: BytesMut,
    stopping: watch::Receiver<Phase>,
    last_request_id: i32,
    /// The memory of the current message and its reply.
    memory: Reservation,
    /// Set when the client has left. Its further requests may still be in the buffers.
    departure: Option<Departure>,
}

/// The properties of a request message that the reply depends on.
#[derive(Clone, Copy)]
struct Envelope {
    request_id: i32,
    compressor: Option<Compressor>,
    /// `None` if the message is compressed, and its flags are out of reach.
    expects_reply: Option<bool>,
    is_op_query: bool,
}

impl Envelope {
    /// The envelope of a message that may be incomplete or compressed.
    fn of(header: Header, message: &[u8]) -> Envelope {
        let expects_reply = match header.opcode {
            OP_COMPRESSED => compression::expects_reply(message),
            _ => Some(message::expects_reply(message)),
        };
        Envelope {
            request_id: header.request_id,
            compressor: None,
            expects_reply,
            is_op_query: header.opcode == OP_QUERY,
        }
    }
}

impl Connection {
    /// A connection that has just been accepted.
    pub(crate) fn new(state: Arc<WireState>, client: Arc<Client>, stream: Stream) -> Connection {
        let (stopping, memory) = (state.stopping(), state.settings.memory.reservation());
        let buffer = BytesMut::new();
        Connection { state, client, stream, buffer, stopping, last_request_id: 0, memory, departure: None }
    }

    /// Serves the client until the connection ends.
    pub(crate) async fn serve(&mut self) -> CloseReason {
        // All messages share one wait, because its start and its end each take a lock.
        let mut stopping = self.stopping.clone();
        let mut stop = pin!(stop_requested(&mut stopping));
        loop {
            match self.read_message(stop.as_mut()).await {
                Ok(Some(_)) if self.departure.is_some_and(Departure::is_overdue) => {
                    return CloseReason::Protocol(
                        "the writes of a client that has left took too long".to_owned(),
                    );
                }
                Ok(Some(message)) => {
                    // Drivers give up a node that answers their monitors late.
                    if !is_small_hello(&message) {
                        self.state.turns.take().await;
                    }
                    match self.answer(message).await {
                        Ok(()) => {}
                        // Writes may have arrived behind this request.
                        Err(CloseReason::Socket(_)) => {
                            self.departure = self.departure.or(Some(Departure::now()))
                        }
                        Err(end) => return end,
                    }
                }
                Ok(None) => return CloseReason::Orderly,
                Err(end) => return end,
            }
        }
    }

    /// Refuses the first request of a client that this node cannot serve, so that it shows the reason.
    ///
    /// A driver that supports backpressure gets no reply. It takes a closed connection for overload, and retries later. After any error
    /// reply to its handshake, it would give up the node and all its open connections (`docs/decisions/088-refusing-connections.md`).
    pub(crate) async fn turn_away(&mut self, error: &Error) -> Result<(), CloseReason> {
        let mut stopping = self.stopping.clone();
        let stop = pin!(stop_requested(&mut stopping));
        let Some(message) = self.read_message(stop).await? else { return Ok(()) };
        let header = Header::parse(&message).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        if supports_backpressure(header, &message) {
            return Ok(());
        }
        self.refuse(error, Envelope::of(header, &message)).await
    }

    /// Reads the next message. Returns `None` if the client has disconnected or the node is shutting down, which ends `stop`.
    async fn read_message(
        &mut self,
        mut stop: Pin<&mut (dyn Future<Output = ()> + Send + '_)>,
    ) -> Result<Option<Bytes>, CloseReason> {
        let budget = self.state.settings.memory;
        self.memory = budget.charging(budget.open_account()).reservation();
        let mut overdue = pin!(transfer::overdue(budget));
        loop {
            let missing = match self.missing_bytes() {
                Ok(0) => return Ok(Some(self.take_message()?)),
                Ok(missing) => missing,
                Err(_) if self.buffer.starts_with(b"GET ") => {
                    self.write(Vec::from(HTTP_REPLY)).await?;
                    return Ok(None);
                }
                Err(reason) => return Err(reason),
            };
            if self.buffer.is_empty() && *self.stopping.borrow() == Phase::Closing {
                return Ok(None);
            }
            if self.buffer.is_empty() && self.buffer.capacity() > BUFFER_BYTES_KEPT {
                self.buffer = BytesMut::new();
            }
            let step = missing.clamp(BUFFER_BYTES, READ_STEP_BYTES);
            if let Err(error) = transfer::reserve(&self.memory, self.buffer.len() + step).await {
                self.refuse_unread(missing, &error).await?;
                overdue.set(transfer::overdue(self.state.settings.memory));
                continue;
            }
            // Growing copies what has arrived, so it waits until the buffer is full, and covers the rest of the message if that is near.
            if self.buffer.capacity() - self.buffer.len() < BUFFER_BYTES {
                self.buffer.reserve(if missing < 2 * step { missing.max(step) } else { step });
            }
            let is_partial = !self.buffer.is_empty();
            tokio::select! {
                biased;
                read = self.stream.read_buf(&mut self.buffer) => {
                    let count = read.map_err(CloseReason::Socket)?;
                    if count == 0 {
                        return if self.buffer.is_empty() { Ok(None) } else { Err(truncated()) };
                    }
                    self.state.metrics.bytes_in.add(count as u64);
                }
                () = &mut stop => return Ok(None),
                () = &mut overdue, if is_partial => return Err(too_slow()),
            }
        }
    }

    /// Drops a message for which there is no memory, and replies with the error. `missing` bytes of it are not read yet.
    async fn refuse_unread(&mut self, missing: usize, error: &Error) -> Result<(), CloseReason> {
        let header = Header::parse(&self.buffer).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        // The flags are in the first bytes, which may not have arrived yet.
        let mut head = Vec::from(self.buffer.get(..BUFFER_BYTES).unwrap_or(&self.buffer));
        let more = missing.min(BUFFER_BYTES - head.len());
        let missing = missing - more;
        let known = (head.len() == BUFFER_BYTES).then(|| Envelope::of(header, &self.buffer));
        self.buffer = BytesMut::new();
        self.memory.set_allocated(0);
        let skip = async {
            (&mut self.stream).take(more as u64).read_to_end(&mut head).await?;
            tokio::io::copy(&mut (&mut self.stream).take(missing as u64), &mut tokio::io::sink()).await
        };
        let skipped = tokio::select! {
            biased;
            skipped = skip => skipped.map_err(CloseReason::Socket)?,
            () = transfer::overdue(self.state.settings.memory) => return Err(too_slow()),
        };
        if skipped < missing as u64 {
            return Err(truncated());
        }
        self.refuse(error, known.unwrap_or_else(|| Envelope::of(header, &head))).await
    }

    /// The number of bytes that are missing from the next message, or from its header.
    fn missing_bytes(&self) -> Result<usize, CloseReason> {
        if self.buffer.len() < HEADER_BYTES {
            return Ok(HEADER_BYTES - self.buffer.len());
        }
        let header = Header::parse(&self.buffer).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        Ok(header.length.saturating_sub(self.buffer.len()))
    }

    fn take_message(&mut self) -> Result<Bytes, CloseReason> {
        let header = Header::parse(&self.buffer).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        self.state.metrics.requests.add(1);
        Ok(self.buffer.split_to(header.length).freeze())
    }

    async fn answer(&mut self, message: Bytes) -> Result<(), CloseReason> {
        let header = Header::parse(&message).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        match header.opcode {
            OP_COMPRESSED => {
                let bytes = compression::declared_bytes(&message).min(MESSAGE_BYTES_MAX);
                if let Err(error) = transfer::reserve(&self.memory, message.len() + bytes).await {
                    return self.refuse(&error, Envelope::of(header, &message)).await;
                }
                let decompressed =
                    self.offload_if_large(bytes, move || compression::decompress_message(&message)).await?;
                let decompressed = decompressed.map_err(|error| CloseReason::Protocol(error.to_string()))?;
                let inner = Bytes::from(decompressed.message);
                let header =
                    Header::parse(&inner).map_err(|error| CloseReason::Protocol(error.to_string()))?;
                let envelope =
                    Envelope { compressor: Some(decompressed.compressor), ..Envelope::of(header, &inner) };
                self.answer_uncompressed(header, inner, envelope).await
            }
            _ => {
                let envelope = Envelope::of(header, &message);
                self.answer_uncompressed(header, message, envelope).await
            }
        }
    }

    async fn answer_uncompressed(
        &mut self,
        header: Header,
        message: Bytes,
        envelope: Envelope,
    ) -> Result<(), CloseReason> {
        match header.opcode {
            OP_MSG => {
                let parse = move || message::parse_op_msg(&message);
                match self.offload_if_large(header.length, parse).await? {
                    Ok(request) => self.answer_op_msg(Arc::new(request), envelope).await,
                    Err(MessageError::Refused(error)) => self.refuse(&error, envelope).await,
                    Err(MessageError::Fatal(reason)) => Err(CloseReason::Protocol(reason)),
                }
            }
            OP_QUERY => {
                let parse = move || message::parse_op_query(&message);
                match self.offload_if_large(header.length, parse).await? {
                    Ok(query) => self.answer_op_query(&query, envelope).await,
                    Err(MessageError::Refused(error)) => self.refuse(&error, envelope).await,
                    Err(MessageError::Fatal(reason)) => Err(CloseReason::Protocol(reason)),
                }
            }
            other => Err(CloseReason::Protocol(format!("opcode {other} is not a request"))),
        }
    }

    async fn answer_op_msg(&mut self, request: Arc<Request>, envelope: Envelope) -> Result<(), CloseReason> {
        let mut response_to = envelope.request_id;
        loop {
            let mut reply = match self.execute(&request, String::new(), Some(response_to)).await? {
                None => return Ok(()),
                Some(Outcome::Reply(reply)) => reply,
                Some(Outcome::Close) => return Err(CloseReason::Orderly),
            };
            if request.more_to_come {
                return Ok(());
            }
            let streams = request.exhaust_allowed && reply.streams;
            let batch_memory = std::mem::take(&mut reply.memory);
            let request_id = self.next_request_id();
            let mut bytes = message::finish_op_msg(reply.into_message(), request_id, response_to, streams);
            let bytes_to_pack = bytes.len();
            if let Some(compressor) = envelope.compressor.filter(|_| !is_handshake(&request)) {
                let compress_message = move || compression::compress_message(compressor, &bytes);
                bytes = self.offload_if_large(bytes_to_pack, compress_message).await?;
            }
            // `write` counts the reply from now on.
            drop(batch_memory);
            self.write(bytes).await?;
            if !streams {
                return Ok(());
            }
            // Each reply of a stream responds to the previous reply.
            response_to = request_id;
        }
    }

    /// Replies with an error to a message with intact framing but invalid contents, if it expects a reply.
    async fn refuse(&mut self, error: &Error, envelope: Envelope) -> Result<(), CloseReason> {
        // Either guess would leave the client waiting, or give it the reply to another request.
        let expects_reply = envelope.expects_reply.ok_or_else(|| CloseReason::Protocol(error.to_string()))?;
        if !expects_reply {
            tracing::debug!(connection = self.client.id, code = %error.code, "refused a request that expects no reply");
            return Ok(());
        }
        let (reply, request_id) = (Reply::from_error(error, &[]), self.next_request_id());
        let bytes = match envelope.is_op_query {
            true => message::encode_op_reply(&reply.into_body(), request_id, envelope.request_id, false),
            false => message::finish_op_msg(reply.into_message(), request_id, envelope.request_id, false),
        };
        self.write(bytes).await
    }

    async fn answer_op_query(&mut self, query: &LegacyQuery, envelope: Envelope) -> Result<(), CloseReason> {
        let mut reply = match command::request_of_query(query) {
            Ok((database, request)) => match self.execute(&Arc::new(request), database, None).await? {
                None => return Ok(()),
                Some(Outcome::Reply(reply)) => reply,
                Some(Outcome::Close) => return Err(CloseReason::Orderly),
            },
            Err(error) => Box::new(Reply::from_error(&error, &[])),
        };
        // Only a query of a collection gets the flag `QueryFailure`, and then drivers read `$err`.
        let failed = query.command_database().is_none();
        if failed {
            reply.str("$err", "OP_QUERY is no longer supported. The client driver may require an upgrade.");
        }
        let request_id = self.next_request_id();
        let body = reply.into_body();
        self.write(message::encode_op_reply(&body, request_id, envelope.request_id, failed)).await
    }

    /// Runs a command in this task or on the query threads. Returns `None` if it ends with its client, which has left.
    /// `response_to` is the id that the reply to an OP_MSG names.
    async fn execute(
        &mut self,
        request: &Arc<Request>,
        default_database: String,
        response_to: Option<i32>,
    ) -> Result<Option<Outcome>, CloseReason> {
        let Connection { state, client, stream, buffer, departure, memory, last_request_id, .. } = self;
        let body = request.body.as_raw();
        if departure.is_some() && !request.more_to_come && !outlives_client(body) {
            return Ok(None);
        }
        let interrupt = Interrupt::new();
        let mut running = pin!(dispatch::start(
            state,
            client,
            Arc::clone(request),
            default_database,
            &interrupt,
            memory.account()
        ));
        let ahead = state.settings.memory.reservation();
        if departure.is_none() {
            let dismissed = tokio::select! {
                biased;
                outcome = &mut running => return outcome.map(Some).ok_or_else(panicked),
                () = wait_for_disconnect(stream, buffer, &ahead) => None,
                reply = dismissal(state, client, request) => Some(reply),
            };
            if let Some(reply) = dismissed {
                let request_id = last_request_id.wrapping_add(1);
                let last = reply
                    .zip(response_to)
                    .map(|(reply, to)| message::finish_op_msg(reply.into_message(), request_id, to, false));
                Box::pin(hang_up(stream, last.unwrap_or_default())).await;
            }
        }
        let departure = *departure.get_or_insert_with(Departure::now);
        // An operator who interrupts an undo wants it to stop, and can resume it.
        let is_undo = body.iter().next().is_some_and(|(name, _)| name == "psdbUndo");
        if outlives_client(body) && !is_undo {
            // A client that has closed only its half of the connection still reads the reply.
            return departure.finish(body, &interrupt, running).await.map(Some).ok_or_else(panicked);
        }
        interrupt.raise(InterruptReason::ClientLeft);
        running.await.map(|_| None).ok_or_else(panicked)
    }

    /// Runs work whose duration is proportional to `bytes`: in this task if there are few, otherwise on the query
    /// threads.
    async fn offload_if_large<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CloseReason> {
        if bytes <= SERVED_BYTES_MAX {
            return Ok(work());
        }
        let (sender, receiver) = oneshot::channel();
        self.state.backend.spawn_query(Box::pin(async move {
            // Fails if the connection was closed.
            let _ = sender.send(work());
        }));
        receiver.await.map_err(|_| panicked())
    }

    async fn write(&mut self, bytes: Vec<u8>) -> Result<(), CloseReason> {
        self.state.metrics.bytes_out.add(bytes.len() as u64);
        let request_bytes = self.memory.used();
        self.memory.set_allocated(request_bytes + bytes.len());
        let write = async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        tokio::select! {
            biased;
            written = write => written.map_err(CloseReason::Socket)?,
            () = transfer::overdue(self.state.settings.memory) => return Err(too_slow()),
        }
        self.memory.set_allocated(request_bytes);
        Ok(())
    }

    fn next_request_id(&mut self) -> i32 {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        self.last_request_id
    }
}

/// Waits until the client disconnects. Reading detects it, but at most [`READ_AHEAD_BYTES`] are read ahead, and only while
/// `ahead` has memory for them. After that, the state of the socket is checked from time to time. It shows the end of the
/// connection only if the system could buffer everything that the client has sent before.
async fn wait_for_disconnect(stream: &mut Stream, buffer: &mut BytesMut, ahead: &Reservation) {
    loop {
        let is_full = buffer.len() >= READ_AHEAD_BYTES || ahead.set(buffer.len() + BUFFER_BYTES).is_err();
        if is_full {
            match stream.tcp().ready(Interest::READABLE).await {
                Ok(ready) if !ready.is_read_closed() => tokio::time::sleep(CLOSED_CHECK_INTERVAL).await,
                _ => return,
            }
            continue;
        }
        buffer.reserve(BUFFER_BYTES);
        if matches!(stream.read_buf(buffer).await, Ok(0) | Err(_)) {
            return;
        }
    }
}

/// Sends a last message, and closes this half of the connection.
async fn hang_up(stream: &mut Stream, last: Vec<u8>) {
    let closing = async {
        stream.write_all(&last).await?;
        stream.shutdown().await
    };
    // The client may have left, or may not read.
    let _ = tokio::time::timeout(HANG_UP_LIMIT, closing).await;
}

/// Whether a message that is not yet validated looks like a handshake, or like the `hello` of a monitor.
fn is_small_hello(message: &[u8]) -> bool {
    const ADMIN_COMMANDS: &[u8] = b"admin.$cmd\0";
    // After the flags, an OP_MSG has the kind of its section, and an OP_QUERY a collection and two numbers.
    let body = match message.get(HEADER_BYTES + 4..).filter(|_| message.len() <= BUFFER_BYTES) {
        Some([0, body @ ..]) => Some(body),
        rest => rest.and_then(|rest| rest.strip_prefix(ADMIN_COMMANDS)?.get(8..)),
    };
    // The name follows the length of the document and the type of its first field.
    let name = body.and_then(|body| body.get(5..)).unwrap_or_default();
    name.starts_with(b"hello\0") || name.starts_with(b"isMaster\0") || name.starts_with(b"ismaster\0")
}

/// Whether a message is the handshake of a driver that supports backpressure. A handshake is small, and never compressed.
fn supports_backpressure(header: Header, message: &Bytes) -> bool {
    let request = match header.opcode {
        _ if header.length > SERVED_BYTES_MAX => None,
        OP_MSG => message::parse_op_msg(message).ok(),
        OP_QUERY => {
            let query = message::parse_op_query(message).ok();
            query.and_then(|query| command::request_of_query(&query).ok()).map(|(_, request)| request)
        }
        _ => None,
    };
    request.is_some_and(|request| request.body.as_raw().get("backpressure").is_some())
}

/// Replies to the handshake are never compressed.
fn is_handshake(request: &Request) -> bool {
    let first = request.body.as_raw().iter().next_element();
    let name = first.map_or(&b""[..], |element| element.name);
    command::find(std::str::from_utf8(name).unwrap_or_default()).is_some_and(|spec| spec.name == "hello")
}

fn panicked() -> CloseReason {
    CloseReason::Protocol("a command on this connection panicked".to_owned())
}

fn too_slow() -> CloseReason {
    CloseReason::Protocol("the client took too long to send a message or to read a reply".to_owned())
}

fn truncated() -> CloseReason {
    CloseReason::Protocol("the client disconnected in the middle of a message".to_owned())
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn only_a_small_hello_passes_the_commands_that_wait_for_their_turn() {
        for (command, passes) in [
            (doc! { "hello": 1 }, true),
            (doc! { "isMaster": true }, true),
            (doc! { "hello": 1, "comment": "x".repeat(BUFFER_BYTES) }, false),
            (doc! { "find": "hello" }, false),
            (doc! {}, false),
        ] {
            let message = message::finish_op_msg(Reply::from_document(&command).into_message(), 1, 0, false);
            let (head, section) = message.split_at(HEADER_BYTES + 4);
            let query = [head, b"admin.$cmd\0", &[0; 8], &section[1..]].concat();
            assert_eq!([is_small_hello(&message), is_small_hello(&query)], [passes; 2], "{command}");
        }
    }
}
