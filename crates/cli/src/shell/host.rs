//! All that a script can do outside of the engine, as functions from BSON to BSON. A function blocks the engine's thread until it is done.
//!
//! Always holds: after `quit`, Ctrl-C or a failure that ends the script, no further function is run for it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write;
use std::rc::Rc;
use std::time::Duration;

use bson::{Bson, Document, doc};
use client::{Client, ClientError, ConnectionString};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::cursor::Cursor;
use super::method::{self, Action, Arguments, Owner};
use super::perform::{self, Performed};
use super::rewrite::{Rules, rewrite};
use super::server::{OpenTransaction, Server};
use super::value::{Collection, Ending, Stop, as_number};
use super::{Dialect, help, system};
use crate::failure::Failure;
use crate::literal::print::printable;
use crate::{connection, waiting};

/// The connection of the command line.
const FIRST_LINK: LinkId = LinkId(0);
/// How long the end of the shell waits for open transactions to abort. After that, they expire on the server.
const ABORT_TIME_MAX: Duration = Duration::from_secs(2);

/// How a script names a connection or a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinkId(pub(super) i32);

pub(super) struct Host {
    pub(super) dialect: Dialect,
    /// The memory of the engine. One value that leaves the engine may have as much.
    pub(super) memory_bytes: usize,
    /// True from Ctrl-C until the next statement.
    pub(super) cancelled: watch::Sender<bool>,
    pub(super) ending: RefCell<Option<Ending>>,
    output: RefCell<Box<dyn Write>>,
    connections: RefCell<BTreeMap<LinkId, Rc<dyn Server>>>,
    transactions: RefCell<BTreeMap<LinkId, Rc<OpenTransaction>>>,
    last_link: Cell<LinkId>,
}

impl Host {
    pub(super) fn new(
        server: Rc<dyn Server>,
        output: Box<dyn Write>,
        dialect: Dialect,
        memory_bytes: usize,
    ) -> Host {
        Host {
            dialect,
            memory_bytes,
            cancelled: watch::Sender::new(false),
            ending: RefCell::default(),
            output: RefCell::new(output),
            connections: RefCell::new([(FIRST_LINK, server)].into()),
            transactions: RefCell::default(),
            last_link: Cell::new(FIRST_LINK),
        }
    }

    /// Whether the running script must end.
    pub(super) fn is_ending(&self) -> bool {
        if *self.cancelled.borrow() {
            self.ending.borrow_mut().get_or_insert_with(|| Ending::Failure(cancellation()));
        }
        self.ending.borrow().is_some()
    }

    /// Waits for a future. Ctrl-C drops it, and the server ends a read whose client disconnects.
    fn wait<T, E: Into<Stop>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, Stop> {
        let mut cancelled = self.cancelled.subscribe();
        Handle::current().block_on(async {
            tokio::select! {
                done = work => done.map_err(Into::into),
                _ = cancelled.wait_for(|is_cancelled| *is_cancelled) => Err(cancellation().into()),
            }
        })
    }

    /// The same for a request. In `psdb shell`, a server that does not answer ends the script.
    fn request<T, E: Into<Stop>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, Stop> {
        self.wait(work).map_err(|stop| match (stop, self.dialect) {
            (Stop::Request(error @ (ClientError::Lost(_) | ClientError::Unreachable(_))), Dialect::Psdb) => {
                Failure::from(error).into()
            }
            (stop, _) => stop,
        })
    }

    pub(super) fn server(&self, link: LinkId) -> Result<Rc<dyn Server>, String> {
        match self.transactions.borrow().get(&link) {
            Some(transaction) => Ok(transaction.clone()),
            None => self
                .connections
                .borrow()
                .get(&link)
                .cloned()
                .ok_or_else(|| "the connection was closed".to_owned()),
        }
    }

    pub(super) fn write(&self, text: &str) -> Result<(), Failure> {
        let mut output = self.output.borrow_mut();
        output.write_all(text.as_bytes())?;
        Ok(output.flush()?)
    }

    /// Calls a method of the tables. `target` has the `owner`, the `link`, and the fields of a [`Collection`].
    pub(super) fn method(
        &self,
        target: &Document,
        name: &str,
        arguments: Vec<Bson>,
    ) -> Result<Performed, Stop> {
        let text = |field| target.get_str(field).ok().map(str::to_owned);
        let receiver = Collection {
            database: text("database").unwrap_or_default(),
            name: text("name").unwrap_or_default(),
            verbosity: text("verbosity"),
        };
        let server = self.server(LinkId(target.get_i32("link").map_err(|error| error.to_string())?))?;
        let owner = Owner::named(target.get_str("owner").unwrap_or_default())?;
        let action = method::call(owner, Arguments::new(name, arguments, self.dialect, receiver.clone()))?;
        self.request(perform::action(server, receiver, action))
    }

    /// Calls a method of a cursor, or reads from it.
    pub(super) fn cursor_method(
        &self,
        cursor: &mut Cursor,
        name: &str,
        arguments: Vec<Bson>,
    ) -> Result<Document, Stop> {
        match name {
            "read" => self.request(cursor.read()),
            "close" => self.wait(async {
                cursor.close().await;
                Ok::<_, Stop>(Document::new())
            }),
            _ => match method::call(
                Owner::Cursor,
                Arguments::new(name, arguments, self.dialect, Collection::default()),
            )? {
                Action::Cursor(action) => self.request(perform::on_cursor(cursor, action)),
                _ => Err(format!("{name} is no method of a cursor").into()),
            },
        }
    }

    /// Calls any other function by its name.
    pub(super) fn call(&self, name: &str, arguments: &[Bson]) -> Result<Bson, Stop> {
        match (name, arguments) {
            ("write", [Bson::String(text)]) => self.write(text)?,
            ("warn", [Bson::String(text)]) => _ = std::io::stderr().write_all(printable(text).as_bytes()),
            ("quit", [code]) => {
                let code = as_number(code).filter(|code| (0.0..256.0).contains(code));
                return Err(Stop::End(Ending::Exit(
                    code.ok_or_else(|| "quit takes an exit code from 0 to 255".to_owned())? as u8,
                )));
            }
            ("sleep", [ms]) => self.wait(async {
                tokio::time::sleep(Duration::from_millis(as_number(ms).unwrap_or(0.0) as u64)).await;
                Ok::<_, Stop>(())
            })?,
            ("help", [topic]) => return Ok(help::text(topic.as_str(), self.dialect).into()),
            ("helpOn", [Bson::String(owner)]) => return Ok(help::list(Owner::named(owner)?).into()),
            ("methods", [Bson::String(owner)]) => {
                return Ok(Owner::named(owner)?.methods().iter().map(|method| method.name).collect());
            }
            ("rewrite", [Bson::String(text), Bson::String(path)]) => {
                let program = rewrite(text, Rules { dialect: self.dialect, ..Rules::default() });
                let program = program.map_err(|error| format!("{path}: {}", error.render(text)))?;
                return Ok(doc! { "code": program.code, "awaits": program.awaits }.into());
            }
            ("connect", [Bson::String(uri)]) => {
                let mut options = connection::prompted_options(uri).map_err(|failure| failure.message)?;
                options.waits_for_start = uri.to_lowercase().contains("serverselectiontimeoutms=");
                return self.connect(self.new_link(), options);
            }
            ("link", [Bson::Int32(link), Bson::String(name), rest @ ..]) => {
                return self.on_link(LinkId(*link), name, rest);
            }
            _ => return system::call(name, arguments),
        }
        Ok(Bson::Null)
    }

    fn on_link(&self, link: LinkId, name: &str, arguments: &[Bson]) -> Result<Bson, Stop> {
        let options = || Ok::<_, Stop>(self.server(link)?.client()?.options().clone());
        match (name, arguments) {
            ("database", []) => return Ok(options().ok().and_then(|options| options.database).into()),
            ("hosts", []) => return Ok(options()?.hosts.iter().map(ToString::to_string).collect()),
            ("readPreference", []) => return Ok(options()?.read_preference.into()),
            ("readPreference", [Bson::String(mode)]) => {
                let mut options = options()?;
                options.read_preference = Some(mode.clone());
                return self.connect(link, options);
            }
            ("auth", [Bson::String(database), Bson::String(user), Bson::String(password)]) => {
                let mut options = options()?;
                options.set_credentials(database.clone(), user.clone(), password.clone());
                options.wait_observer = Some(waiting::observer(&options));
                return self.connect(link, options);
            }
            ("close", []) => drop(self.connections.borrow_mut().remove(&link)),
            ("begin", [Bson::Boolean(is_repeated)]) => {
                let (transaction, link) =
                    (OpenTransaction::new(self.server(link)?.client()?, *is_repeated), self.new_link());
                self.transactions.borrow_mut().insert(link, Rc::new(transaction));
                return Ok(link.0.into());
            }
            ("commit" | "abort", []) => {
                let transaction = self
                    .transactions
                    .borrow_mut()
                    .remove(&link)
                    .ok_or_else(|| "no transaction is open".to_owned())?;
                self.request(async {
                    if name == "commit" {
                        return transaction.commit().await;
                    }
                    transaction.abort().await;
                    Ok(())
                })?;
            }
            _ => return Err(format!("{name} does not take these arguments").into()),
        }
        Ok(Bson::Null)
    }

    fn new_link(&self) -> LinkId {
        self.last_link.set(LinkId(self.last_link.get().0 + 1));
        self.last_link.get()
    }

    /// Gives a link a new client. After an error, the former one remains.
    fn connect(&self, link: LinkId, options: ConnectionString) -> Result<Bson, Stop> {
        let client = Client::new(options);
        self.wait(client.connect())?;
        self.connections.borrow_mut().insert(link, Rc::new(client));
        Ok(link.0.into())
    }
}

impl Drop for Host {
    /// An open transaction would block other writers until its time limit.
    fn drop(&mut self) {
        let aborts = futures::future::join_all(
            self.transactions.get_mut().values().map(|transaction| transaction.abort()),
        );
        let _ = Handle::current().block_on(tokio::time::timeout(ABORT_TIME_MAX, aborts));
    }
}

fn cancellation() -> Failure {
    Failure::refused("cancelled")
}
