//! One connection to a server, with one outstanding request at a time.
//!
//! [`Socket::open`] connects, performs the TLS handshake if the connection string asks for it, and sends `hello`.
//! The next step is [`crate::sign_in`].
//!
//! Memory grows with the bytes received, not with the length in a header. A socket must not be reused after an error,
//! because the next bytes may belong to an old reply.

use std::io;
use std::time::Duration;

use base::Code;
use bson::doc;
use bson::oid::ObjectId;
use bytes::{Bytes, BytesMut};
use document::{DocBuf, DocRef, Value};
use protocol::compression::{self, Compressor};
use protocol::message::{
    HEADER_BYTES, Header, MessageError, OP_COMPRESSED, OP_MSG, finish_op_msg, parse_op_msg,
};
use protocol::reply::Reply;
use protocol::scram::Mechanism;
use protocol::signature::Signature;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::connection_string::{ConnectionString, HostPort, host};
use crate::error::ServerError;
use crate::invalid_batch;
use crate::sign_in_options::SignInOptions;

/// The least free space in the buffer before a read.
const BUFFER_BYTES: usize = 8 * 1024;
/// The most that the buffer grows before a read, so that a length in a header alone allocates no memory.
const READ_STEP_BYTES: usize = 4 * 1024 * 1024;

/// Behind a load balancer, nothing else finds a node whose machine has vanished while a reply is outstanding.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(10))
    .with_interval(Duration::from_secs(5))
    .with_retries(4);

/// The pause before a node that has no cluster yet is greeted again.
const STARTING_PAUSE: Duration = Duration::from_millis(100);
const CLOSED: &str = "the server closed the connection";

/// The reason for a server that has not answered in time.
pub(crate) const NO_ANSWER: &str = "the server does not answer";

/// What a server's reply to `hello` says about the server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerDescription {
    /// Whether it accepts writes: it is a router, a primary or a standalone server.
    pub(crate) is_primary: bool,
    /// Whether it supports retryable writes.
    pub(crate) has_retryable_writes: bool,
    /// Whether it was removed from its cluster, and only answers to say so.
    pub(crate) is_removed: bool,
    /// Whether it asks its clients to prefer other nodes, because it is cut off or its disk hangs.
    pub(crate) is_impaired: bool,
    /// Behind a load balancer: the node at the other end.
    pub(crate) service_id: Option<ObjectId>,
    /// Names the cluster of a PSDB node.
    pub(crate) cluster_key: Option<i64>,
}

/// An open connection.
pub(crate) struct Socket {
    stream: tls::Stream,
    buffer: BytesMut,
    last_request_id: i32,
    lacks_reply: bool,
    compressor: Option<Compressor>,
    marks_invalid_documents: bool,
    /// The best mechanism for the password of the user in the connection string.
    pub(crate) mechanism: Mechanism,
    pub(crate) server: ServerDescription,
    /// How long connecting and `hello` have taken.
    pub(crate) opening_time: Duration,
}

impl Socket {
    /// Connects and sends `hello`, within `limit`. Unless the connection string has `directConnection`, the connection is to a primary:
    /// this server, or the one that it names.
    pub(crate) async fn open(
        host: &HostPort,
        options: &ConnectionString,
        limit: Duration,
    ) -> Result<Socket, String> {
        let mut silence = NO_ANSWER.to_owned();
        let opened = tokio::time::timeout(limit, async {
            let (mut socket, primary) = loop {
                match Socket::greet(host, options, limit).await {
                    // The node waits for its cluster, which may form at any moment.
                    Err(reason) if reason.starts_with(&Code::NOT_YET_INITIALIZED.name()) => silence = reason,
                    // A node closes the connections that have waited for its start.
                    Err(reason) if reason == CLOSED && silence != CLOSED => silence = reason,
                    greeted => break greeted?,
                }
                tokio::time::sleep(STARTING_PAUSE).await;
            };
            if let Some(primary) = primary.filter(|_| !socket.server.is_primary && !options.direct) {
                let greeted = Socket::greet(&primary, options, limit).await;
                socket = greeted.map_err(|reason| format!("its primary {primary}: {reason}"))?.0;
            }
            if socket.server.is_primary || options.direct {
                return Ok(socket);
            }
            Err("the server is not a primary: to read from it, set directConnection=true".to_owned())
        });
        let opened = opened.await;
        opened.unwrap_or(Err(silence))
    }

    /// Also returns the primary that the server knows.
    async fn greet(
        host: &HostPort,
        options: &ConnectionString,
        limit: Duration,
    ) -> Result<(Socket, Option<HostPort>), String> {
        // It ends before the caller's timeout, so that the error names the name server.
        let addresses = dial::resolve(&host.host, host.port, limit - limit / 10).await.map_err(error_text)?;
        let began = tokio::time::Instant::now();
        let stream = dial::connect(&addresses, limit).await.map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => NO_ANSWER.to_owned(),
            _ => error_text(error),
        })?;
        // Each command is written at once, so Nagle's algorithm would only delay it.
        stream.set_nodelay(true).map_err(error_text)?;
        if options.load_balanced {
            SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE).map_err(error_text)?;
        }
        let stream = match &options.tls {
            Some(connector) => connector.connect(&host.host, stream).await.map_err(error_text)?,
            None => tls::Stream::Plain(stream),
        };
        let mut socket = Socket {
            stream,
            buffer: BytesMut::new(),
            last_request_id: 0,
            lacks_reply: false,
            compressor: None,
            marks_invalid_documents: options.marks_invalid_documents,
            mechanism: Mechanism::Sha256,
            server: ServerDescription::default(),
            opening_time: Duration::ZERO,
        };
        let primary = socket.handshake(options).await?;
        socket.opening_time = began.elapsed();
        Ok((socket, primary))
    }

    async fn handshake(&mut self, options: &ConnectionString) -> Result<Option<HostPort>, String> {
        let mut hello = doc! {
            "hello": 1,
            "client": {
                "application": { "name": &options.app_name },
                "driver": { "name": "psdb", "version": env!("CARGO_PKG_VERSION") },
                "os": { "type": std::env::consts::OS },
            },
            "$db": "admin",
        };
        if options.load_balanced {
            hello.insert("loadBalanced", true);
        }
        if !options.compressors.is_empty() {
            let names: Vec<&str> = options.compressors.iter().map(|compressor| compressor.name()).collect();
            hello.insert("compression", names);
        }
        if let Some(user) = options.sign_in.mechanisms_query() {
            hello.insert("saslSupportedMechs", user);
        }
        let message = Reply::from_document(&hello).into_message();
        let reply = self.exchange(message).await?;
        if let Some(error) = ServerError::in_reply(&reply) {
            return Err(error.to_string());
        }
        let fields = reply.as_doc();
        self.server = describe(fields);
        if options.load_balanced && self.server.service_id.is_none() {
            return Err("the server does not support loadBalanced=true".to_owned());
        }
        self.mechanism = SignInOptions::choose_mechanism(fields);
        self.compressor = agreed_compressor(fields, options);
        let text = |name| fields.get(name).and_then(|text| text.as_str());
        match &options.replica_set {
            Some(name) if text("setName") != Some(name) => {
                Err(format!("the server is no member of the replica set {name}"))
            }
            _ => Ok(text("primary").and_then(|primary| host(primary).ok())),
        }
    }

    /// Sends a message, which has space for its header, and reads the reply.
    pub(crate) async fn exchange(&mut self, message: Vec<u8>) -> Result<DocBuf, String> {
        self.lacks_reply = true;
        self.last_request_id = self.last_request_id.wrapping_add(1);
        let mut message = finish_op_msg(message, self.last_request_id, 0, false);
        if let Some(compressor) = self.compressor {
            message = compression::compress_message(compressor, &message);
        }
        self.stream.write_all(&message).await.map_err(error_text)?;
        self.stream.flush().await.map_err(error_text)?;
        drop(message);
        let reply = self.read_message().await?;
        let reply = self.open_reply(reply).map_err(|error| format!("invalid reply: {error}"))?;
        self.lacks_reply = false;
        Ok(reply)
    }

    /// Whether the last request has got no valid reply, so that the socket must not be reused.
    pub(crate) fn lacks_reply(&self) -> bool {
        self.lacks_reply
    }

    /// Whether an idle connection is still usable: the server has neither closed it nor sent anything.
    pub(crate) fn is_usable(&self) -> bool {
        let seen = self.stream.tcp().try_read(&mut [0]);
        self.buffer.is_empty() && seen.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    async fn read_message(&mut self) -> Result<Bytes, String> {
        loop {
            let length = match self.buffer.len() {
                0..HEADER_BYTES => HEADER_BYTES,
                _ => Header::parse(&self.buffer).map_err(|error| error.to_string())?.length,
            };
            let missing = length.saturating_sub(self.buffer.len());
            if missing == 0 {
                return Ok(self.buffer.split_to(length).freeze());
            }
            self.buffer.reserve(missing.clamp(BUFFER_BYTES, READ_STEP_BYTES));
            if self.stream.read_buf(&mut self.buffer).await.map_err(error_text)? == 0 {
                return Err(CLOSED.to_owned());
            }
        }
    }

    /// The body of a reply to the last request.
    fn open_reply(&self, message: Bytes) -> Result<DocBuf, MessageError> {
        let mut message = message;
        let mut header = Header::parse(&message)?;
        if header.opcode == OP_COMPRESSED {
            message = compression::decompress_message(&message)?.message.into();
            header = Header::parse(&message)?;
        }
        if header.opcode != OP_MSG || header.response_to != self.last_request_id {
            return Err(MessageError::fatal("it does not answer the last request"));
        }
        let reply = match (parse_op_msg(&message), message.get(HEADER_BYTES..)) {
            // No flags, and the section with the body.
            (Err(error @ MessageError::Refused(_)), Some([0, 0, 0, 0, 0, body @ ..])) => {
                return invalid_batch::replace(body, self.marks_invalid_documents).ok_or(error);
            }
            (reply, _) => reply?,
        };
        if reply.more_to_come {
            return Err(MessageError::fatal("it announces further replies, which were not requested"));
        }
        Ok(reply.body)
    }
}

fn describe(hello: DocRef<'_>) -> ServerDescription {
    // Every node of PSDB executes all commands, also if the cluster looks like a replica set.
    let is_set = |name: &str| hello.get(name).is_some_and(|flag| protocol::value::is_truthy(&flag));
    let is_primary = is_set("isWritablePrimary") || is_set("psdbRouter");
    let is_router = hello.get("msg").and_then(|text| text.as_str()) == Some("isdbgrid");
    let in_set = hello.get("setName").is_some();
    let has_sessions = hello.get("logicalSessionTimeoutMinutes").is_some_and(|minutes| minutes.is_number());
    let service_id = hello.get("serviceId").and_then(|id| id.to_bson().as_object_id());
    ServerDescription {
        is_primary,
        has_retryable_writes: has_sessions && (is_router || in_set),
        is_removed: is_set("removed"),
        is_impaired: is_set("psdbImpaired"),
        service_id,
        cluster_key: hello
            .get("$clusterTime")
            .and_then(|time| Some(Signature::of(time.as_document()?.get("signature")?)?.cluster_key)),
    }
}

/// The first compressor in the server's list that the connection string has too.
fn agreed_compressor(hello: DocRef<'_>, options: &ConnectionString) -> Option<Compressor> {
    let Some(Value::Array(names)) = hello.get("compression") else { return None };
    let asked = |name: &str| options.compressors.iter().copied().find(|compressor| compressor.name() == name);
    names.iter().find_map(|name| asked(name.as_str()?))
}

fn error_text(error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof => {
            CLOSED.to_owned()
        }
        _ => error.to_string(),
    }
}
