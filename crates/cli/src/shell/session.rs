//! A shell session: its current database, its variables and its open cursor. It runs statements and prints their outcome.
//!
//! The interactive shell passes it statements from the editor. A script comes from arguments, a file or a pipe, and its exit code is 0
//! only if the server was reached and every statement has succeeded.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;
use std::sync::Arc;

use bson::Bson;
use client::Client;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::Mutex;

use super::balance::{Balance, Brackets};
use super::cursor::Cursor;
use super::evaluate::{Evaluator, Scope};
use super::server::{NoServer, Server};
use super::syntax::{Statement, StatementKind};
use super::value::{self, Stop, Value};
use super::{arithmetic, help, statement};
use crate::failure::Failure;
use crate::literal::ParseError;
use crate::output;
use crate::request::Answer;
use crate::table;

/// Documents shown at a time on a terminal.
const PAGE_DOCUMENTS: usize = 20;
/// The exit code of a server that does not answer, after which no script continues.
const UNREACHABLE: u8 = 3;

/// How documents are printed.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// One line of Extended JSON for each document.
    pub json: bool,
    /// Whether to stop after each page of a long result until the user enters `it`.
    pub paged: bool,
    /// Whether a result that is a string is printed without quotes, as `mongosh` does.
    pub bare_strings: bool,
}

/// Whether the shell continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Read the next statement.
    Continue,
    /// The user exits, with this exit code.
    Exit(u8),
}

/// Where a text of statements comes from, for messages.
#[derive(Clone, Copy)]
pub enum Origin<'o> {
    /// The editor or `--eval`.
    Typed,
    /// A file of this name.
    File(&'o str),
    /// A pipe, from this line on.
    Pipe(usize),
}

/// The state between statements.
pub struct Session {
    /// The server.
    pub client: Client,
    /// The current database and the variables.
    pub scope: Scope,
    /// How documents are printed.
    pub view: View,
    /// Whether a script continues after an error.
    pub keeps_going: bool,
    /// Whether results are not printed. The last one is kept for [`Session::show_last`].
    pub is_silent: bool,
    /// `--nodb`, which stands in for the client.
    no_server: Option<NoServer>,
    has_connected: bool,
    /// The variables that the last text has left. Those of its blocks are not among them.
    declared: BTreeSet<String>,
    last: Option<Value>,
    /// The cursor that `it` continues.
    cursor: Option<Arc<Mutex<Cursor>>>,
    /// The position of the running statement in its text.
    at: usize,
    /// The number of statements after whose error the script has continued.
    failed: u64,
}

impl Session {
    /// Starts a session in the database of the connection string, or in `test`.
    pub fn new(client: Client, view: View) -> Session {
        let database = client.options().database.clone().unwrap_or_else(|| "test".to_owned());
        Session {
            client,
            scope: Scope { database, variables: BTreeMap::new() },
            view,
            keeps_going: false,
            is_silent: false,
            no_server: None,
            has_connected: false,
            declared: BTreeSet::new(),
            last: None,
            cursor: None,
            at: 0,
            failed: 0,
        }
    }

    /// Lets the session compute without a server, and refuse requests.
    pub fn go_offline(&mut self) {
        self.no_server = Some(NoServer);
    }

    /// Whether the session uses its client.
    pub fn is_online(&self) -> bool {
        self.no_server.is_none()
    }

    /// Connects unless it has. Health checks rely on a script that fails without a server, even if it only prints.
    pub async fn connect(&mut self) -> Result<(), Failure> {
        if self.is_online() && !self.has_connected {
            self.client.connect().await?;
            self.has_connected = true;
        }
        Ok(())
    }

    /// Runs statements that were typed, and prints their outcome.
    pub async fn run(&mut self, text: &str) -> Result<Flow, Failure> {
        self.run_text(text, Origin::Typed).await
    }

    /// Parses a whole text, and then runs its statements.
    pub async fn run_text(&mut self, text: &str, origin: Origin<'_>) -> Result<Flow, Failure> {
        self.scope.variables.retain(|name, _| self.declared.contains(name));
        let mut declared = self.scope.variables.keys().cloned().collect();
        let statements = match statement::parse(text, &mut declared) {
            Ok(statements) => statements,
            Err(error) => return self.stopped(error.into(), text, origin),
        };
        self.declared = declared;
        if let Origin::File(_) = origin {
            self.connect().await?;
        }
        for statement in statements {
            if !matches!(statement.kind, StatementKind::Help(_) | StatementKind::Use(_) | StatementKind::Exit)
            {
                self.connect().await?;
            }
            if let Err(stop) = self.execute(statement).await
                && let Flow::Exit(code) = self.stopped(stop, text, origin)?
            {
                return Ok(Flow::Exit(code));
            }
        }
        Ok(Flow::Continue)
    }

    /// Runs the statements of a pipe as they arrive. A statement ends with its line, unless a bracket is open or a part is
    /// missing.
    pub async fn run_pipe(&mut self, input: &mut dyn BufRead) -> Result<Flow, Failure> {
        let (mut pending, mut brackets, mut first_line) = (String::new(), Brackets::default(), 1);
        let mut is_empty = true;
        for (index, line) in input.lines().enumerate() {
            let line = line?;
            is_empty &= line.trim().is_empty();
            pending.push_str(&line);
            if brackets.read(&line) == Balance::Open
                || statement::is_unfinished(&pending, self.variable_names())
            {
                pending.push('\n');
                continue;
            }
            if let Flow::Exit(code) =
                self.run_text(&std::mem::take(&mut pending), Origin::Pipe(first_line)).await?
            {
                return Ok(Flow::Exit(code));
            }
            (brackets, first_line) = (Brackets::default(), index + 2);
        }
        if !pending.is_empty() {
            return Err(Failure::refused(format!("line {first_line}: the last statement is not complete")));
        }
        if is_empty {
            self.connect().await?;
        }
        Ok(Flow::Continue)
    }

    /// The names that the next statement may use.
    pub(super) fn variable_names(&self) -> BTreeSet<String> {
        self.scope.variables.keys().filter(|name| self.declared.contains(*name)).cloned().collect()
    }

    /// Prints the result that [`Session::is_silent`] has held back last.
    pub async fn show_last(&mut self) -> Result<(), Failure> {
        let Some(value) = self.last.take() else { return Ok(()) };
        match self.show(value).await {
            Ok(()) => Ok(()),
            Err(stop) => self.stopped(stop, "", Origin::Typed).map(drop),
        }
    }

    /// The outcome of the whole session, which ends with this flow.
    pub fn finish(&self, flow: Flow) -> Result<(), Failure> {
        match (flow, self.failed) {
            (Flow::Exit(exit_code @ 1..), _) => Err(Failure { message: String::new(), exit_code }),
            (_, 0) => Ok(()),
            (_, 1) => Err(Failure::refused("1 statement failed")),
            (_, failed) => Err(Failure::refused(format!("{failed} statements failed"))),
        }
    }

    /// Reports why a statement of `text` has stopped, and decides whether the script continues.
    fn stopped(&mut self, stop: Stop, text: &str, origin: Origin<'_>) -> Result<Flow, Failure> {
        let (at, failure) = match stop {
            Stop::Exit(code) => return Ok(Flow::Exit(code)),
            Stop::Failure(failure) => return Err(failure),
            Stop::Mistake(error) | Stop::Fault(error) => {
                (error.offset, Failure::refused(render(&error, text, origin)))
            }
            Stop::Request(error) => (self.at, Failure::from(error)),
            Stop::Thrown(value) => {
                let message = value.as_document().and_then(|error| error.get("message")).unwrap_or(&value);
                (self.at, Failure::refused(format!("uncaught error: {}", arithmetic::text(message))))
            }
        };
        let lines_before = text.get(..at).unwrap_or_default().matches('\n').count();
        let failure = match origin {
            Origin::Typed => failure,
            Origin::File(name) => failure.context(format!("{name}, line {}", lines_before + 1)),
            Origin::Pipe(first_line) => failure.context(format!("line {}", first_line + lines_before)),
        };
        if !self.keeps_going || failure.exit_code == UNREACHABLE {
            return Err(failure);
        }
        self.failed += 1;
        output::warn(failure.message);
        Ok(Flow::Continue)
    }

    fn evaluator(&mut self) -> Evaluator<'_> {
        let server: &mut dyn Server = match &mut self.no_server {
            Some(none) => none,
            None => &mut self.client,
        };
        Evaluator { server, scope: &mut self.scope, as_json: self.view.json }
    }

    fn execute_all(&mut self, statements: Vec<Statement>) -> LocalBoxFuture<'_, Result<(), Stop>> {
        async move {
            for statement in statements {
                self.execute(statement).await?;
            }
            Ok(())
        }
        .boxed_local()
    }

    async fn execute(&mut self, Statement { at, kind }: Statement) -> Result<(), Stop> {
        self.at = at;
        let value = match kind {
            StatementKind::Exit => return Err(Stop::Exit(0)),
            StatementKind::Throw(value) => return Err(Stop::Thrown(self.evaluator().data(value).await?)),
            StatementKind::Help(topic) => Value::text(help::text(topic.as_deref())),
            StatementKind::Use(database) => {
                let message = self.view.paged.then(|| Value::text(format!("switched to {database}")));
                self.scope.database = database;
                message.unwrap_or(Value::UNDEFINED)
            }
            StatementKind::More => match self.cursor.take() {
                Some(cursor) => Value::Cursor(cursor),
                None => Value::text("no more documents".to_owned()),
            },
            StatementKind::Show(request) => {
                let database = self.scope.database.clone();
                self.evaluator().send(&database, request).await?
            }
            StatementKind::Expression(expression) => self.evaluator().unsettled(expression).await?,
            StatementKind::Assign(name, value) => {
                match (self.evaluator().value(value).await?, name == "db") {
                    (Value::Database(database), true) => self.scope.database = database,
                    (_, true) => {
                        return Err(
                            ParseError::new(at, "db must be a database, as from db.getSiblingDB").into()
                        );
                    }
                    (value, false) => drop(self.scope.variables.insert(name, value)),
                }
                return Ok(());
            }
            StatementKind::Declare(name) => {
                if name != "db" {
                    self.scope.variables.entry(name).or_insert(Value::UNDEFINED);
                }
                return Ok(());
            }
            StatementKind::If(condition, then, otherwise) => {
                let holds = self.evaluator().value(condition).await?.is_truthy();
                return self.execute_all(if holds { then } else { otherwise }).await;
            }
            StatementKind::Try(body, name, handler) => return self.attempt(body, name, handler).await,
        };
        if self.is_silent {
            self.last = Some(self.evaluator().settle(value).await?);
            return Ok(());
        }
        self.show(value).boxed_local().await
    }

    async fn attempt(
        &mut self,
        body: Vec<Statement>,
        name: Option<String>,
        handler: Vec<Statement>,
    ) -> Result<(), Stop> {
        let Err(stop) = self.execute_all(body).await else { return Ok(()) };
        let error = stop.catch()?;
        self.scope.variables.extend(name.map(|name| (name, Value::Data(error))));
        self.execute_all(handler).await
    }

    async fn show(&mut self, value: Value) -> Result<(), Stop> {
        if let Value::Cursor(cursor) = &value
            && cursor.lock().await.is_stream()
        {
            return self.show_cursor(cursor).await;
        }
        match self.evaluator().settle(value).await? {
            Value::Data(Bson::Undefined) => {}
            Value::Sentence(_, sentence) => output::say(sentence)?,
            Value::Table(_, documents) if self.view.json => {
                documents.iter().try_for_each(output::json_line)?
            }
            Value::Table(_, documents) if documents.is_empty() => {}
            Value::Table(_, documents) => output::say(table::documents(&documents, output::table_width()))?,
            Value::Collection(collection) if collection.verbosity.is_some() => {
                return Err(ParseError::new(
                    self.at,
                    "explain needs a method after it, as in explain().find({})",
                )
                .into());
            }
            other => match other.into_data() {
                Ok(text @ Bson::String(_)) if !self.view.json && !self.view.bare_strings => {
                    output::say_verbatim(crate::literal::print::pretty(
                        &text,
                        output::width(),
                        output::palette(),
                    ))?
                }
                Ok(data) => output::say_verbatim(value::format(&data, self.view.json))?,
                Err(name) => output::say(name)?,
            },
        }
        Ok(())
    }

    /// Prints the next page, or all documents if paging is off, and keeps the cursor if there are more.
    async fn show_cursor(&mut self, shared: &Arc<Mutex<Cursor>>) -> Result<(), Stop> {
        let mut cursor = shared.lock().await;
        let is_paged = self.view.paged && cursor.request.answer == Answer::Documents { all: false };
        for _ in 0..if is_paged { PAGE_DOCUMENTS } else { usize::MAX } {
            match cursor.next(self.evaluator().server).await? {
                Some(document) => output::say_verbatim(value::format(&document.into(), self.view.json))?,
                None => return Ok(()),
            }
        }
        if cursor.has_more() {
            self.cursor = Some(shared.clone());
            output::say("type \"it\" for more")?;
        }
        Ok(())
    }
}

/// The message with a caret below its place. A script's line is named before the message, so the rendering gets only that line.
fn render(error: &ParseError, text: &str, origin: Origin<'_>) -> String {
    let line_start = match origin {
        Origin::Typed => 0,
        _ => text.get(..error.offset).and_then(|before| before.rfind('\n')).map_or(0, |newline| newline + 1),
    };
    ParseError::new(error.offset - line_start, &error.message)
        .render(text.get(line_start..).unwrap_or_default())
}
