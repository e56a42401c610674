//! One client connection: reads requests, executes them, and writes the replies in order.
//!
//! The listener spawns one task for each connection. Memory grows with the bytes received, not with the length in a
//! header, and an idle connection keeps only a small buffer. A protocol error closes the connection and is logged.
//! Large messages are validated, compressed and decompressed on the query threads. `transfer` limits their memory and time.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::limits::MESSAGE_BYTES_MAX;
use base::{Error, Interrupt, InterruptReason, Reservation};
use bytes::{Bytes, BytesMut};
use tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::sync::{oneshot, watch};

use crate::command;
use crate::compression::{self, Compressor};
use crate::dispatch::{self, Outcome};
use crate::message::{self, HEADER_BYTES, Header, MessageError, OP_COMPRESSED, OP_MSG, OP_QUERY, Request};
use crate::reply::Reply;
use crate::state::{Client, WireState, stop_requested};
use crate::transfer;

/// The buffer size of an idle connection.
const BUFFER_BYTES: usize = 8 * 1024;
/// A larger buffer is freed when it is empty.
const BUFFER_BYTES_KEPT: usize = 32 * 1024;
/// The most that the buffer grows before a read, so that a length in a header alone allocates no memory.
const READ_STEP_BYTES: usize = 1024 * 1024;
/// Largest message that is validated, compressed or decompressed on the serving threads, which takes about a
/// millisecond.
const SERVED_BYTES_MAX: usize = 256 * 1024;
/// The most bytes that are read ahead while a command runs, if there is memory for them.
const READ_AHEAD_BYTES: usize = 1024 * 1024;
/// How often a connection with more bytes ahead is checked for being closed.
const CLOSED_CHECK_INTERVAL: Duration = Duration::from_millis(100);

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
    stopping: watch::Receiver<bool>,
    last_request_id: i32,
    /// The memory of the current message and its reply.
    memory: Reservation,
}

/// The properties of a request message that the reply depends on.
#[derive(Clone, Copy)]
struct Envelope {
    request_id: i32,
    compressor: Option<Compressor>,
}

impl Connection {
    /// A connection that has just been accepted.
    pub(crate) fn new(state: Arc<WireState>, client: Arc<Client>, stream: Stream) -> Connection {
        let (stopping, memory) = (state.stopping(), state.settings.memory.reservation());
        Connection { state, client, stream, buffer: BytesMut::new(), stopping, last_request_id: 0, memory }
    }

    /// Serves the client until the connection ends.
    pub(crate) async fn serve(&mut self) -> CloseReason {
        loop {
            match self.read_message().await {
                Ok(Some(message)) => {
                    if let Err(end) = self.answer(message).await {
                        return end;
                    }
                }
                Ok(None) => return CloseReason::Orderly,
                Err(end) => return end,
            }
        }
    }

    /// Refuses the first request of a client that this node cannot serve, so that its driver shows the reason.
    pub(crate) async fn turn_away(&mut self, error: &Error) -> Result<(), CloseReason> {
        let Some(message) = self.read_message().await? else { return Ok(()) };
        let header = Header::parse(&message).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        if header.opcode == OP_QUERY {
            let body = Reply::from_error(error, &[]).into_body();
            return self.write(message::encode_op_reply(&body, 1, header.request_id, false)).await;
        }
        self.refuse(error, Envelope { request_id: header.request_id, compressor: None }).await
    }

    /// Reads the next message. Returns `None` if the client has disconnected or the node is shutting down.
    async fn read_message(&mut self) -> Result<Option<Bytes>, CloseReason> {
        let mut overdue = pin!(transfer::overdue(self.state.settings.memory));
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
            if self.buffer.is_empty() && *self.stopping.borrow() {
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
            self.buffer.reserve(step);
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
                () = stop_requested(&mut self.stopping) => return Ok(None),
                () = &mut overdue, if is_partial => return Err(too_slow()),
            }
        }
    }

    /// Drops a message for which there is no memory, and replies with the error. `missing` bytes of it are not read yet.
    async fn refuse_unread(&mut self, missing: usize, error: &Error) -> Result<(), CloseReason> {
        let header = Header::parse(&self.buffer).map_err(|error| CloseReason::Protocol(error.to_string()))?;
        let expects_reply = message::expects_reply(&self.buffer);
        self.buffer = BytesMut::new();
        self.memory.set_allocated(0);
        let (mut rest, mut nowhere) = ((&mut self.stream).take(missing as u64), tokio::io::sink());
        let skipped = tokio::select! {
            biased;
            skipped = tokio::io::copy(&mut rest, &mut nowhere) => skipped.map_err(CloseReason::Socket)?,
            () = transfer::overdue(self.state.settings.memory) => return Err(too_slow()),
        };
        if skipped < missing as u64 {
            return Err(truncated());
        }
        match expects_reply {
            true => self.refuse(error, Envelope { request_id: header.request_id, compressor: None }).await,
            false => Ok(()),
        }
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
                    let envelope = Envelope { request_id: header.request_id, compressor: None };
                    return self.refuse(&error, envelope).await;
                }
                let decompressed =
                    self.offload_if_large(bytes, move || compression::decompress_message(&message)).await?;
                let decompressed = decompressed.map_err(|error| CloseReason::Protocol(error.to_string()))?;
                let inner = Bytes::from(decompressed.message);
                let header =
                    Header::parse(&inner).map_err(|error| CloseReason::Protocol(error.to_string()))?;
                let envelope =
                    Envelope { request_id: header.request_id, compressor: Some(decompressed.compressor) };
                self.answer_uncompressed(header, inner, envelope).await
            }
            _ => {
                let envelope = Envelope { request_id: header.request_id, compressor: None };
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
            OP_QUERY => self.answer_op_query(&message, envelope).await,
            other => Err(CloseReason::Protocol(format!("opcode {other} is not a request"))),
        }
    }

    async fn answer_op_msg(&mut self, request: Arc<Request>, envelope: Envelope) -> Result<(), CloseReason> {
        let mut response_to = envelope.request_id;
        loop {
            let mut reply = match self.execute(&request, String::new()).await? {
                Outcome::Reply(reply) => reply,
                Outcome::Close => return Err(CloseReason::Orderly),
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

    /// Replies with an error to a message with intact framing but invalid contents.
    async fn refuse(&mut self, error: &Error, envelope: Envelope) -> Result<(), CloseReason> {
        let reply = Reply::from_error(error, &[]).into_message();
        let request_id = self.next_request_id();
        self.write(message::finish_op_msg(reply, request_id, envelope.request_id, false)).await
    }

    /// Clients send only the handshake as OP_QUERY.
    async fn answer_op_query(&mut self, message: &Bytes, envelope: Envelope) -> Result<(), CloseReason> {
        let (reply, failed) = match message::parse_op_query(message) {
            Ok(query) => match command::legacy_handshake(query) {
                Ok((database, request)) => match self.execute(&Arc::new(request), database).await? {
                    Outcome::Reply(reply) => (reply, false),
                    Outcome::Close => return Err(CloseReason::Orderly),
                },
                Err(error) => (Reply::from_error(&error, &[]), true),
            },
            Err(MessageError::Refused(error)) => (Reply::from_error(&error, &[]), true),
            Err(MessageError::Fatal(reason)) => return Err(CloseReason::Protocol(reason)),
        };
        let request_id = self.next_request_id();
        let body = reply.into_body();
        self.write(message::encode_op_reply(&body, request_id, envelope.request_id, failed)).await
    }

    /// Runs a command in this task or on the query threads. Cancels it if the client disconnects.
    async fn execute(
        &mut self,
        request: &Arc<Request>,
        default_database: String,
    ) -> Result<Outcome, CloseReason> {
        let Connection { state, client, stream, buffer, .. } = self;
        let interrupt = Interrupt::new();
        let mut running =
            pin!(dispatch::start(state, client, Arc::clone(request), default_database, &interrupt));
        let ahead = state.settings.memory.reservation();
        let mut watching = pin!(wait_for_disconnect(stream, buffer, &ahead));
        let left = tokio::select! {
            biased;
            outcome = &mut running => return outcome.ok_or_else(panicked),
            left = &mut watching => left,
        };
        interrupt.raise(InterruptReason::ClientLeft);
        // A write that was already proposed still completes, and its result is in the session's retry record.
        drop(running.await);
        Err(left)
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
async fn wait_for_disconnect(stream: &mut Stream, buffer: &mut BytesMut, ahead: &Reservation) -> CloseReason {
    loop {
        let is_full = buffer.len() >= READ_AHEAD_BYTES || ahead.set(buffer.len() + BUFFER_BYTES).is_err();
        if is_full {
            match stream.tcp().ready(Interest::READABLE).await {
                Ok(ready) if ready.is_read_closed() => return CloseReason::Orderly,
                Ok(_) => tokio::time::sleep(CLOSED_CHECK_INTERVAL).await,
                Err(error) => return CloseReason::Socket(error),
            }
            continue;
        }
        buffer.reserve(BUFFER_BYTES);
        match stream.read_buf(buffer).await {
            Ok(0) => return CloseReason::Orderly,
            Ok(_) => {}
            Err(error) => return CloseReason::Socket(error),
        }
    }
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
