//! What containers and service managers need: options of `psdb start` from the environment, `psdb ready`, and shared files.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::process::{NodeFiles, NodeProcess, run, run_with};
use crate::recover::until;

/// Variables that mean something else to other commands.
const TAKEN: [&str; 6] =
    ["PSDB_URI", "PSDB_SHELL_MEMORY_MIB", "PSDB_PASSWORD", "PSDB_LOG", "PSDB_HISTORY", "PSDB_FIRST_PASSWORD"];

/// Whether Kubernetes may set this variable for a service whose name begins with `psdb`.
fn is_injected(variable: &str) -> bool {
    let has_port =
        variable.split("_PORT_").skip(1).any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    has_port || variable.ends_with("_PORT") || variable.contains("_SERVICE_")
}

/// The options of `psdb start`, each with its help in one line.
fn options() -> Vec<(String, String)> {
    let mut options: Vec<(String, String)> = Vec::new();
    for line in run(&["start", "--help"], "").stdout.lines() {
        // Descriptions are indented further.
        let is_option = line.starts_with("  -") || line.starts_with("      --");
        match line.split_once("--").filter(|_| is_option) {
            Some((_, rest)) => {
                options.push((rest.split([' ', '[']).next().expect("a name").to_owned(), String::new()))
            }
            None if line.starts_with("Examples:") => break,
            None => {}
        }
        if let Some((_, help)) = options.last_mut() {
            help.extend(line.split_whitespace().map(|word| format!(" {word}")));
        }
    }
    options.retain(|(name, _)| name != "help" && name != "version");
    assert!(options.len() >= 30, "{options:?}");
    options
}

fn variable(option: &str) -> String {
    format!("PSDB_{}", option.to_uppercase().replace('-', "_"))
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).expect("the file exists").permissions().mode() & 0o777
}

#[test]
fn every_option_has_a_variable_that_means_nothing_else() {
    for (option, help) in options() {
        let variable = variable(&option);
        assert!(help.contains(&format!("[env: {variable}]")), "--{option} needs env = \"{variable}\":{help}");
        assert!(
            !is_injected(&variable) && !TAKEN.contains(&variable.as_str()),
            "{variable} has another meaning"
        );
    }
    assert!(
        ["PSDB_PORT", "PSDB_ADMIN_PORT", "PSDB_PORT_27017_TCP", "PSDB_SERVICE_HOST"]
            .into_iter()
            .all(is_injected)
    );
    for command in [&["start", "--help"][..], &["man"]] {
        assert!(!run_with(&[("PSDB_TOKEN", "hush")], command).stdout.contains("hush"));
    }
}

#[test]
fn a_node_takes_options_from_variables_and_ignores_empty_ones() {
    let files = NodeFiles::new();
    let authorities = files.path("authorities");
    let all: Vec<String> = options().iter().map(|(option, _)| variable(option)).collect();
    let mut variables: Vec<(&str, &str)> = all.iter().map(|variable| (variable.as_str(), "")).collect();
    variables.extend([
        ("PSDB_FIRST_PASSWORD", ""),
        ("PSDB_NAME", "from-variable"),
        ("PSDB_AUTHORITIES_FILE", authorities.to_str().expect("UTF-8")),
        ("PSDB_ENABLE_TEST_COMMANDS", "1"),
        // As an option, it would conflict with the name.
        ("PSDB_READ_ONLY", "False"),
        // The command line overrides it.
        ("PSDB_LISTEN", "nonsense:port"),
        ("PSDB_PORT", "tcp://127.0.0.1:1"),
        ("PSDB_SERVICE_HOST", "127.0.0.1"),
    ]);
    let node = NodeProcess::start_in(&files.with_variables(&variables), &[]);
    assert!(node.ok(&["node", "list"]).contains("from-variable"));
    assert_eq!(
        std::fs::read_to_string(&authorities).expect("written").trim(),
        node.ok(&["node", "ca"]).trim()
    );
    assert_eq!(mode(&authorities), 0o644);

    // This line follows the port file.
    until("the addresses in the log", || node.log().contains("other nodes on "));
    let log = node.log();
    let word_after =
        |text: &str| log.split(text).nth(1).and_then(|rest| rest.split_whitespace().next()).expect("logged");
    let admin = word_after("metrics and health on http://");
    assert_eq!(run(&["ready", admin, "--wait", "30"], "").stdout, "ready\n");
    assert_eq!(run(&["ready", node.uri().trim_start_matches("mongodb://")], "").code, 3);

    let seeds = format!("{0}, {0}", word_after("other nodes on "));
    let second =
        NodeProcess::start_in(&files.for_node("second").with_variables(&[("PSDB_JOIN", &seeds)]), &[]);
    assert!(second.ok(&["node", "list"]).contains("from-variable"));
    node.kill();
    assert_eq!(run(&["ready", admin], "").code, 3);
}

#[test]
fn a_refusal_names_the_variables_in_use() {
    let files = NodeFiles::new();
    let missing = files.path("missing/authorities");
    for (variable, value, reason) in [
        ("PSDB_AUTH", "maybe", "'maybe'"),
        ("PSDB_CACHE_BYTES", "much", "'much'"),
        ("PSDB_NODE", "n1", "--config"),
        ("PSDB_ADVERTISE", "a b", "cannot advertise"),
        ("PSDB_AUTHORITIES_FILE", missing.to_str().expect("UTF-8"), "cannot write"),
    ] {
        let refused = files.with_variables(&[(variable, value), ("PSDB_TLS", "")]).refuse();
        assert_eq!(refused.code, 2, "{}", refused.stderr);
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
        assert!(refused.stderr.ends_with(&format!("'psdb start': {variable}\n")), "{}", refused.stderr);
    }
}

#[test]
fn a_secret_is_created_once_and_no_file_is_overwritten() {
    let files = NodeFiles::new();
    let path = files.path("secret");
    let create = || run(&["config", "secret", path.to_str().expect("UTF-8")], "");
    let outputs = std::thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(create)).map(|run| run.join().expect("ends"))
    });
    assert!(outputs.iter().all(|output| output.code == 0));
    assert_eq!(outputs.iter().filter(|output| output.stdout.contains("a new secret")).count(), 1);
    assert_eq!((std::fs::read(&path).expect("written").len(), mode(&path)), (65, 0o600));
    assert_eq!(std::fs::read_dir(path.parent().expect("a folder")).expect("listed").count(), 1);

    std::fs::write(&path, "short").expect("written");
    assert_eq!(create().code, 2);
    assert_eq!(std::fs::read(&path).expect("kept"), b"short");
}
