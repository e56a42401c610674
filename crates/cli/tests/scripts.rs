//! Goldenscripts for the literal parser and printer, and for the shell's statements.
//!
//! A line `> text` is the input. For a literal, the output is the value in the shell's format and as canonical Extended
//! JSON. For a statement, it is the command on the wire and how its reply is interpreted; `shell.rs` runs statements on a node. To update the outputs, run
//! `UPDATE_GOLDENFILES=1 cargo test -p psdb-cli`.

use std::cell::RefCell;
use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::rc::Rc;

use cli::execute::Outcome;
use cli::literal::print::{self, Palette};
use cli::literal::{json, parse};
use cli::request::Request;
use cli::shell::Dialect;
use cli::shell::method::Owner;
use cli::shell::server::{Sent, Server};
use cli::shell::session::{Origin, Session, on_own_thread};
use futures::FutureExt;
use goldenscript::{Command, Context};

#[test]
fn literals_pass_their_scripts() {
    run_all("literal", &mut Literals);
}

#[tokio::test]
async fn statements_pass_their_scripts() {
    let scripts = on_own_thread(|| {
        run_all("statement", &mut Statements);
        Ok(())
    });
    scripts.await.expect("the scripts pass");
}

#[test]
fn the_tables_of_methods_are_sorted() {
    for owner in Owner::ALL {
        assert!(owner.methods().is_sorted_by(|first, second| first.name < second.name), "{owner:?}");
    }
}

pub(crate) fn run_all(area: &str, runner: &mut impl goldenscript::Runner) {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/scripts").join(area);
    let entries = std::fs::read_dir(&directory).expect("the scripts' directory exists");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a readable entry").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {}", directory.display());
    for path in paths {
        goldenscript::run(runner, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

struct Literals;

impl goldenscript::Runner for Literals {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let value = match parse(&command.name) {
            Ok(value) => value,
            Err(error) => return Ok(error.render(&command.name)),
        };
        if context.tags.contains("narrow") {
            return Ok(print::pretty(&value, 40, Palette::plain()));
        }
        let mut out = print::line(&value);
        write!(out, "\n{}", json::line(&value, json::Form::Canonical))?;
        if context.tags.contains("relaxed") {
            write!(out, "\n{}", json::line(&value, json::Form::Relaxed))?;
        }
        Ok(out)
    }
}

struct Statements;

impl goldenscript::Runner for Statements {
    type Command = Command;

    fn run(&mut self, command: &Command, _context: &Context) -> Result<String, Box<dyn Error>> {
        let recorder = Rc::new(Recorder::default());
        let session = Session::with(recorder.clone(), Box::new(std::io::sink()), Dialect::Psdb);
        if let Err(failure) = session.and_then(|mut session| session.run(&command.name, Origin::Typed)) {
            recorder.note(failure.message);
        }
        Ok(recorder.lines.take().join("\n"))
    }
}

/// The current database.
const DATABASE: &str = "test";

/// A server that notes each request, and finds nothing.
#[derive(Default)]
struct Recorder {
    lines: RefCell<Vec<String>>,
}

impl Recorder {
    fn note(&self, line: String) {
        self.lines.borrow_mut().push(line);
    }
}

impl Server for Recorder {
    fn send<'s>(&'s self, database: &'s str, request: Request) -> Sent<'s> {
        let place = match request.database.as_deref().unwrap_or(database) {
            DATABASE => String::new(),
            other => format!("on {other}: "),
        };
        self.note(format!("{place}{}\n{:?}", print::document_line(&request.command), request.answer));
        std::future::ready(Ok(Outcome::Nothing)).boxed_local()
    }
}
