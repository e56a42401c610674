//! A server that performs a scripted action for each command, and records the commands.
//!
//! It replies to `hello` automatically, and does not record it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bson::{Document, doc};
use bytes::Bytes;
use protocol::message::parse_op_msg;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::messages::{frame, op_msg};

/// The server's reaction to a command.
pub(crate) enum Action {
    /// Send this reply.
    Reply(Document),
    /// Close the connection.
    Close,
    /// Send these bytes, which depend on the request id, and close the connection.
    Send(fn(i32) -> Vec<u8>),
    /// Stop replying on all connections, even to `hello`, but keep them open.
    Freeze,
}

/// A running server.
pub(crate) struct ScriptedServer {
    pub(crate) address: SocketAddr,
    commands: UnboundedReceiver<Document>,
    connections: Arc<Mutex<Vec<usize>>>,
}

#[derive(Clone)]
struct Script {
    hello: Document,
    actions: Arc<Mutex<VecDeque<Action>>>,
    frozen: Arc<AtomicBool>,
    commands: UnboundedSender<Document>,
    connections: Arc<Mutex<Vec<usize>>>,
}

impl ScriptedServer {
    /// A router.
    pub(crate) async fn start(actions: impl IntoIterator<Item = Action>) -> ScriptedServer {
        let hello = doc! { "isWritablePrimary": true, "msg": "isdbgrid", "logicalSessionTimeoutMinutes": 30 };
        ScriptedServer::start_as(hello, actions).await
    }

    /// A server that describes itself with `hello`.
    pub(crate) async fn start_as(
        mut hello: Document,
        actions: impl IntoIterator<Item = Action>,
    ) -> ScriptedServer {
        hello.insert("ok", 1);
        let (sender, commands) = unbounded_channel();
        let actions = Arc::new(Mutex::new(actions.into_iter().collect()));
        let connections = Arc::default();
        let script = Script {
            hello,
            actions,
            frozen: Arc::default(),
            commands: sender,
            connections: Arc::clone(&connections),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        tokio::spawn(async move {
            for connection in 0.. {
                let Ok((stream, _)) = listener.accept().await else { return };
                tokio::spawn(script.clone().serve(connection, stream));
            }
        });
        ScriptedServer { address, commands, connections }
    }

    /// The connection of each recorded command. They are numbered from 0.
    pub(crate) fn connections(&self) -> Vec<usize> {
        self.connections.lock().expect("no test panics with the lock").clone()
    }

    /// The next recorded command, including its document sequences.
    pub(crate) async fn command(&mut self) -> Document {
        self.commands.recv().await.expect("the server runs")
    }

    /// Whether there is no further command.
    pub(crate) fn has_no_command(&mut self) -> bool {
        self.commands.try_recv().is_err()
    }
}

impl Script {
    fn next_action(&self) -> Action {
        let mut actions = self.actions.lock().expect("no test panics with the lock");
        actions.pop_front().unwrap_or(Action::Reply(doc! { "ok": 1 }))
    }

    async fn serve(self, connection: usize, mut stream: TcpStream) {
        while let Some((number, command)) = read(&mut stream).await {
            let is_hello = command.contains_key("hello");
            if !is_hello {
                self.connections.lock().expect("no test panics with the lock").push(connection);
                self.commands.send(command).expect("the test runs");
            }
            let action = match is_hello {
                _ if self.frozen.load(Ordering::Relaxed) => Action::Freeze,
                true => Action::Reply(self.hello.clone()),
                false => self.next_action(),
            };
            match action {
                Action::Reply(body) => {
                    stream.write_all(&encode_reply(number, &body)).await.expect("the client reads")
                }
                Action::Close => return,
                Action::Send(bytes) => {
                    return stream.write_all(&bytes(number)).await.expect("the client reads");
                }
                Action::Freeze => {
                    self.frozen.store(true, Ordering::Relaxed);
                    std::future::pending().await
                }
            }
        }
    }
}

/// Encodes a reply to the request with the given id.
pub(crate) fn encode_reply(request: i32, body: &Document) -> Vec<u8> {
    let mut message = frame(1, 2013, &op_msg(0, body, &[]));
    message[8..12].copy_from_slice(&request.to_le_bytes());
    message
}

/// Reads the next request. Returns its id and the command.
async fn read(stream: &mut TcpStream) -> Option<(i32, Document)> {
    let length = stream.read_i32_le().await.ok()?;
    let mut rest = vec![0; usize::try_from(length).expect("a length") - 4];
    stream.read_exact(&mut rest).await.ok()?;
    let message = Bytes::from([length.to_le_bytes().as_slice(), &rest].concat());
    let request = parse_op_msg(&message).expect("the client sends valid messages");
    let mut command = request.body.to_document();
    for sequence in request.sequences {
        let documents: Vec<Document> = sequence.documents.iter().map(|found| found.to_document()).collect();
        command.insert(sequence.name, documents);
    }
    let number = rest[..4].try_into().expect("four bytes");
    Some((i32::from_le_bytes(number), command))
}
