//! The console's side of the admin address: who gets in, and that its commands are those of any other client.

use std::net::SocketAddr;

use bson::{Document, doc};
use protocol::literal::parse_document;
use server::{Options, SecurityOptions, Server, TlsMode};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{ask, await_reply, endless_read, options, parts};

const PING: &str = "{db: 'admin', command: {ping: 1}}";

async fn start(change: fn(Options) -> Options) -> (TempDir, Server, Browser) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = change(Options { admin: None, ..options(directory.path()) });
    let server = Server::start(options.resolve().expect("valid options")).await.expect("starts");
    let address = server.admin_address().expect("there is one by default");
    let browser = Browser { address, is_tls: false, headers: Vec::new() };
    (directory, server, browser.with("Host", &address.to_string()).with("X-PSDB-Console", "1"))
}

async fn add_root(server: &Server) {
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    let created =
        ask(&mut client, "admin", doc! { "createUser": "ada", "pwd": "secret", "roles": ["root"] }).await;
    assert_eq!(created, doc! { "ok": 1.0 });
}

#[derive(Clone)]
struct Browser {
    address: SocketAddr,
    is_tls: bool,
    headers: Vec<(&'static str, String)>,
}

struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }
}

impl Browser {
    /// Sets a header. An empty value removes it.
    fn with(&self, name: &'static str, value: &str) -> Browser {
        let mut changed = self.clone();
        changed.headers.retain(|(other, _)| *other != name);
        changed.headers.extend((!value.is_empty()).then(|| (name, value.to_owned())));
        changed
    }

    async fn send(&self, request: &str, body: &str) -> tls::Stream {
        let tcp = TcpStream::connect(self.address).await.expect("connects");
        let options = tls::ConnectorOptions { allow_invalid_certificates: true, ..Default::default() };
        let mut stream = match self.is_tls {
            true => {
                tls::Connector::new(options).expect("valid").connect("localhost", tcp).await.expect("has TLS")
            }
            false => tls::Stream::Plain(tcp),
        };
        let sender =
            if body.is_empty() { self.clone() } else { self.with("Content-Length", &body.len().to_string()) };
        let headers: String =
            sender.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        stream
            .write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n{body}").as_bytes())
            .await
            .expect("sends");
        stream.flush().await.expect("sends");
        stream
    }

    async fn request(&self, request: &str, body: &str) -> Answer {
        let mut answer = Vec::new();
        self.send(request, body).await.read_to_end(&mut answer).await.expect("a whole answer");
        let answer = String::from_utf8_lossy(&answer);
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        Answer {
            status: head[9..12].parse().expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    async fn ping(&self) -> u16 {
        self.request("POST /api/command", PING).await.status
    }

    async fn run(&self, database: &str, command: &str) -> Document {
        let answer =
            self.request("POST /api/command", &format!("{{db: '{database}', command: {command}}}")).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        parse_document(&answer.body).expect("Extended JSON")
    }

    async fn sign_in(&self, user: &str, password: &str) -> Result<Browser, u16> {
        let answer = self
            .request("POST /api/session", &format!(r#"{{"user": "{user}", "password": "{password}"}}"#))
            .await;
        let (cookie, attributes) = answer.header("set-cookie").split_once(';').ok_or(answer.status)?;
        assert!(
            attributes.contains("HttpOnly; SameSite=Strict") && attributes.contains("Secure") == self.is_tls
        );
        let session = parse_document(&answer.body).expect("JSON");
        Ok(self.with("Cookie", cookie).with("X-PSDB-Console", session.get_str("proof").expect("a proof")))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_compressed_and_other_pages_are_kept_out() {
    let (_directory, server, browser) = start(|options| options).await;
    let page = browser.with("Accept-Encoding", "br, gzip").request("GET /", "").await;
    assert_eq!((page.status, page.header("content-encoding")), (200, "gzip"));
    let policy = page.header("content-security-policy");
    assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(browser.with("If-None-Match", page.header("etag")).request("GET /", "").await.status, 304);
    for (name, value, status) in [
        ("Origin", format!("http://{}", browser.address).as_str(), 200),
        ("Host", "localhost:8000", 200),
        ("Host", "[::1]:8000", 200),
        ("Host", "127.0.0.1.example.com", 403),
        ("Host", "", 403),
        ("X-PSDB-Console", "", 403),
        ("Origin", "http://127.0.0.1:1", 403),
        ("Origin", "null", 403),
        ("Sec-Fetch-Site", "same-site", 403),
    ] {
        assert_eq!(browser.with(name, value).ping().await, status, "{name}: {value}");
    }
    let preflight = browser.with("X-PSDB-Console", "").request("OPTIONS /api/command", "").await;
    assert!(preflight.status == 403 && !preflight.head.contains("access-control"));
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_and_cursors_survive_and_invalid_requests_are_refused() {
    let (_directory, server, browser) = start(|options| options).await;
    let stored = r#"{_id: {$numberLong: "9007199254740993"}, z: [1.0, {$date: 5}], a: {"\"": "</script>"}}"#;
    browser.run("test", &format!("{{insert: 'c', documents: [{stored}]}}")).await;
    let found = browser.run("test", "{find: 'c', batchSize: 0}").await;
    let id = found.get_document("cursor").and_then(|cursor| cursor.get_i64("id")).expect("a cursor");
    let more = browser.run("test", &format!("{{getMore: {{$numberLong: '{id}'}}, collection: 'c'}}")).await;
    assert_eq!(
        parts(more.get_document("cursor").expect("a cursor"), "nextBatch"),
        [&parse_document(stored).expect("valid")]
    );
    let deep = format!("{{db: 'a', command: {}1{}}}", "{a:".repeat(245), "}".repeat(245));
    for invalid in ["{", "{db: 1}", r#"{db: "a", command: {"\u0000": 1}}"#, &"{a:".repeat(10_000), &deep] {
        assert_eq!(browser.request("POST /api/command", invalid).await.status, 400, "{invalid:.40}");
    }
    assert_eq!(browser.with("Content-Length", "99000000").request("POST /api/command", "").await.status, 413);
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_needs_both_secrets_and_has_the_rights_of_its_user() {
    let (_directory, server, browser) = start(|options| Options { auth: true, ..options }).await;
    assert_eq!(browser.ping().await, 401, "a browser cannot create the first user");
    add_root(&server).await;
    assert_eq!(browser.sign_in("ada", "wrong").await.err(), Some(401));
    assert_eq!(browser.sign_in("nobody", "secret").await.err(), Some(401));
    let ada = browser.sign_in("ada", "secret").await.expect("signs in");
    assert_eq!(ada.with("Cookie", "").ping().await, 401);
    assert_eq!(ada.with("X-PSDB-Console", "1").ping().await, 401);

    ada.run(
        "admin",
        "{createUser: 'bob', pwd: 'old', roles: ['readAnyDatabase'], mechanisms: ['SCRAM-SHA-1']}",
    )
    .await;
    let bob = browser.sign_in("bob", "old").await.expect("signs in");
    assert_eq!(bob.run("test", "{insert: 'c', documents: [{}]}").await.get_i32("code").ok(), Some(13));
    for refusal in [Some(13), None] {
        for name in ["Health", "Log", "Metrics", "Operations", "SlowQueries"] {
            assert_eq!(
                bob.run("admin", &format!("{{psdb{name}: 1}}")).await.get_i32("code").ok(),
                refusal,
                "{name}"
            );
        }
        ada.run("admin", "{grantRolesToUser: 'bob', roles: ['clusterMonitor']}").await;
    }
    ada.run("admin", "{updateUser: 'bob', pwd: 'new'}").await;
    assert_eq!(bob.ping().await, 401);
    let bob = browser.sign_in("bob", "new").await.expect("signs in");
    ada.run("admin", "{updateUser: 'bob', authenticationRestrictions: [{clientSource: ['10.0.0.0/8']}]}")
        .await;
    assert_eq!((bob.ping().await, browser.sign_in("bob", "new").await.err()), (401, Some(401)));

    assert_eq!(ada.request("DELETE /api/session", "").await.status, 200);
    assert_eq!(ada.ping().await, 401);
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_needs_tls_if_clients_do_and_probes_do_not() {
    let (_directory, server, plain) = start(|options| {
        let security = SecurityOptions { tls: Some(TlsMode::Require), ..SecurityOptions::default() };
        Options { security, ..options }
    })
    .await;
    let secure = Browser { is_tls: true, ..plain.clone() };
    secure.run("admin", "{createUser: 'ada', pwd: 'secret', roles: []}").await;
    secure.sign_in("ada", "secret").await.expect("signs in");
    assert_eq!(plain.sign_in("ada", "secret").await.err(), Some(403));
    assert_eq!((plain.request("GET /", "").await.status, plain.ping().await), (403, 403));
    for browser in [plain, secure] {
        assert_eq!(browser.request("GET /metrics", "").await.status, 200);
    }
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_outlasts_idle_connections_and_ends_when_its_browser_leaves() {
    let (_directory, server, browser) = start(|options| options).await;
    browser.run("test", "{insert: 'c', documents: [{n: 10000}]}").await;
    let await_running = async |count: usize| {
        await_reply(&server, doc! { "psdbOperations": 1 }, &|reply| parts(reply, "operations").len() == count)
            .await
    };
    let waiting =
        browser.send("POST /api/command", &format!("{{db: 'test', command: {}}}", endless_read())).await;
    await_running(1).await;
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(browser.address).await.expect("connects"));
    }
    assert_eq!((browser.request("GET /healthz", "").await.status, browser.ping().await), (200, 200));
    let listed = await_running(1).await;
    assert_eq!(parts(&listed, "operations")[0].get_str("appName").ok(), Some("psdb console"));
    drop(waiting);
    await_running(0).await;
    server.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_in_needs_no_quorum() {
    let (_directory, server, browser) = start(|options| options).await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut others = Vec::new();
    for name in ["second", "third"] {
        others.push(crate::monitor::start(directory.path(), name, Some(&server)).await);
    }
    await_reply(&server, doc! { "psdbStatus": 1 }, &|status| {
        crate::cluster::fewest_voters(status) == Some(3)
    })
    .await;
    add_root(&server).await;
    for other in others {
        other.stop().await.expect("stops");
    }
    let ada = browser.sign_in("ada", "secret").await.expect("signs in");
    assert_ne!(ada.run("admin", "{psdbHealth: 1}").await.get_str("level").expect("a verdict"), "ok");
    server.stop().await.expect("stops");
}
