//! `psdb import --drop` and `psdb export` destroy nothing when they fail.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use flate2::write::GzEncoder;

use crate::manual::Section;
use crate::process::NodeProcess;

fn lines(count: u32) -> String {
    (0..count).map(|number| format!("{{\"_id\": {}}}\n", number.wrapping_mul(48_271))).collect()
}

fn count(node: &NodeProcess, namespace: &str) -> String {
    node.ok(&["count", namespace]).trim().to_owned()
}

#[test]
fn import_drops_a_collection_only_for_input_that_can_be_read_to_its_end() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["import", "t.c", "--drop"], &lines(4)).code, 0);
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(lines(600).as_bytes()).expect("compresses");
    let gzip = gzip.finish().expect("compresses");
    let files: [(&str, &[u8]); 5] = [
        ("junk.json", b"\x00\x01 no data"),
        ("cut.json", b"[{\"a\": 1}, {\"a\": 2}"),
        ("cut.csv", b"a,b\n1,2\n3,\"x"),
        ("twice.csv", b"a,a\n1,2\n"),
        ("cut.jsonl.gz", &gzip[..gzip.len() - 4]),
    ];
    let path = |name: &str| node.files().path(name).to_string_lossy().into_owned();
    for (name, content) in files {
        std::fs::write(path(name), content).expect("writes");
        let failed = node.run(&["import", "t.c", "--drop", "--file", &path(name)], "");
        assert!(
            failed.code == 1 && failed.stderr.contains("t.c was not changed"),
            "{name}: {}",
            failed.stderr
        );
    }
    let one_invalid = "{\"a\": 1}\n{\"a\":\n{\"a\": 3}\n";
    assert_eq!(node.run(&["import", "t.c", "--drop"], "{\"a\": 1}\n{\"a\":").code, 1);
    assert_eq!(node.run(&["import", "t.c", "--drop", "--stop-on-error"], one_invalid).code, 1);
    assert_eq!(count(&node, "t.c"), "4");
    assert_eq!(node.run(&["import", "t.c", "--drop"], one_invalid).code, 1);
    assert_eq!(count(&node, "t.c"), "2", "this input was read to its end");

    let partial = node.run(&["import", "t.d", "--batch", "250", "--file", &path("cut.jsonl.gz")], "");
    assert!(partial.code == 1 && partial.stderr.contains("Inserted 500 documents"), "{}", partial.stderr);
    assert_eq!(count(&node, "t.d"), "500");
}

#[test]
fn export_replaces_a_file_only_when_it_succeeds() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["import", "t.c"], &lines(1_500)).code, 0);
    let (file, link) = (node.files().path("old.jsonl"), node.files().path("link.jsonl"));
    std::fs::write(&file, "old").expect("writes");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).expect("is ours");
    std::os::unix::fs::symlink(&file, &link).expect("links");
    let export =
        |more: &[&str]| node.run(&[&["export", "--file", &link.to_string_lossy()], more].concat(), "");
    let fails_late = format!("{{$expr: {{$divide: [1, {{$subtract: ['$_id', {}]}}]}}}}", 1_499 * 48_271);
    for failing in [&["t.missing"][..], &["t.c", "--filter", &fails_late]] {
        assert_eq!(export(failing).code, 1, "{failing:?}");
        assert_eq!(std::fs::read_to_string(&file).expect("reads"), "old");
    }
    assert_eq!(export(&["t.c"]).code, 0);
    assert_eq!(std::fs::read_to_string(&file).expect("reads").lines().count(), 1_500);
    assert_eq!(file.metadata().expect("exists").permissions().mode() & 0o777, 0o640);
    node.shell(&[], "db.createCollection('empty')\n");
    assert_eq!(export(&["test.empty"]).code, 0);
    assert_eq!(std::fs::read_to_string(&file).expect("reads"), "");
}

#[test]
fn the_commands_of_the_manual_restore_a_collection() {
    let node = NodeProcess::start(&[]);
    assert_eq!(node.run(&["import", "shop.orders"], &lines(3)).code, 0);
    let (mut section, uri) = (Section::named("An import or an export fails"), node.uri());
    assert_eq!(section.run("", &[("PSDB_URI", &uri)]).code, 0);
    assert_eq!(node.run(&["import", "shop.orders"], "{}").code, 0);
    assert_eq!(section.run("", &[("PSDB_URI", &uri)]).code, 0);
    assert_eq!(count(&node, "shop.orders"), "3");
}
