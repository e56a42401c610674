//! The interactive shell: line editing, history, completion, highlighting and multi-line statements.
//!
//! `psdb shell` runs it when standard input is a terminal.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::Client;
use reedline::{
    ColumnarMenu, DefaultHinter, Emacs, FileBackedHistory, History, HistoryItem, KeyCode, KeyModifiers,
    MenuBuilder, Prompt, PromptEditMode, PromptHistorySearch, Reedline, ReedlineEvent, ReedlineMenu,
    SearchDirection, SearchQuery, Signal, ValidationResult, Validator, default_emacs_keybindings,
};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

use super::Dialect;
use super::complete::{Names, StatementCompleter};
use super::highlight::StatementHighlighter;
use super::rewrite::Continuation;
use super::session::{Flow, Origin, Session};
use crate::connection::{collection_names, database_names};
use crate::failure::Failure;
use crate::literal::print::printable;
use crate::{output, secrets};

const HISTORY_LINES_MAX: usize = 10_000;
const COMPLETION_MENU: &str = "completions";
/// How many documents of a collection are read for the names of their fields.
const SAMPLE_DOCUMENTS: i32 = 20;
/// How long that may delay the prompt, for all collections.
const SAMPLE_TIME_MAX: Duration = Duration::from_millis(100);
/// The same for the names of databases and collections, which cannot be read without a majority.
const NAMES_TIME_MAX: Duration = Duration::from_secs(1);

/// Reads and runs statements until the user exits.
pub fn run(session: &mut Session, is_quiet: bool) -> Result<Flow, Failure> {
    let names = Arc::new(Mutex::new(Names::default()));
    (session.view.is_interactive, session.keeps_going) = (true, false);
    session.connect()?;
    let runtime = Handle::current();
    if let Some(client) = session.client().filter(|_| !is_quiet) {
        runtime.block_on(greet(&client))?;
    }
    cancel_on_interrupt(session)?;
    let mut saved = history_file()
        .filter(|path| secrets::make_private(path).is_ok())
        .and_then(|path| FileBackedHistory::with_file(HISTORY_LINES_MAX, path).ok());
    let mut editor =
        editor(names.clone(), saved.as_ref()).with_validator(Box::new(EndValidator(session.dialect())));
    loop {
        let database = session.database();
        if let Some(client) = session.client() {
            let _ =
                runtime.block_on(tokio::time::timeout(NAMES_TIME_MAX, refresh(&client, &database, &names)));
        }
        let prompt = DatabasePrompt { database: printable(&database) };
        let line = match editor.read_line(&prompt)? {
            Signal::Success(line) => line,
            Signal::CtrlD => return Ok(Flow::Exit(0)),
            _ => continue,
        };
        if let Some(saved) = saved.as_mut().filter(|_| !secrets::is_in_statement(&line)) {
            // The shell also works without a history.
            let _ = saved.save(HistoryItem::from_command_line(&line));
            let _ = saved.sync();
        }
        session.canceller().send_replace(false);
        match session.run(&line, Origin::Typed) {
            Ok(Flow::Continue) => {}
            Ok(exit) => return Ok(exit),
            Err(failure) => output::warn(failure.message),
        }
    }
}

/// From now on, Ctrl-C ends the running statement and not the process.
fn cancel_on_interrupt(session: &Session) -> Result<(), Failure> {
    let (mut interrupts, canceller) = (signal(SignalKind::interrupt())?, session.canceller());
    tokio::spawn(async move {
        while interrupts.recv().await.is_some() {
            canceller.send_replace(true);
        }
    });
    Ok(())
}

async fn greet(client: &Client) -> Result<(), Failure> {
    let info = client.run_command("admin", bson::doc! { "buildInfo": 1 }).await?;
    let version = info.get_str("version").unwrap_or("an unknown version");
    output::say(format!(
        "connected to a server with version {version}; \"help\" shows examples, Ctrl-D exits"
    ))
}

/// The editor has a history of its own in memory, which starts with the `saved` one.
fn editor(names: Arc<Mutex<Names>>, saved: Option<&FileBackedHistory>) -> Reedline {
    let mut keys = default_emacs_keybindings();
    let tab = ReedlineEvent::UntilFound(vec![
        ReedlineEvent::Menu(COMPLETION_MENU.to_owned()),
        ReedlineEvent::MenuNext,
    ]);
    keys.add_binding(KeyModifiers::NONE, KeyCode::Tab, tab);
    let menu = ColumnarMenu::default().with_name(COMPLETION_MENU);
    let editor = Reedline::create()
        .with_completer(Box::new(StatementCompleter { names }))
        .with_highlighter(Box::new(StatementHighlighter))
        .with_hinter(Box::new(DefaultHinter::default()))
        .with_menu(ReedlineMenu::EngineCompleter(Box::new(menu)))
        .with_quick_completions(true)
        .with_edit_mode(Box::new(Emacs::new(keys)));
    let Ok(mut history) = FileBackedHistory::new(HISTORY_LINES_MAX) else { return editor };
    let earlier =
        saved.and_then(|saved| saved.search(SearchQuery::everything(SearchDirection::Forward, None)).ok());
    for item in earlier.unwrap_or_default() {
        let _ = history.save(item);
    }
    editor.with_history(Box::new(history))
}

/// The path `$PSDB_HISTORY`, or `.psdb_history` in the home directory.
fn history_file() -> Option<PathBuf> {
    let chosen = std::env::var_os("PSDB_HISTORY").map(PathBuf::from);
    chosen.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".psdb_history")))
}

/// Updates the names for completion. Ignores errors, which only affect the completion.
async fn refresh(client: &Client, database: &str, names: &Mutex<Names>) {
    let databases = database_names(client).await.unwrap_or_default();
    let mut collections = collection_names(client, database).await.unwrap_or_default();
    collections.sort();
    let mut fields = BTreeMap::new();
    let sample = async {
        for collection in &collections {
            fields.insert(
                collection.clone(),
                field_names(client, database, collection).await.unwrap_or_default(),
            );
        }
    };
    let _ = tokio::time::timeout(SAMPLE_TIME_MAX, sample).await;
    if let Ok(mut names) = names.lock() {
        *names = Names { databases, collections, fields };
    }
}

async fn field_names(client: &Client, database: &str, collection: &str) -> Option<BTreeSet<String>> {
    let command = bson::doc! { "find": collection, "limit": SAMPLE_DOCUMENTS, "singleBatch": true };
    let documents = client.open_cursor(database, command).await.ok()?.collect().await.ok()?;
    Some(documents.into_iter().flatten().map(|(name, _)| name).collect())
}

struct EndValidator(Dialect);

impl Validator for EndValidator {
    fn validate(&self, text: &str) -> ValidationResult {
        match Continuation::default().is_needed(text, self.0) {
            true => ValidationResult::Incomplete,
            false => ValidationResult::Complete,
        }
    }
}

struct DatabasePrompt {
    database: String,
}

impl Prompt for DatabasePrompt {
    fn render_prompt_left(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.database)
    }

    fn render_prompt_right(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn render_prompt_indicator(&self, _mode: PromptEditMode) -> Cow<'_, str> {
        Cow::Borrowed("> ")
    }

    fn render_prompt_multiline_indicator(&self) -> Cow<'_, str> {
        Cow::Borrowed("... ")
    }

    fn render_prompt_history_search_indicator(&self, search: PromptHistorySearch) -> Cow<'_, str> {
        Cow::Owned(format!("(search: {}) ", search.term))
    }
}
