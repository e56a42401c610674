//! A script changes nothing that does lasting harm, unless it says `--yes`.

use crate::process::{NodeProcess, run};
use crate::recover::peer;

#[test]
fn a_lower_quorum_and_the_end_of_a_confinement_take_yes() {
    let first = NodeProcess::start(&["--region", "eu", "--zone", "a"]);
    let _others =
        ["eu", "eu", "us"].map(|region| NodeProcess::start(&["--region", region, "--join", &peer(&first)]));
    first.ok(&["insert", "shop.orders", "{}"]);
    first.ok(&["placement", "shop", "--only", "eu"]);
    for (command, harm) in [
        (&["placement", "shop", "--home", "eu"][..], "it can leave eu"),
        (&["placement", "shop", "--home", "eu", "--json"], "it can leave eu"),
        (&["placement", "shop", "--reset"], "it can leave eu"),
        (&["node", "replication", "1"], "by 1 instead of 2 disks"),
    ] {
        let refused = first.run(command, "yes\n");
        let said = format!("{}{}", refused.stdout, refused.stderr);
        assert!(refused.code == 1 && said.contains(harm) && said.contains("--yes"), "{command:?}: {said}");
    }
    assert!(first.ok(&["placement", "shop"]).starts_with("Placement of shop: only eu"));
    assert!(first.ok(&["node", "replication"]).contains("factor is 3"));

    first.ok(&["placement", "shop", "--reset", "--json", "--yes"]);
    first.ok(&["node", "replication", "2"]);
    let refused = first.run(&["node", "drain", "n3", "n4"], "");
    assert!(refused.code == 1 && refused.stderr.contains("shards lose their witness"), "{}", refused.stderr);
    assert!(!first.ok(&["node", "list"]).contains("is being drained"));
    first.ok(&["node", "drain", "n4"]);
    first.ok(&["node", "remove", "n4"]);
}

#[test]
fn drains_that_are_harmful_only_together_take_yes_also_at_the_same_time() {
    let first = NodeProcess::start(&[]);
    let _others = [(); 3].map(|()| NodeProcess::start(&["--join", &peer(&first)]));
    first.ok(&["node", "replication", "2"]);
    let uri = &first.uri();
    for _ in 0..4 {
        let codes = std::thread::scope(|scope| {
            let drain = |name| scope.spawn(move || run(&["node", "drain", name, "--uri", uri], "").code);
            ["n3", "n4"].map(drain).map(|drain| drain.join().expect("ends"))
        });
        let draining = first.ok(&["node", "list"]).matches("is being drained").count();
        assert!(draining < 2 && draining == codes.iter().filter(|code| **code == 0).count(), "{codes:?}");
        first.ok(&["node", "drain", "n3", "n4", "--cancel"]);
    }
    first.ok(&["node", "drain", "n3", "n4", "--yes"]);
    assert_eq!(first.run(&["node", "drain", "n4"], "").code, 1, "a drain that has begun is judged too");
}

#[test]
fn of_two_dead_nodes_one_is_removed_without_yes_also_at_the_same_time() {
    let first = NodeProcess::start(&[]);
    let join = || NodeProcess::start(&["--join", &peer(&first)]);
    let await_text = |command: &[&str], text: &str| {
        let is_shown = |_| {
            std::thread::sleep(std::time::Duration::from_millis(250));
            first.run(command, "").stdout.contains(text)
        };
        assert!((0..240).any(is_shown), "{text}");
    };
    let (_second, third) = (join(), join());
    await_text(&["status"], "the loss of any");
    let fourth = join();
    assert_eq!(first.shell(&[], "db.adminCommand({psdbBalancer: 1, nodeDeadAfterSeconds: 5})").code, 0);
    drop((third.kill(), fourth.kill()));
    await_text(&["node", "list"], "n3 is dead");
    await_text(&["node", "list"], "n4 is dead");
    let uri = &first.uri();
    let mut codes = std::thread::scope(|scope| {
        let remove = |name| scope.spawn(move || run(&["node", "remove", name, "--uri", uri], "").code);
        ["n3", "n4"].map(remove).map(|remove| remove.join().expect("ends"))
    });
    codes.sort_unstable();
    assert_eq!(codes, [0, 1]);
    assert_eq!(first.ok(&["node", "list"]).matches("is dead").count(), 1);
}
