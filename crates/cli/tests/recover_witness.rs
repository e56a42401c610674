//! Recovery from a copy that is behind and the log of a witness, on real processes.

use bson::doc;

use crate::manual::Section;
use crate::process::{NodeFiles, NodeProcess};
use crate::recover::{ask, copy_of, join, peer, recover, text, until};

/// The directories of a node that has missed writes and definitions, and of the witness. The other copy is lost.
async fn survivors() -> [NodeFiles; 2] {
    let first = NodeProcess::start(&[]);
    // The witness never sees this document. Its later change is logged as a difference.
    let large = String::from_iter((0..3_000).map(|number| number.to_string()));
    let orders = vec![doc! { "_id": 1, "large": large }, doc! { "_id": 2 }];
    ask(&first, doc! { "insert": "orders", "documents": orders }).await.expect("inserted");
    let second = join(&first, &first.files().for_node("second"));
    let witness =
        NodeProcess::start_in(&first.files().for_node("witness"), &["--witness", "--join", &peer(&first)]);
    until("the witness", || first.run(&["status"], "").stdout.contains("2 up-to-date copies and a witness"));
    first.ok(&["node", "replication", "2"]);
    let behind = first.stop();
    for command in [
        doc! { "createIndexes": "orders", "indexes": [{ "key": { "paid": 1 }, "name": "paid" }] },
        doc! { "update": "orders", "updates": [{ "q": { "_id": 1 }, "u": { "$set": { "paid": true } } }] },
        doc! { "delete": "orders", "deletes": [{ "q": { "_id": 2 }, "limit": 1 }] },
        doc! { "insert": "orders", "documents": [{ "_id": 3, "paid": true }, { "_id": 4 }] },
        doc! { "insert": "later", "documents": [{ "_id": 5 }] },
    ] {
        ask(&second, command).await.expect("acknowledged");
    }
    second.kill();
    [behind, witness.kill()]
}

fn assert_has_all_writes(files: &NodeFiles) {
    let node = NodeProcess::start_in(files, &["--read-only"]);
    let counts = [
        ("shop.orders", "{}"),
        ("shop.orders", "{paid: true}"),
        ("shop.orders", "{large: /2999$/}"),
        ("shop.later", "{}"),
    ];
    assert_eq!(counts.map(|(name, filter)| node.ok(&["count", name, filter])), ["3\n", "2\n", "1\n", "1\n"]);
}

#[tokio::test]
async fn a_copy_that_is_behind_and_a_witness_give_every_acknowledged_write() {
    let [behind, witness] = survivors().await;
    assert!(recover(&behind, &[]).stdout.contains("n3 is given up, and has witnesses"));
    let alone = recover(&witness, &["--yes"]);
    assert!(alone.code == 1 && alone.stderr.contains("a witness keeps only the log"), "{}", alone.stderr);
    let read = NodeProcess::start_in(&witness, &["--read-only"]).run(&["count", "shop.orders"], "");
    assert!(read.code == 1 && read.stderr.contains("has no copy"), "{}{}", read.stdout, read.stderr);

    // On one machine, as if the command had been killed after it has set the witness's log aside.
    let [copy, log] = [&behind, &witness].map(|files| copy_of(files, "local"));
    let together = || recover(&log, &["--data", text(&copy.data()), "--yes"]);
    assert_eq!(together().stdout.matches("n1 + log of n3").count(), 2);
    for name in ["store", "raft"] {
        std::fs::remove_dir_all(copy.data().join(name)).expect("removed");
        std::fs::rename(copy.data().join("set-aside/1").join(name), copy.data().join(name)).expect("moved");
    }
    let continued = together();
    assert_eq!(continued.stdout.matches("The old data is kept").count(), 1, "{}", continued.stderr);
    assert_has_all_writes(&copy);

    let (mut manual, reports) =
        (Section::named("A copy and a witness"), [behind.path("report"), witness.path("report")]);
    manual.replace("n1.report", &reports[0]).replace("n3.report", &reports[1]);
    let warns = [&behind, &witness]
        .map(|files| manual.replace("./data", files.data()).ok().contains("not encrypted"));
    assert_eq!(warns, [false, true]);
    let (with, whole) = (
        ["--with", text(&reports[0]), "--with", text(&reports[1]), "--yes"],
        std::fs::read(&reports[1]).expect("written"),
    );
    std::fs::write(&reports[1], &whole[..whole.len() - 1]).expect("truncated");
    let refused = recover(&behind, &with);
    assert!(
        refused.stderr.contains("copy that file again") && !behind.data().join("set-aside").exists(),
        "{}",
        refused.stderr
    );
    std::fs::write(&reports[1], whole).expect("restored");
    let plan = manual.replace("./data", behind.data()).ok();
    assert!(!plan.contains("not complete") && !plan.contains("has no copy"), "{plan}");
    assert_eq!(recover(&witness, &with).stdout.lines().next(), plan.lines().next());
    assert_has_all_writes(&behind);

    let first = NodeProcess::start_in(&behind, &[]);
    first.ok(&["insert", "shop.later", "{_id: 6}"]);
    let _witness = NodeProcess::start_in(&witness, &["--witness", "--join", &peer(&first)]);
    let _new = join(&first, &behind.for_node("new"));
    until("a new witness", || {
        first.run(&["status"], "").stdout.contains("2 up-to-date copies and a witness")
    });
}
