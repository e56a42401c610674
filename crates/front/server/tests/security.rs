//! Whole nodes with TLS: certificates for clients, invitations for other nodes, and files that change.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use bson::{Document, doc};
use client::{Client, ConnectionString};
use server::{Failure, Options, SecurityOptions, Server, TlsMode};

use crate::support::options;

/// Timeout for all waits, far longer than necessary.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn start(options: &Options) -> Result<Server, Failure> {
    let started = Server::start(options.resolve()?);
    tokio::time::timeout(TIMEOUT, started).await.expect("in time")
}

/// A node that requires TLS, with a certificate of the cluster's authority.
fn secured(data: &Path) -> Options {
    let security = SecurityOptions { tls: Some(TlsMode::Require), ..SecurityOptions::default() };
    Options { security, ..options(data) }
}

fn joining(data: &Path, other: &Server, token: &str) -> Options {
    let security = SecurityOptions { token: Some(token.to_owned()), ..SecurityOptions::default() };
    Options { security, join: vec![other.peer_address().to_string()], ..options(data) }
}

/// A client that trusts the authorities in the data directory `data`.
fn client(server: &Server, data: &Path) -> Client {
    let authorities = data.join("authorities.pem");
    let uri = format!("mongodb://{}/?tls=true&tlsCAFile={}", server.address(), authorities.display());
    Client::new(ConnectionString::parse(&uri).expect("a valid connection string"))
}

async fn ask(client: &Client, command: Document) -> Document {
    client.run_command("admin", command).await.expect("answered")
}

/// The number of nodes that are up.
async fn nodes_up(client: &Client) -> usize {
    let status = ask(client, doc! { "psdbStatus": 1 }).await;
    let nodes = status.get_array("nodes").expect("nodes").iter().filter_map(|node| node.as_document());
    nodes.filter(|node| node.get_str("health").is_ok_and(|health| health == "up")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_with_an_invitation_that_works_once() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = |name: &str| directory.path().join(name);
    let first = start(&secured(&data("d1"))).await.expect("starts");
    let client = client(&first, &data("d1"));
    let token = ask(&client, doc! { "psdbNode": 1, "invite": 1 }).await;
    let token = token.get_str("token").expect("a token");

    let second = start(&joining(&data("d2"), &first, token)).await.expect("joins");
    assert_eq!(nodes_up(&client).await, 2);
    let refused = start(&joining(&data("d3"), &first, token)).await.err().expect("used").to_string();
    assert!(refused.contains("already used") && refused.contains("psdb node invite"), "{refused}");

    let mode = std::fs::metadata(data("d2").join("node.pem")).expect("a certificate").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "only the owner can read the private key");
    crate::support::stop_and_release(second, &data("d2")).await;
    let second = start(&options(&data("d2"))).await.expect("starts again");
    tokio::time::timeout(TIMEOUT, async { while nodes_up(&client).await < 2 {} }).await.expect("reconnects");

    let replaced = ask(&client, doc! { "psdbNode": 1, "replaceAuthority": true }).await;
    let certificates = replaced.get_str("authorities").expect("text").matches("BEGIN CERTIFICATE").count();
    assert_eq!(certificates, 2, "the old authority is still trusted");
    assert_eq!(nodes_up(&client).await, 2);
    second.stop().await.expect("stops");
    first.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_the_same_secret_join_without_a_token() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name);
    std::fs::write(path("secret"), "0123456789abcdef0123456789abcdef\n").expect("written");
    std::fs::write(path("short"), "guess me").expect("written");
    let with_secret = |data: &str, secret: &str| {
        let cluster_secret_file = Some(path(secret));
        Options {
            security: SecurityOptions { cluster_secret_file, ..SecurityOptions::default() },
            ..options(&path(data))
        }
    };
    let refused = start(&with_secret("d0", "short")).await.err().expect("too short").to_string();
    assert!(refused.contains("at least 32 characters"), "{refused}");
    let first = start(&with_secret("d1", "secret")).await.expect("starts");
    let join = vec![first.peer_address().to_string()];
    let second = start(&Options { join, ..with_secret("d2", "secret") }).await.expect("joins");
    second.stop().await.expect("stops");
    first.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_tls_is_refused_or_served_as_the_node_is_told() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (mode, is_served) in [(TlsMode::Allow, true), (TlsMode::Require, false)] {
        let data = directory.path().join(format!("{mode:?}"));
        let security = SecurityOptions { tls: Some(mode), ..SecurityOptions::default() };
        let server = start(&Options { security, ..options(&data) }).await.expect("starts");
        ask(&client(&server, &data), doc! { "ping": 1 }).await;
        let uri = format!("mongodb://{}/?serverSelectionTimeoutMS=500", server.address());
        let plain = Client::new(ConnectionString::parse(&uri).expect("valid"));
        assert_eq!(plain.run_command("admin", doc! { "ping": 1 }).await.is_ok(), is_served, "{mode:?}");
        server.stop().await.expect("stops");
    }
}
