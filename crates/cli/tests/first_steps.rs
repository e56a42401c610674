//! What new users type first, and their first mistakes.

use std::io::Write;

use crate::process::{NodeProcess, reserved_address, run};
use crate::recover::until;

#[test]
fn help_is_grouped_and_available_as_a_manual_and_as_completions() {
    assert!(run(&["--help"], "").stdout.contains("\nKeys and values:\n  put "));
    assert!(run(&["man"], "").stdout.contains("\n.SH PSDB NODE DRAIN\n"));
    for shell in ["bash", "zsh", "fish"] {
        assert!(run(&["completions", shell], "").stdout.contains("peer-listen"), "{shell}");
    }
}

#[test]
fn a_csv_column_has_one_type() {
    let node = NodeProcess::start(&[]);
    let path = node.files().path("places.csv.gz");
    let file = std::fs::File::create(&path).expect("created");
    let mut compressed = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
    compressed.write_all(b"_id;zip;price\n1;5;2\n2;01234;2.5\n3;6;free\n").expect("written");
    compressed.finish().expect("written");
    let path = path.to_str().expect("UTF-8");
    let import = node.run(&["import", "a.b", "-f", path, "--delimiter", ";", "--types", "price:double"], "");
    assert!(import.code == 1 && import.stderr.contains("\"free\""), "{}", import.stderr);
    assert_eq!(node.ok(&["count", "a.b", "{zip: {$type: 'string'}, price: {$type: 'double'}}"]), "2\n");
    node.stop();
}

#[test]
fn control_characters_in_names_do_not_reach_the_terminal() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["insert", "test.a\u{1b}[2J", "{_id: 1}"], "").code, 0);
    let duplicate = node.run(&["insert", "test.a\u{1b}[2J", "{_id: 1}"], "").stderr;
    for shown in [duplicate, node.ok(&["status"]), node.shell(&[], "show collections\n").stdout] {
        assert!(shown.contains("[2J") && !shown.contains('\u{1b}'), "{shown:?}");
    }
    node.stop();
}

#[test]
fn common_mistakes_get_a_hint() {
    let node = NodeProcess::start(&["--name", "first"]);
    assert_eq!(node.run(&["insert", "test.orders", "{client: 1}"], "").code, 0);
    let (data, address) = (node.files().path("second"), node.uri().replace("mongodb://", ""));
    let data = data.to_str().expect("UTF-8");
    for (output, hint) in [
        (node.run(&["reshard", "test.orders", "--key", "{customer: 1}"], ""), "has the field \"customer\""),
        (
            run(&["start", "--data", data, "--listen", "127.0.0.1:0", "--join", &address], ""),
            "is a port for clients",
        ),
        (node.run(&["node", "drain", "n1"], ""), "is the id of the node named"),
        (node.shell(&[], "db.orders.find().client\n"), "use findOne(..).client"),
    ] {
        assert!(output.stderr.contains(hint), "{}", output.stderr);
    }
    node.stop();
}

#[test]
fn a_node_without_a_cluster_says_what_it_waits_for() {
    let (listen, seed) = (reserved_address(), reserved_address());
    let uri = format!("mongodb://{listen}/?connectTimeoutMS=1000");
    std::thread::scope(|scope| {
        let options = ["--listen", &listen, "--peer-listen", "127.0.0.1:0", "--join", &seed];
        let waiting = scope.spawn(move || NodeProcess::start(&options));
        let told = scope
            .spawn(|| until("the reason", || run(&["status", "--uri", &uri], "").stderr.contains(&seed)))
            .join();
        // Also after a failure, or the first node would wait for ever.
        let _first = NodeProcess::start(&["--peer-listen", &seed]);
        waiting.join().expect("it has joined").ok(&["status"]);
        told.expect("the status has named the other node");
    });
}

#[test]
fn an_import_into_a_new_collection_leaves_no_error_in_top() {
    let node = NodeProcess::start(&["--cache-bytes", "32MiB"]);
    assert_eq!(node.run(&["import", "a.b"], "{\"a\": 1}\n").code, 0);
    assert!(node.ok(&["top", "--json"]).contains("\"errors\":[]"));
    node.stop();
}
