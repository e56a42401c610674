//! The client of the command line against this server.

use bson::doc;
use client::{Client, ConnectionString};
use wire::Settings;

use crate::support::server::TestServer;

#[test]
fn client_and_server_support_the_same_compressors() {
    let server = TestServer::start(Settings::default());
    for compressors in ["", "compressors=snappy", "compressors=zlib", "compressors=zstd,snappy"] {
        let uri = format!("mongodb://{}/?{compressors}", server.address);
        let client = Client::new(ConnectionString::parse(&uri).expect("valid"));
        let reply = server.runtime.block_on(client.run_command("admin", doc! { "ping": 1 }));
        assert_eq!(reply.expect("answered"), doc! { "ok": 1.0 }, "{compressors}");
    }
}
