//! `psdb start --first-user`: one user for a new cluster, whichever nodes start, and however often.

use crate::process::{Finished, NodeFiles, NodeProcess, reserved_address, run, run_with_password};

fn as_ada(node: &NodeProcess, password: &str, arguments: &[&str]) -> Finished {
    run_with_password(password, &[arguments, &["--username", "ada", "--uri", &node.uri()]].concat())
}

fn signs_in(node: &NodeProcess, password: &str) -> bool {
    as_ada(node, password, &["count", "a.b"]).code == 0
}

#[test]
fn the_user_is_created_once_and_neither_reset_nor_restored() {
    let files = NodeFiles::new();
    let [secret, audit] = ["password", "audit"].map(|name| files.path(name).display().to_string());
    let options = ["--first-user", "ada", "--first-password-file", &secret, "--audit-log", &audit];
    std::fs::write(&secret, " pass wörd\r\n").expect("written");
    let node = NodeProcess::start_in(&files, &options);
    assert_eq!(as_ada(&node, " pass wörd", &["insert", "a.b", "{}"]).code, 0);
    assert_eq!(node.run(&["count", "a.b"], "").code, 1, "clients must sign in");
    assert!(!node.log().contains("wörd"));
    node.stop();

    std::fs::write(&secret, "other").expect("written");
    let node = NodeProcess::start_in(&files, &options);
    assert!(signs_in(&node, " pass wörd") && !signs_in(&node, "other"));
    assert_eq!(as_ada(&node, " pass wörd", &["user", "remove", "ada"]).code, 0);
    node.kill();

    let node = NodeProcess::start_in(&files, &options);
    assert!(!signs_in(&node, "other"));
    node.stop();
    let audit = std::fs::read_to_string(audit).expect("written");
    assert_eq!(audit.matches(r#""kind":"createUser""#).count(), 1, "{audit}");
}

#[test]
fn of_nodes_that_start_at_once_one_creates_the_user() {
    let files = NodeFiles::new();
    let [secret, config] = ["secret", "toml"].map(|name| files.path(name).display().to_string());
    assert_eq!(run(&["config", "secret", &secret], "").code, 0);
    let names = ["n1", "n2", "n3"];
    let addresses = names.map(|_| [reserved_address(), reserved_address()]);
    let mut text = format!("cluster_secret_file = '{secret}'\n");
    for (name, [listen, peer]) in names.iter().zip(&addresses) {
        text += &format!("[[nodes]]\nname = '{name}'\nlisten = '{listen}'\npeer = '{peer}'\n");
    }
    std::fs::write(&config, text).expect("written");
    // Each has its name as the password, which shows who has won.
    let start = |index: usize| {
        let (name, [listen, peer]) = (names[index], &addresses[index]);
        let variables = [
            ("PSDB_CONFIG", &*config),
            ("PSDB_NODE", name),
            ("PSDB_FIRST_USER", "ada"),
            ("PSDB_FIRST_PASSWORD", name),
        ];
        NodeProcess::start_in(
            &files.for_node(name).with_variables(&variables),
            &["--listen", listen, "--peer-listen", peer],
        )
    };
    let nodes = std::thread::scope(|scope| {
        [0, 1, 2].map(|index| scope.spawn(move || start(index))).map(|node| node.join().expect("starts"))
    });
    let winners = names.iter().zip(&nodes).filter(|(_, node)| node.log().contains("created the first user"));
    let winners: Vec<&str> = winners.map(|(name, _)| *name).collect();
    assert_eq!(winners.len(), 1);
    for node in &nodes {
        assert_eq!(names.into_iter().filter(|name| signs_in(node, name)).collect::<Vec<_>>(), winners);
    }

    // A later start does not wait for a majority.
    let [first, second, third] = nodes;
    drop((second, third));
    first.stop();
    assert!(start(0).log().contains("changes nothing"));
}

#[test]
fn a_user_that_could_not_sign_in_is_refused_before_the_node_starts() {
    let files = NodeFiles::new();
    let file = |name: &str, contents: &[u8]| {
        std::fs::write(files.path(name), contents).expect("written");
        files.path(name).display().to_string()
    };
    let (user, password, path) =
        (("PSDB_FIRST_USER", "ada"), "PSDB_FIRST_PASSWORD", "PSDB_FIRST_PASSWORD_FILE");
    for (variables, reason) in [
        (&[user][..], "needs a password"),
        (&[user, (password, "")], "needs a password"),
        (&[(password, "hush")], "no name"),
        (&[user, (password, "hush"), (path, &file("both", b"hush"))], "not both"),
        (&[user, (path, &file("empty", b"\n"))], "is empty"),
        (&[user, (path, &file("lines", b"hush\nhush"))], "one line"),
        (&[user, (path, &file("binary", b"hush\xff"))], "UTF-8"),
        (&[user, (path, &file("long", &[b'x'; 5000]))], "more than 4096 bytes"),
        (&[user, (path, &files.path("missing").display().to_string())], "cannot read"),
    ] {
        let refused = files.with_variables(variables).refuse();
        assert_eq!(refused.code, 2, "{}", refused.stderr);
        assert!(refused.stderr.contains(reason) && !refused.stderr.contains("hush"), "{}", refused.stderr);
    }
    assert!(!files.data().exists());
}
