//! Tests of commands over a real connection, with a router that only records its calls.
//!
//! The commands of the scripts:
//!
//! - `send` sends a command, by default to the database `test`. Prints the calls to the router and the reply. Named
//!   arguments are document sequences, except `flags` (moreToCome, exhaustAllowed), `packed` (a compressor) and `by`
//!   (`query` for OP_QUERY).
//! - `raw` sends bytes.
//! - `receive` waits for another reply.
//! - `connect` replaces the connection with a new one, `crowd` opens a new one and keeps the old one open.
//! - `documents` sets the documents that cursors return, `fail` the next error of the router.

use std::error::Error;

use bson::{Bson, Document};
use document::DocBuf;
use goldenscript::{Command, Context};

use crate::support::client::{Client, Reply};
use crate::support::messages::{encode, frame, op_msg, op_query};
use crate::support::run_scripts;
use crate::support::server::TestServer;
use crate::support::values::{show, tree, trees};

#[test]
fn command_scripts() {
    run_scripts("command", Runner::start);
}

#[test]
fn connection_scripts() {
    run_scripts("connection", Runner::start);
}

#[test]
fn a_shutdown_closes_idle_connections_and_wakes_waiting_hellos() {
    let mut runner = Runner::start();
    let waiting = runner.hello_that_waits();
    let (runtime, state) = (&runner.server.runtime, runner.server.state.clone());
    let client = runner.client.as_mut().expect("connected");
    runtime.block_on(async {
        client.send(&waiting).await.expect("sends");
        // After a reply on a second connection, the server has received the hello.
        let mut other = Client::connect(runner.server.address).await.expect("connects");
        other
            .send(&frame(1, 2013, &op_msg(0, &bson::doc! { "ping": 1, "$db": "admin" }, &[])))
            .await
            .expect("sends");
        other.receive().await.expect("answered");
        state.stop();
        assert!(
            client.receive().await.is_none(),
            "a monitor forgets its round trips only after a network error"
        );
        assert!(other.receive().await.is_none(), "an idle connection is closed");
    });
}

#[test]
fn diagnostic_data_has_the_counters_of_the_router_and_an_uptime_in_whole_seconds() {
    let mut runner = Runner::start();
    let client = runner.client.as_mut().expect("connected");
    let reply = runner.server.runtime.block_on(async {
        let command = bson::doc! { "getDiagnosticData": "1", "$db": "admin" };
        client.send(&frame(1, 2013, &op_msg(0, &command, &[]))).await.expect("sends");
        client.receive().await.expect("answered")
    });
    let value = |path: &str| {
        let part = |value: Bson, name: &str| value.as_document()?.get(name).cloned();
        format!("data.serverStatus.{path}").split('.').try_fold(Bson::Document(reply.body.clone()), part)
    };
    assert!(matches!(value("uptime"), Some(Bson::Double(seconds)) if seconds.fract() == 0.0));
    for (path, expected) in [
        ("metrics.cursor.totalOpened", 7),
        ("metrics.cursor.timedOut", 1),
        ("metrics.queryExecutor.scanned", 10),
        ("metrics.queryExecutor.scannedObjects", 20),
        ("metrics.operation.writeConflicts", 1),
        ("opcountersRepl.insert", 0),
        ("transactions.currentInactive", 0),
    ] {
        assert_eq!(value(path), Some(Bson::Int64(expected)), "{path}");
    }
}

#[test]
fn documents_and_commands_nest_as_deeply_as_in_mongodb() {
    let nested = |levels: usize| (1..levels).fold(Document::new(), |inner, _| bson::doc! { "a": inner });
    let (stored, command) = (180, 201);
    let mut runner = Runner::start();

    let client = runner.client.as_mut().expect("connected");
    let mut send = |command: Document| {
        runner.server.runtime.block_on(async {
            client.send(&frame(1, 2013, &op_msg(0, &command, &[]))).await.expect("sends");
            client.receive().await.expect("answered").body
        })
    };
    let insert = |levels| bson::doc! { "insert": "c", "documents": [nested(levels)], "$db": "test" };
    assert_eq!(send(insert(stored)).get("writeErrors"), None);
    let message = format!("cannot insert document because it exceeds {stored} levels of nesting");
    let refusal = bson::bson!([{ "index": 0, "code": 15, "errmsg": message }]);
    assert_eq!(send(insert(stored + 1)).get("writeErrors"), Some(&refusal));
    let ping = |levels: usize| bson::doc! { "ping": 1, "comment": nested(levels - 1), "$db": "test" };
    assert_eq!(send(ping(command)).get("code"), None);
    assert_eq!(send(ping(command + 1)).get("code"), Some(&Bson::Int32(15)));
}

struct Runner {
    server: TestServer,
    client: Option<Client>,
    /// Further open connections.
    crowd: Vec<Client>,
    last_request_id: i32,
}

impl Runner {
    fn start() -> Runner {
        let settings = wire::Settings { connections_max: 3, test_commands: true, ..Default::default() };
        let mut runner = Runner {
            server: TestServer::start(settings),
            client: None,
            crowd: Vec::new(),
            last_request_id: 0,
        };
        runner.connect().expect("connects");
        runner
    }

    fn connect(&mut self) -> Result<(), Box<dyn Error>> {
        self.client = Some(self.server.runtime.block_on(Client::connect(self.server.address))?);
        Ok(())
    }

    /// A hello that waits longer than any test takes.
    fn hello_that_waits(&mut self) -> Vec<u8> {
        let reply =
            self.exchange(&frame(1, 2013, &op_msg(0, &bson::doc! { "hello": 1, "$db": "admin" }, &[])));
        let version = reply.expect("answered").body.get_document("topologyVersion").expect("there").clone();
        let hello = bson::doc! {
            "hello": 1, "topologyVersion": version, "maxAwaitTimeMS": 600_000, "$db": "admin",
        };
        frame(2, 2013, &op_msg(0, &hello, &[]))
    }

    fn exchange(&mut self, message: &[u8]) -> Option<Reply> {
        let client = self.client.as_mut().expect("connected");
        self.server.runtime.block_on(async {
            client.send(message).await.ok()?;
            client.receive().await
        })
    }

    fn receive(&mut self) -> String {
        let client = self.client.as_mut().expect("connected");
        let reply = self.server.runtime.block_on(client.receive());
        self.report(reply)
    }

    fn send(&mut self, command: &Command) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let flags = match arguments.take_key("flags") {
            None => 0,
            Some("moreToCome") => 2,
            Some("exhaustAllowed") => 1 << 16,
            Some(other) => other.parse()?,
        };
        let packed = arguments.take_key("packed").map(str::to_owned);
        let legacy = arguments.take_key("by") == Some("query");
        let mut body = tree(arguments.next_pos().ok_or("a command")?)?;
        if !body.contains_key("$db") && !legacy {
            body.insert("$db", "test");
        }
        let mut sequences = Vec::new();
        while let Some((name, documents)) = arguments.next_key() {
            sequences.push((name.to_owned(), trees(documents)?));
        }
        arguments.reject_next()?;
        self.last_request_id += 1;
        let message = match (legacy, packed) {
            (true, _) => frame(self.last_request_id, 2004, &op_query("admin.$cmd", &body)),
            (false, None) => frame(self.last_request_id, 2013, &op_msg(flags, &body, &sequences)),
            (false, Some(compressor)) => {
                let payload = op_msg(flags, &body, &sequences);
                frame(self.last_request_id, 2012, &packed_payload(&compressor, &payload)?)
            }
        };
        if flags & 2 != 0 {
            let client = self.client.as_mut().expect("connected");
            self.server.runtime.block_on(client.send(&message))?;
            // There is no reply. The reply to a `ping` shows that the command has run.
            self.last_request_id += 1;
            let ping = op_msg(0, &bson::doc! { "ping": 1, "$db": "test" }, &[]);
            let reply = self.exchange(&frame(self.last_request_id, 2013, &ping));
            return Ok(self.report(reply));
        }
        let reply = self.exchange(&message);
        Ok(self.report(reply))
    }

    /// Prints the calls to the router and the reply.
    fn report(&mut self, reply: Option<Reply>) -> String {
        let mut lines: Vec<String> = self.server.recorder.calls.lock().drain(..).collect();
        lines.iter_mut().for_each(|line| line.insert_str(0, "router: "));
        match reply {
            None => lines.push("closed".to_owned()),
            Some(mut reply) => {
                hide_variable_fields(&mut reply.body);
                let mut kind = match reply.opcode {
                    1 => "OP_REPLY ",
                    2012 => "OP_COMPRESSED ",
                    _ => "",
                }
                .to_owned();
                if reply.opcode != 1 && reply.flags & 2 != 0 {
                    kind.push_str("moreToCome ");
                }
                let is_other = reply.response_to != self.last_request_id;
                let other = if is_other && self.last_request_id > 0 { "to another message " } else { "" };
                lines.push(format!("{kind}{other}{}", show(&reply.body)));
            }
        }
        lines.join("\n")
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        match command.name.as_str() {
            "send" => self.send(command),
            "receive" => Ok(self.receive()),
            "connect" => self.connect().map(|()| String::new()),
            "crowd" => {
                self.crowd.extend(self.client.take());
                self.connect().map(|()| String::new())
            }
            "documents" => {
                let documents = trees(arguments.next_pos().ok_or("an array")?)?;
                let documents = documents.iter().map(DocBuf::encode).collect::<Result<_, _>>()?;
                *self.server.recorder.documents.lock() = documents;
                Ok(String::new())
            }
            "fail" => {
                let code = base::Code(arguments.next_pos().ok_or("a code")?.parse()?);
                let message = arguments.next_pos().ok_or("a message")?;
                *self.server.recorder.failure.lock() = Some(base::Error::new(code, message));
                Ok(String::new())
            }
            "raw" => {
                let mut message = Vec::new();
                while let Some(word) = arguments.next_pos() {
                    message.extend_from_slice(&part(word)?);
                }
                let reply = self.exchange(&message);
                Ok(self.report(reply))
            }
            other => Err(format!("unknown command {other}").into()),
        }
    }
}

/// One part of the raw bytes: a decimal number with 32 bits, a document, or a byte in hexadecimal.
fn part(word: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    if word.starts_with('{') {
        return Ok(encode(&tree(word)?));
    }
    if let Some(hexadecimal) = word.strip_prefix("0x") {
        return Ok(vec![u8::from_str_radix(hexadecimal, 16)?]);
    }
    Ok(word.parse::<i32>()?.to_le_bytes().to_vec())
}

fn packed_payload(compressor: &str, payload: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let (id, packed) = match compressor {
        "snappy" => (1, snap::raw::Encoder::new().compress_vec(payload)?),
        "zlib" => {
            let mut out = Vec::new();
            let level = flate2::Compression::default();
            std::io::Read::read_to_end(&mut flate2::read::ZlibEncoder::new(payload, level), &mut out)?;
            (2, out)
        }
        "zstd" => (3, zstd::encode_all(payload, 0)?),
        other => return Err(format!("unknown compressor {other}").into()),
    };
    let declared = i32::try_from(payload.len())?;
    Ok([&2013_i32.to_le_bytes()[..], &declared.to_le_bytes(), &[id], &packed].concat())
}

/// Replaces the values of fields that differ between runs.
fn hide_variable_fields(body: &mut Document) {
    for name in ["you", "pid", "uptime", "metrics", "network", "psdb", "serviceId"] {
        if body.contains_key(name) {
            body.insert(name, "...");
        }
    }
    if let Some(Bson::Document(version)) = body.get_mut("topologyVersion") {
        version.insert("processId", "...");
    }
}
