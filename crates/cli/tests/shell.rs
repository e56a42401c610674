//! The shell as a program: goldenscripts of statements that run on a node, and scripts of unusual size.
//!
//! A line `> text` is the argument of `--eval`, with `¶` for a line break. The tags `file` and `pipe` pass it in these ways, and other tags
//! are options. The output is what the shell prints, and its exit code unless that is 0.

use std::error::Error;

use goldenscript::{Command, Context};

use crate::process::{NodeProcess, run, run_with};
use crate::scripts::run_all;

#[test]
fn statements_pass_their_scripts_on_a_node() {
    run_all("shell", &mut Shell(NodeProcess::start(&["--name", "n1"]), "shell"));
}

#[test]
fn statements_of_mongosh_pass_their_scripts_on_a_node() {
    run_all("mongosh", &mut Shell(NodeProcess::start(&[]), "mongosh"));
}

/// A node, and the subcommand.
struct Shell(NodeProcess, &'static str);

impl goldenscript::Runner for Shell {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let (text, path) = (command.name.replace('¶', "\n"), self.0.files().path("js"));
        let file = path.to_str().ok_or("the path is not UTF-8")?;
        let mut arguments = vec![self.1.to_owned(), self.0.uri()];
        let options = context.tags.iter().filter(|tag| !matches!(tag.as_str(), "file" | "pipe"));
        arguments.extend(options.map(|option| format!("--{option}")));
        if context.tags.contains("file") {
            std::fs::write(file, &text)?;
            arguments.push(file.to_owned());
        } else if !context.tags.contains("pipe") {
            arguments.extend(["--eval".to_owned(), text.clone()]);
        }
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        let end = match context.tags.contains("pipe") {
            true => run(&arguments, &text),
            false => run_with(&[("TZ", "Europe/Berlin")], &arguments),
        };
        let mut lines = Vec::from_iter(
            end.stdout.lines().chain(end.stderr.lines()).map(|line| line.replace(file, "script.js")),
        );
        lines.extend((end.code != 0).then(|| format!("exit code {}", end.code)));
        Ok(lines.join("\n"))
    }
}

#[test]
fn long_expressions_are_computed_and_deep_ones_are_refused() {
    let offline = |text: &str| run(&["shell", "--nodb"], text);
    assert_eq!(offline(&format!("0{}", " + 1".repeat(50_000))).stdout, "50000\n");
    assert_eq!(offline(&format!("[\n{}].length", "{a: 'b'},\n".repeat(50_000))).stdout, "50000\n");
    assert_eq!(offline(&format!("x = 1; {}x{}.length", "[".repeat(240), "]".repeat(240))).stdout, "1\n");
    let nested = |open: &str, close: &str| format!("{}1{}", open.repeat(20_000), close.repeat(20_000));
    for text in [
        nested("(", ")"),
        nested("!", ""),
        nested("2 ** ", ""),
        nested("1 ? 1 : ", ""),
        nested("if (1) {", "}"),
        nested("print({a: ", "})"),
        format!("x = 1; {} x", "x = [x]; ".repeat(300)),
    ] {
        let end = offline(&text);
        assert!(end.code == 1 && end.stderr.contains("levels deep"), "{}", end.stderr);
    }
}

#[test]
fn a_script_that_exhausts_a_budget_ends_with_an_error() {
    for name in ["shell", "mongosh"] {
        for (text, message) in [
            ("function f() { f() } f()", "call stack"),
            ("const o = {get a() { return bsonsize(o) }}; o.a", "call stack"),
            ("const all = []; for (;;) all.push(new ArrayBuffer(100000))", "16 MiB"),
            ("let list; for (;;) list = {list}", "16 MiB"),
            ("let a = [1]; for (let i = 0; i < 60; i++) a = [a, a]; bsonsize({a})", "too large"),
            ("bsonsize({a: new Array(2 ** 32 - 1)})", "too large"),
            ("const a = {}; a.b = [a]; bsonsize(a)", "circular"),
            ("await new Promise(() => {})", "nothing will resolve"),
        ] {
            let end = run_with(&[("PSDB_SHELL_MEMORY_MIB", "16")], &[name, "--nodb", "--eval", text]);
            assert!(end.code == 1 && end.stderr.contains(message), "{name}: {text}: {}", end.stderr);
        }
    }
}

#[test]
fn local_time_needs_no_zone_files() {
    let text = "const d = new Date(2024, 6, 1); print(d.toISOString(), d.getHours(), d.getTimezoneOffset())";
    for name in ["shell", "mongosh"] {
        let end = run_with(
            &[("TZ", "Europe/Berlin"), ("TZDIR", "/nonexistent")],
            &[name, "--nodb", "--eval", text],
        );
        assert_eq!(end.stdout, "2024-06-30T22:00:00.000Z 0 -120\n", "{name}: {}", end.stderr);
    }
}

#[test]
fn an_empty_address_is_not_the_default_one() {
    for end in
        [run(&["shell", "", "--eval", "1"], ""), run_with(&[("PSDB_URI", "")], &["shell", "--eval", "1"])]
    {
        assert!(end.code == 2 && end.stderr.contains("is empty"), "{}", end.stderr);
    }
}
