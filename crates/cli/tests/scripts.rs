//! Goldenscripts for the literal parser and printer, and for the shell's statements.
//!
//! A line `> text` is the input. For a literal, the output is the value in the shell's format and as canonical Extended
//! JSON. For a statement, it is the command on the wire and how its reply is interpreted; `shell.rs` runs statements on a node. To update the outputs, run
//! `UPDATE_GOLDENFILES=1 cargo test -p psdb-cli`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Mutex;

use cli::execute::Outcome;
use cli::literal::print::{self, Palette};
use cli::literal::{json, parse};
use cli::request::Request;
use cli::shell::evaluate::{Evaluator, Scope};
use cli::shell::method::Owner;
use cli::shell::server::Server;
use cli::shell::statement;
use cli::shell::syntax::{Expression, StatementKind};
use cli::shell::value::{Stop, Value};
use client::ClientError;
use futures::FutureExt;
use futures::future::BoxFuture;
use goldenscript::{Command, Context};

#[test]
fn literals_pass_their_scripts() {
    run_all("literal", &mut Literals);
}

#[test]
fn statements_pass_their_scripts() {
    run_all("statement", &mut Statements);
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
        let statements = match statement::parse(&command.name, &mut BTreeSet::new()) {
            Ok(statements) => statements,
            Err(error) => return Ok(error.render(&command.name)),
        };
        let mut recorder = Recorder::default();
        for statement in statements {
            match statement.kind {
                StatementKind::Show(request) => drop(recorder.send(DATABASE, request)),
                StatementKind::Expression(expression) => {
                    match futures::executor::block_on(evaluate(&mut recorder, expression)) {
                        Ok(()) => {}
                        Err(Stop::Mistake(error) | Stop::Fault(error)) => {
                            recorder.note(error.render(&command.name))
                        }
                        Err(_) => return Err("the recorder refuses nothing".into()),
                    }
                }
                other => recorder.note(format!("{other:?}")),
            }
        }
        Ok(recorder.lines.into_inner()?.join("\n"))
    }
}

async fn evaluate(server: &mut Recorder, expression: Expression) -> Result<(), Stop> {
    let scope = &mut Scope { database: DATABASE.to_owned(), variables: BTreeMap::new() };
    let mut evaluator = Evaluator { server, scope, as_json: false };
    let value = evaluator.unsettled(expression).await?;
    if let Value::Cursor(cursor) = evaluator.settle(value).await? {
        cursor.lock().await.next(evaluator.server).await?;
    }
    Ok(())
}

/// The current database.
const DATABASE: &str = "test";

/// A server that notes each request, and finds nothing.
#[derive(Default)]
struct Recorder {
    lines: Mutex<Vec<String>>,
}

impl Recorder {
    fn note(&self, line: String) {
        self.lines.lock().expect("no test panics with the lock").push(line);
    }
}

impl Server for Recorder {
    fn send<'s>(
        &'s self,
        database: &'s str,
        request: Request,
    ) -> BoxFuture<'s, Result<Outcome, ClientError>> {
        let place = match request.database.as_deref().unwrap_or(database) {
            DATABASE => String::new(),
            other => format!("on {other}: "),
        };
        self.note(format!("{place}{}\n{:?}", print::document_line(&request.command), request.answer));
        std::future::ready(Ok(Outcome::Nothing)).boxed()
    }

    fn sign_in(
        &mut self,
        database: String,
        user: String,
        password: String,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        self.note(format!("sign in as {user}@{database} with {password}"));
        std::future::ready(Ok(())).boxed()
    }
}
