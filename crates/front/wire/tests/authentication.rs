//! Tests of signing in over real connections. The audit log tells who has signed in.

use std::path::PathBuf;
use std::time::Duration;

use access::audit::AuditLog;
use access::conversation::ClusterSecret;
use bson::{Bson, Document, bson, doc};
use catalog::access::Restriction;
use client::{ClientError, ConnectionString};
use tempfile::TempDir;
use wire::Settings;

use crate::support::client::Client;
use crate::support::messages::{frame, op_msg, op_query};
use crate::support::scram::{Conversation, create_user, drop_user, payload, proceed};
use crate::support::server::TestServer;

/// A server with an audit log and the users `ada` and `grace`.
struct Fixture {
    server: TestServer,
    log: AuditLog,
    directory: TempDir,
}

impl Fixture {
    fn start() -> Fixture {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = AuditLog::open(&directory.path().join("audit.log"), false).expect("opens");
        let settings = Settings {
            authorization: true,
            cluster_secret: ClusterSecret(b"one cluster".to_vec()),
            audit_log: Some(log.clone()),
            ..Settings::default()
        };
        let server = TestServer::start(settings);
        server.runtime.block_on(async {
            create_user(&server.recorder, "admin", "ada", Vec::new()).await;
            create_user(&server.recorder, "admin", "grace", Vec::new()).await;
        });
        Fixture { server, log, directory }
    }

    fn connect(&self) -> Client {
        self.server.runtime.block_on(Client::connect(self.server.address)).expect("connects")
    }

    /// Sends a command to the database `admin`.
    fn send(&self, client: &mut Client, mut command: Document) -> Document {
        command.insert("$db", "admin");
        self.exchange(client, &frame(1, 2013, &op_msg(0, &command, &[])))
    }

    fn exchange(&self, client: &mut Client, message: &[u8]) -> Document {
        self.server.runtime.block_on(async {
            client.send(message).await.expect("sends");
            client.receive().await.expect("answered").body
        })
    }

    /// Signs in with SCRAM-SHA-256. Returns the last reply.
    fn sign_in(&self, client: &mut Client, user: &str, password: &'static str) -> Document {
        let conversation = Conversation::new(user, password);
        let challenge = self.send(client, conversation.start());
        self.send(client, proceed(&conversation.proof(&challenge)))
    }

    /// The events in the audit log, without time and addresses.
    fn events(&self) -> Vec<String> {
        self.log.flush();
        let path: PathBuf = self.directory.path().join("audit.log");
        let text = std::fs::read_to_string(path).expect("the log exists");
        let event = |line: &str| {
            let line: serde_json::Value = serde_json::from_str(line).expect("a JSON object");
            assert_eq!(line["time"], "2023-11-14T22:13:20Z");
            assert!(line["client"].as_str().is_some_and(|client| client.starts_with("127.0.0.1:")));
            format!("{} {} by {}", line["kind"], line["detail"], line["users"]).replace('"', "")
        };
        text.lines().map(event).collect()
    }
}

fn code(reply: &Document) -> Option<i32> {
    reply.get_i32("code").ok()
}

/// Whether a conversation has ended with success.
fn is_done(reply: &Document) -> bool {
    reply.get_bool("done").expect("the conversation has no error")
}

#[test]
fn a_user_signs_in_and_out() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let reply = fixture.sign_in(&mut client, "ada", "secret");
    assert!(payload(&reply).starts_with("v=") && is_done(&reply), "{reply}");
    assert_eq!(code(&fixture.send(&mut client, doc! { "logout": 1 })), None);
    assert_eq!(
        fixture.events(),
        [
            "authenticate {user:ada@admin,mechanism:SCRAM-SHA-256} by [ada@admin]",
            "logout {database:admin} by [ada@admin]",
        ]
    );
}

#[test]
fn legacy_queries_sign_in_with_the_same_checks_and_audit() {
    let (legacy, modern) = (Fixture::start(), Fixture::start());
    for (password, error, refusal) in [("wrong", Some(18), Some(13)), ("secret", None, None)] {
        let (mut old, mut new) = (legacy.connect(), modern.connect());
        let mut query =
            |command: Document| legacy.exchange(&mut old, &frame(1, 2004, &op_query("admin.$cmd", &command)));
        let conversation = Conversation::new("ada", password);
        let challenge = query(conversation.start());
        assert_eq!(code(&query(proceed(&conversation.proof(&challenge)))), error);
        assert_eq!(code(&modern.sign_in(&mut new, "ada", password)), error);
        assert_eq!(code(&legacy.send(&mut old, doc! { "startSession": 1 })), refusal);
        assert_eq!(code(&modern.send(&mut new, doc! { "startSession": 1 })), refusal);
    }
    assert_eq!(legacy.events(), modern.events());
}

#[test]
fn legacy_queries_have_the_checks_of_mongodb_except_for_the_handshake() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let mut query = |command: &Document, number_to_return: i32| {
        let mut payload = op_query("admin.$cmd", command);
        let at = 4 + "admin.$cmd\0".len() + 4;
        payload[at..at + 4].copy_from_slice(&number_to_return.to_le_bytes());
        fixture.exchange(&mut client, &frame(1, 2004, &payload))
    };
    for (command, number_to_return, error) in [
        (doc! { "buildinfo": 1 }, 1, None),
        (doc! { "buildinfo": 1 }, 0, Some(16_979)),
        (doc! { "saslStart": 1 }, -2, Some(16_979)),
        (doc! { "query": { "saslStart": 1 } }, 1, Some(352)),
        (doc! { "hello": 1, "$db": "admin" }, 0, None),
        (doc! { "hello": 1, "query": { "ping": 1 } }, 1, None),
        (doc! { "ping": 1, "$query": { "isMaster": 1 } }, 2, None),
    ] {
        assert_eq!(code(&query(&command, number_to_return)), error, "{command}");
    }
    let hello = query(&doc! { "hello": 1 }, 1);
    let process = hello.get_document("topologyVersion").expect("a version").get("processId").expect("an id");
    assert_eq!(query(&doc! { "_isSelf": 1 }, 1).get("id"), Some(process));
}

#[test]
fn without_skip_empty_exchange_the_user_is_signed_in_after_a_third_message() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let conversation = Conversation::new("ada", "secret");
    let mut start = conversation.start();
    start.remove("options");
    let challenge = fixture.send(&mut client, start);
    let reply = fixture.send(&mut client, proceed(&conversation.proof(&challenge)));
    assert!(!is_done(&reply));
    assert!(fixture.events().is_empty());
    let reply = fixture.send(&mut client, proceed(""));
    assert_eq!((is_done(&reply), payload(&reply).as_str()), (true, ""));
    assert_eq!(fixture.events().len(), 1);
}

#[test]
fn a_wrong_password_and_an_unknown_user_get_the_same_replies() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let wrong = fixture.sign_in(&mut client, "ada", "guess");
    let unknown = fixture.sign_in(&mut client, "nobody", "guess");
    assert_eq!((code(&wrong), wrong.get_str("errmsg").ok()), (Some(18), Some("Authentication failed.")));
    assert_eq!(wrong, unknown);
    assert_eq!(
        fixture.events(),
        ["ada", "nobody"].map(|user| format!(
            "authenticate {{user:{user}@admin,mechanism:SCRAM-SHA-256,error:wrong password or unknown user}} by []"
        ))
    );
}

#[test]
fn the_salt_of_an_unknown_user_is_always_the_same() {
    let salt = |fixture: &Fixture, user: &str| {
        let challenge = fixture.send(&mut fixture.connect(), Conversation::new(user, "guess").start());
        payload(&challenge).split_once(",s=").expect("a challenge has a salt").1.to_owned()
    };
    let (one, other) = (Fixture::start(), Fixture::start());
    assert_eq!(salt(&one, "nobody"), salt(&one, "nobody"));
    assert_eq!(salt(&one, "nobody"), salt(&other, "nobody"), "all nodes of a cluster agree");
    assert_ne!(salt(&one, "nobody"), salt(&one, "somebody"));
}

#[test]
fn a_proof_is_accepted_only_once_and_only_in_its_conversation() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let conversation = Conversation::new("ada", "secret");
    let challenge = fixture.send(&mut client, conversation.start());
    let proof = conversation.proof(&challenge);
    assert_eq!(code(&fixture.send(&mut client, proceed(&proof))), None);
    assert_eq!(code(&fixture.send(&mut client, proceed(&proof))), Some(17), "the conversation has ended");
    let mut thief = fixture.connect();
    fixture.send(&mut thief, conversation.start());
    assert_eq!(
        code(&fixture.send(&mut thief, proceed(&proof))),
        Some(18),
        "the server's nonce is another one"
    );
    assert_eq!(
        code(&fixture.send(&mut thief, proceed(&proof))),
        Some(17),
        "a conversation ends with an error"
    );
}

#[test]
fn malformed_messages_are_refused() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let start =
        |mechanism: &str, payload: Bson| doc! { "saslStart": 1, "mechanism": mechanism, "payload": payload };
    let text = |text: &str| {
        Bson::from(bson::Binary {
            subtype: bson::spec::BinarySubtype::Generic,
            bytes: text.as_bytes().to_vec(),
        })
    };
    for (command, expected) in [
        (start("SCRAM-SHA-256", text("n,,n=ada")), 18),
        (start("SCRAM-SHA-256", text(&format!("n,,n={},r=client", "a".repeat(20_000)))), 18),
        (start("SCRAM-SHA-256", bson!("not Base64!")), 40_537),
        (start("SCRAM-SHA-256", bson!(1)), 2),
        (start("PLAIN", text("")), 334),
        (start("MONGODB-X509", text("")), 334),
        (doc! { "saslStart": 1, "mechanism": "SCRAM-SHA-256" }, 40_414),
        (proceed("c=biws"), 17),
        (doc! { "authenticate": 1, "mechanism": "MONGODB-X509" }, 18),
        (doc! { "authenticate": 1, "mechanism": "SCRAM-SHA-256" }, 2),
    ] {
        let reply = fixture.send(&mut client, command.clone());
        assert_eq!(code(&reply), Some(expected), "{command}: {reply}");
    }
    let conversation = Conversation::new("ada", "secret");
    for length in [0, 10, 60] {
        let challenge = fixture.send(&mut client, conversation.start());
        let truncated = conversation.proof(&challenge)[..length].to_owned();
        assert_eq!(code(&fixture.send(&mut client, proceed(&truncated))), Some(18), "{truncated}");
    }
}

#[test]
fn a_client_begins_to_sign_in_with_hello() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    let conversation = Conversation::new("ada", "secret");
    let hello = |conversation: &Conversation, user: &str| {
        let mut start = conversation.start();
        start.insert("db", "admin");
        doc! { "hello": 1, "saslSupportedMechs": format!("admin.{user}"), "speculativeAuthenticate": start }
    };
    let reply = fixture.send(&mut client, hello(&conversation, "ada"));
    assert_eq!(reply.get("saslSupportedMechs"), Some(&bson!(["SCRAM-SHA-256"])));
    let challenge = reply.get_document("speculativeAuthenticate").expect("a challenge");
    let reply = fixture.send(&mut client, proceed(&conversation.proof(challenge)));
    assert!(is_done(&reply));

    // Nobody learns from hello that a user does not exist.
    let reply = fixture.send(&mut client, hello(&Conversation::new("nobody", "guess"), "nobody"));
    assert_eq!(reply.get("saslSupportedMechs"), Some(&bson!(["SCRAM-SHA-1", "SCRAM-SHA-256"])));
    assert!(reply.contains_key("speculativeAuthenticate"));

    // The client learns the right mechanism from the same reply.
    let mut other_mechanism = hello(&conversation, "ada");
    let start = other_mechanism.get_document_mut("speculativeAuthenticate").expect("there");
    start.insert("mechanism", "SCRAM-SHA-1");
    assert!(!fixture.send(&mut client, other_mechanism).contains_key("speculativeAuthenticate"));

    let refused = fixture.send(&mut client, doc! { "hello": 1, "speculativeAuthenticate": { "ping": 1 } });
    assert_eq!(code(&refused), Some(51_769));
}

#[test]
fn a_restricted_user_signs_in_only_from_its_addresses() {
    let fixture = Fixture::start();
    let from =
        |address: &str| Restriction { client_source: vec![address.to_owned()], server_address: Vec::new() };
    fixture.server.runtime.block_on(async {
        create_user(&fixture.server.recorder, "admin", "near", vec![from("127.0.0.0/8")]).await;
        create_user(&fixture.server.recorder, "admin", "far", vec![from("10.0.0.0/8")]).await;
    });
    assert_eq!(code(&fixture.sign_in(&mut fixture.connect(), "near", "secret")), None);
    assert_eq!(code(&fixture.sign_in(&mut fixture.connect(), "far", "secret")), Some(18));
    assert!(fixture.events()[1].contains("error:the user may not connect from this address"));
}

#[test]
fn a_connection_belongs_to_one_user_until_the_user_is_dropped() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    fixture.sign_in(&mut client, "ada", "secret");
    assert_eq!(code(&fixture.sign_in(&mut client, "ada", "secret")), None);
    assert_eq!(code(&fixture.sign_in(&mut client, "grace", "secret")), Some(5_626_702));
    fixture.server.runtime.block_on(drop_user(&fixture.server.recorder, "admin", "ada"));
    assert_eq!(code(&fixture.sign_in(&mut client, "grace", "secret")), None);
}

#[test]
fn repeated_failures_wait_longer_and_longer() {
    let fixture = Fixture::start();
    let mut client = fixture.connect();
    fixture.server.runtime.block_on(async { tokio::time::pause() });
    let mut wait_for_attempt = |user: &str, password| {
        let now = || fixture.server.runtime.block_on(async { tokio::time::Instant::now() });
        let begin = now();
        fixture.sign_in(&mut client, user, password);
        now() - begin
    };
    let waits: Vec<Duration> = (0..12).map(|_| wait_for_attempt("ada", "guess")).collect();
    assert!(waits[..10].iter().all(Duration::is_zero), "{waits:?}");
    assert!(waits[10] >= Duration::from_millis(100) && waits[11] > waits[10], "{waits:?}");
    assert!(wait_for_attempt("grace", "secret").is_zero());
}

#[test]
fn the_client_signs_in_with_the_user_of_its_connection_string() {
    let fixture = Fixture::start();
    let address = fixture.server.address;
    let run = |user: &str, options: &str| {
        let uri = format!("mongodb://{user}@{address}/{options}");
        fixture.server.runtime.block_on(async {
            let client = client::Client::new(ConnectionString::parse(&uri).expect("valid"));
            client.run_command("admin", doc! { "ping": 1 }).await
        })
    };
    run("ada:secret", "").expect("signed in");
    run("ada:secret", "shop?authSource=admin&authMechanism=SCRAM-SHA-256").expect("signed in");
    for (user, options) in [
        ("ada:guess", ""),
        ("ada:secret", "shop"),
        ("ada:secret", "?authMechanism=SCRAM-SHA-1"),
        ("ada", "?authMechanism=MONGODB-X509"),
    ] {
        let error = run(user, options).expect_err("refused");
        assert!(matches!(&error, ClientError::Refused(error) if error.code.0 == 18), "{error}");
        assert!(!error.to_string().contains("secret"));
    }
    assert_eq!(fixture.events().iter().filter(|event| !event.contains("error")).count(), 2);
}
