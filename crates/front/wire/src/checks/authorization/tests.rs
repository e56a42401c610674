//! Scripts with users of different roles, in `tests/scripts/authorization`. Their router only records its calls.
//!
//! - `user` creates a user with the given roles, and signs it in on a connection of its own.
//! - `as` runs a command on the connection of a user, and prints the calls to the router and the reply. `nobody` has not
//!   signed in, and `local` neither, but is on the server's machine.
//! - `who` prints all users who may run a command.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bson::{Binary, Document, spec::BinarySubtype};
use catalog::access::Credentials;
use catalog::{AccessChange, AccessName, UserRecord};
use document::DocBuf;
use goldenscript::{Command, Context};
use protocol::message::Request;

use self::support::run_scripts;
use self::support::server::TestServer;
use self::support::values::{show, tree};
use crate::Settings;
use crate::call::Control;
use crate::dispatch::{self, Outcome};
use crate::node::clients::Client;

#[allow(dead_code, reason = "the tests in `tests` use the rest")]
#[path = "../../../tests/support/mod.rs"]
mod support;

#[test]
fn scripts() {
    run_scripts("authorization", Runner::start);
}

/// A document may have a field several times. Parsing keeps the last one, so this is the one that must be allowed.
#[test]
fn a_repeated_field_cannot_hide_a_collection() {
    let mut runner = Runner::start();
    let of_orders = AccessName::new("admin", "reader");
    let role = r#"{createRole: "reader", roles: [], $db: "admin",
        privileges: [{resource: {db: "shop", collection: "orders"}, actions: ["find"]}]}"#;
    runner.create_user("root", vec![AccessName::new("admin", "root")]).expect("created");
    runner.run_as("root", &tree(role).expect("valid")).expect("runs");
    runner.create_user("alice", vec![of_orders]).expect("created");
    let code = |stage: &str| {
        // The second of two names of the same length becomes a repetition of the first.
        let command = format!(r#"{{aggregate: "orders", pipeline: [{stage}], cursor: {{}}, $db: "shop"}}"#);
        let encoded = DocBuf::encode(&tree(&command).expect("valid")).expect("encodes");
        let text = encoded.bytes().to_vec();
        let repeated = text.windows(3).position(|name| name == b"\x02~~").expect("a field to rename");
        let name_start = repeated + 1;
        let mut renamed = text.clone();
        let name: &[u8] = if stage.contains("$lookup") { b"from\0" } else { b"$unionWith\0" };
        renamed[name_start..name_start + name.len()].copy_from_slice(name);
        let body = DocBuf::from_validated(renamed.into());
        runner.run_encoded("alice", body).expect("replies").get_i32("code").ok()
    };
    let refused = Some(base::Code::UNAUTHORIZED.0);
    assert_eq!(code(r#"{$lookup: {from: "orders", "~~~~": "secrets", pipeline: [], as: "x"}}"#), refused);
    assert_eq!(code(r#"{$lookup: {from: "secrets", "~~~~": "orders", pipeline: [], as: "x"}}"#), None);
    assert_eq!(code(r#"{$unionWith: "orders", "~~~~~~~~~~": "secrets"}"#), refused);
}

#[test]
fn a_search_needs_the_right_to_read_its_collection() {
    let mut runner = Runner::start();
    let role = r#"{createRole: "reader", roles: [], $db: "admin",
        privileges: [{resource: {db: "shop", collection: "orders"}, actions: ["find"]}]}"#;
    runner.create_user("root", vec![AccessName::new("admin", "root")]).expect("created");
    runner.run_as("root", &tree(role).expect("valid")).expect("runs");
    runner.create_user("alice", vec![AccessName::new("admin", "reader")]).expect("created");
    for stage in ["{$search: {}}", "{$searchMeta: {}}", "{$scoreFusion: {}}"] {
        for (searched, code) in [("orders", None), ("secrets", Some(base::Code::UNAUTHORIZED.0))] {
            for (collection, stage) in [
                (searched, stage.to_owned()),
                ("orders", format!(r#"{{$unionWith: {{coll: "{searched}", pipeline: [{stage}]}}}}"#)),
                ("orders", format!(r#"{{$lookup: {{from: "{searched}", pipeline: [{stage}], as: "x"}}}}"#)),
            ] {
                let command = format!(
                    r#"{{aggregate: "{collection}", pipeline: [{stage}], cursor: {{}}, $db: "shop"}}"#
                );
                let reply = runner.run_as("alice", &tree(&command).expect("valid")).expect("replies");
                assert_eq!(reply.get_i32("code").ok(), code, "{command}");
            }
        }
    }
}

#[test]
fn only_allowed_commands_count_in_the_statistics_of_shapes() {
    let mut runner = Runner::start();
    runner.create_user("alice", vec![AccessName::new("shop", "read")]).expect("created");
    for (user, database) in [("nobody", "shop"), ("alice", "other"), ("alice", "shop")] {
        runner.run_as(user, &bson::doc! { "find": user, "$db": database }).expect("replies");
    }
    let state = &runner.server.state;
    let listed = state.monitor.profiler.shapes.list(state.clock.monotonic(), None, 60);
    assert!(listed.iter().filter_map(|shape| shape.get_str("ns").ok()).eq(["shop.alice"]));
}

struct Runner {
    server: TestServer,
    clients: BTreeMap<String, Arc<Client>>,
}

impl Runner {
    fn start() -> Runner {
        let server = TestServer::start(Settings { authorization: true, ..Settings::default() });
        let mut runner = Runner { server, clients: BTreeMap::new() };
        runner.connect("nobody", "192.0.2.1:1");
        runner.connect("local", "127.0.0.1:1");
        runner
    }

    fn connect(&mut self, name: &str, peer: &str) -> Arc<Client> {
        let peer = peer.parse().expect("an address");
        let client = self
            .server
            .state
            .clients
            .register(peer, Ipv4Addr::LOCALHOST.into(), usize::MAX)
            .expect("there is no limit");
        self.clients.insert(name.to_owned(), Arc::clone(&client));
        client
    }

    fn create_user(&mut self, name: &str, roles: Vec<AccessName>) -> Result<(), base::Error> {
        let number = u8::try_from(self.clients.len()).expect("there are few");
        let user = UserRecord {
            name: AccessName::new("admin", name),
            id: Binary { subtype: BinarySubtype::Uuid, bytes: vec![number; 16] },
            credentials: Credentials::default(),
            roles,
            custom_data: None,
            restrictions: Vec::new(),
        };
        let change =
            |_: &catalog::Access| Ok(AccessChange { users: vec![user.clone()], ..AccessChange::default() });
        self.server.runtime.block_on(self.server.state.backend.change_access(&change))?;
        self.connect(name, "192.0.2.1:1").identity.sign_in(Arc::new(user));
        Ok(())
    }

    fn run_as(&self, name: &str, command: &Document) -> Result<Document, Box<dyn Error>> {
        self.run_encoded(name, DocBuf::encode(command)?)
    }

    fn run_encoded(&self, name: &str, body: DocBuf) -> Result<Document, Box<dyn Error>> {
        let client = self.clients.get(name).ok_or("no such user")?;
        let request = Request { body, sequences: Vec::new(), more_to_come: false, exhaust_allowed: false };
        let running = dispatch::run(&self.server.state, client, &request, "", Control::default());
        match self.server.runtime.block_on(running) {
            Outcome::Reply(reply) => Ok(bson::deserialize_from_slice(&reply.into_body())?),
            Outcome::Close => Err("the connection was closed".into()),
        }
    }

    /// The users who may run a command.
    fn who(&self, command: &Document) -> Result<String, Box<dyn Error>> {
        let mut allowed = Vec::new();
        for name in self.clients.keys() {
            let reply = self.run_as(name, command)?;
            if reply.get_i32("code").ok() != Some(base::Code::UNAUTHORIZED.0) {
                allowed.push(name.as_str());
            }
        }
        self.server.recorder.calls.lock().clear();
        Ok(allowed.join(" "))
    }

    fn report(&self, reply: &Document) -> String {
        let calls: Vec<String> = self.server.recorder.calls.lock().drain(..).collect();
        let calls = calls.iter().map(|call| format!("router: {call}"));
        calls.chain([show(reply)]).collect::<Vec<_>>().join("\n")
    }
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let first = arguments.next_pos().ok_or("an argument")?.to_owned();
        let output = match command.name.as_str() {
            "user" => {
                let mut roles = Vec::new();
                while let Some(role) = arguments.next_pos() {
                    let (name, database) = role.split_once('@').ok_or("a role is ROLE@DATABASE")?;
                    roles.push(AccessName::new(database, name));
                }
                self.create_user(&first, roles)?;
                String::new()
            }
            "as" => {
                let reply = self.run_as(&first, &tree(arguments.next_pos().ok_or("a command")?)?)?;
                self.report(&reply)
            }
            "who" => self.who(&tree(&first)?)?,
            other => return Err(format!("unknown command {other}").into()),
        };
        arguments.reject_next()?;
        Ok(output)
    }
}
