//! Evaluates expressions: computes with data, and sends the requests of methods.
//!
//! Always holds: a request is sent in the order of the text. Only a cursor waits, for the methods that follow it. When it leaves its
//! expression, it is *settled*: it is read if it stands for a finished value, and run if it writes.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::Arc;
use std::time::Duration;
use std::vec::IntoIter;

use bson::{Bson, Document, doc};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::Mutex;

use super::arithmetic::{self, from_count};
use super::cursor::Cursor;
use super::method::{self, Action, Arguments, CursorAction, Owner};
use super::server::Server;
use super::syntax::{Expression, ExpressionKind, Operator, Sign, Step, unsupported};
use super::value::{self, Collection, Stop, Value};
use super::{builtin, help};
use crate::connection::ask_secret;
use crate::literal::ParseError;
use crate::output;
use crate::request::Request;

/// What statements leave for later ones.
pub struct Scope {
    /// The current database.
    pub database: String,
    /// The variables.
    pub variables: BTreeMap<String, Value>,
}

/// Evaluates expressions in a scope.
pub struct Evaluator<'s> {
    /// Where requests go.
    pub server: &'s mut dyn Server,
    /// The database and the variables.
    pub scope: &'s mut Scope,
    /// Whether `print` writes documents as JSON lines.
    pub as_json: bool,
}

/// A call of a method, with its evaluated arguments.
struct Call {
    at: usize,
    name: String,
    arguments: Vec<Bson>,
}

type Steps = Peekable<IntoIter<Step>>;

fn fault(at: usize) -> impl FnOnce(String) -> Stop {
    move |message| Stop::Fault(ParseError::new(at, message))
}

impl Evaluator<'_> {
    /// The settled value of an expression.
    pub(super) async fn value(&mut self, expression: Expression) -> Result<Value, Stop> {
        let value = self.unsettled(expression).await?;
        self.settle(value).await
    }

    /// See the module's comment.
    pub async fn settle(&mut self, value: Value) -> Result<Value, Stop> {
        if let Value::Cursor(cursor) = &value {
            let mut cursor = cursor.lock().await;
            if cursor.is_result() {
                return Ok(Value::of(cursor.finish(self.server).await?));
            }
            if cursor.writes() {
                cursor.has_next(self.server).await?;
            }
        }
        Ok(value)
    }

    /// The value, with the documents in place of a cursor.
    async fn read(&mut self, value: Value) -> Result<Value, Stop> {
        match value {
            Value::Cursor(cursor) => Ok(Value::of(cursor.lock().await.finish(self.server).await?)),
            other => Ok(other),
        }
    }

    /// The value of an expression that must be data.
    pub(super) async fn data(&mut self, expression: Expression) -> Result<Bson, Stop> {
        let at = expression.at;
        let value = self.unsettled(expression).await?;
        self.data_of(at, value).await
    }

    async fn data_of(&mut self, at: usize, value: Value) -> Result<Bson, Stop> {
        let data = self.read(value).await?.into_data();
        Ok(data
            .map_err(|name| ParseError::new(at, format!("{name} is not a value; call one of its methods")))?)
    }

    /// An element of a document or an array. As in `mongosh`, a missing value becomes null there.
    async fn element(&mut self, expression: Expression) -> Result<Bson, Stop> {
        if let ExpressionKind::Constant(value) = expression.kind {
            return Ok(value);
        }
        let at = expression.at;
        let value = self.value(expression).await?;
        // As the list of `$nin`, its documents would equal no value, and so every document would match.
        if matches!(value, Value::Cursor(_)) {
            return Err(ParseError::new(
                at,
                "a cursor is not a value; use toArray() for its documents, or distinct() for values",
            )
            .into());
        }
        Ok(Some(self.data_of(at, value).await?)
            .filter(|value| *value != Bson::Undefined)
            .unwrap_or(Bson::Null))
    }

    async fn arguments(&mut self, expressions: Vec<Expression>) -> Result<Vec<Bson>, Stop> {
        let mut values = Vec::with_capacity(expressions.len());
        for expression in expressions {
            values.push(self.data(expression).await?);
        }
        Ok(values)
    }

    /// The value of an expression. The caller must print or settle it.
    pub fn unsettled(
        &mut self,
        Expression { at, kind }: Expression,
    ) -> LocalBoxFuture<'_, Result<Value, Stop>> {
        // A future for each kind keeps the frames of nested expressions small.
        match kind {
            ExpressionKind::Constant(value) => std::future::ready(Ok(Value::Data(value))).boxed_local(),
            ExpressionKind::Name(name) => std::future::ready(self.named(at, name)).boxed_local(),
            ExpressionKind::Array(elements) => self.array(at, elements).boxed_local(),
            ExpressionKind::Document(fields) => self.document(at, fields).boxed_local(),
            ExpressionKind::Call(name, arguments) => self.function(at, name, arguments).boxed_local(),
            ExpressionKind::Path(first, steps) => self.path(*first, steps).boxed_local(),
            ExpressionKind::Unary(sign, operand) => self.unary(sign, *operand).boxed_local(),
            ExpressionKind::Chain(first, rest) => self.chain(*first, rest).boxed_local(),
            ExpressionKind::Conditional(parts) => async move {
                let [condition, first, second] = *parts;
                let chosen = if self.value(condition).await?.is_truthy() { first } else { second };
                self.unsettled(chosen).await
            }
            .boxed_local(),
        }
    }

    fn named(&self, at: usize, name: String) -> Result<Value, Stop> {
        match self.scope.variables.get(&name) {
            Some(value) => Ok(value.clone()),
            None if name == "db" => Ok(Value::Database(self.scope.database.clone())),
            None if builtin::OBJECTS.contains(&name.as_str()) => Ok(Value::Global(name)),
            None => Err(fault(at)(format!("{name} has no value: its assignment has failed or was skipped"))),
        }
    }

    async fn array(&mut self, at: usize, elements: Vec<Expression>) -> Result<Value, Stop> {
        let mut values = Vec::with_capacity(elements.len());
        for element in elements {
            values.push(self.element(element).await?);
        }
        builtin::container(Bson::Array(values)).map(Value::Data).map_err(fault(at))
    }

    async fn document(&mut self, at: usize, fields: Vec<(String, Expression)>) -> Result<Value, Stop> {
        let mut document = Document::new();
        for (name, value) in fields {
            document.insert(name, self.element(value).await?);
        }
        builtin::container(document.into()).map(Value::Data).map_err(fault(at))
    }

    async fn unary(&mut self, sign: Sign, operand: Expression) -> Result<Value, Stop> {
        if sign == Sign::Not {
            return Ok(Value::Data(Bson::Boolean(!self.value(operand).await?.is_truthy())));
        }
        let at = operand.at;
        arithmetic::signed(&self.data(operand).await?, sign == Sign::Minus)
            .map(Value::Data)
            .map_err(fault(at))
    }

    async fn chain(&mut self, first: Expression, rest: Vec<(Operator, Expression)>) -> Result<Value, Stop> {
        let mut left = self.value(first).await?;
        for (operator, right) in rest {
            left = match operator.stops_at(left.is_truthy(), left.is_nothing()) {
                Some(true) => left,
                Some(false) => self.value(right).await?,
                None => {
                    let (at, right) = (right.at, self.value(right).await?);
                    let [left, right] =
                        [left, right].map(|value| value.into_data().unwrap_or_else(Bson::String));
                    Value::Data(
                        operator.apply(&left, &right).map_err(|message| ParseError::new(at, message))?,
                    )
                }
            };
        }
        Ok(left)
    }

    async fn function(&mut self, at: usize, name: String, arguments: Vec<Expression>) -> Result<Value, Stop> {
        if matches!(name.as_str(), "print" | "printjson") {
            return self.print(arguments).await;
        }
        let arguments = self.arguments(arguments).await?;
        let usage = |example: &str| {
            ParseError::new(at, format!("{name} does not take these arguments; write {example}"))
        };
        match (name.as_str(), arguments.as_slice()) {
            ("quit" | "exit", []) => return Err(Stop::Exit(0)),
            ("quit" | "exit", [code, ..]) => {
                let code = arithmetic::double(code).ok().filter(|code| (0.0..256.0).contains(code));
                return Err(Stop::Exit(code.ok_or_else(|| usage("an exit code from 0 to 255"))? as u8));
            }
            ("sleep", _) => {
                let ms = arguments.first().and_then(|ms| arithmetic::double(ms).ok());
                tokio::time::sleep(Duration::from_millis(ms.ok_or_else(|| usage("sleep(1000)"))? as u64))
                    .await;
            }
            ("use", _) => {
                let database =
                    arguments.first().and_then(Bson::as_str).ok_or_else(|| usage("use(\"shop\")"))?;
                database.clone_into(&mut self.scope.database);
            }
            ("passwordPrompt", _) => return Ok(Value::Data(password(at)?.into())),
            ("ISODate" | "ObjectId" | "UUID", _) => {
                return builtin::call(&name, arguments).map(Value::Data).map_err(fault(at));
            }
            // JavaScript converts nearly anything here, so no `catch` expects the failure.
            _ => {
                return Ok(Value::Data(
                    builtin::call(&name, arguments).map_err(|message| ParseError::new(at, message))?,
                ));
            }
        }
        Ok(Value::UNDEFINED)
    }

    async fn print(&mut self, arguments: Vec<Expression>) -> Result<Value, Stop> {
        let mut parts = Vec::new();
        for argument in arguments {
            let value = self.unsettled(argument).await?;
            let data = self.read(value).await?.into_data().unwrap_or_else(Bson::String);
            parts.push(value::format(&data, self.as_json && data.as_str().is_none()));
        }
        output::say_verbatim(parts.join(" "))?;
        Ok(Value::UNDEFINED)
    }

    async fn path(&mut self, first: Expression, steps: Vec<Step>) -> Result<Value, Stop> {
        let mut value = self.unsettled(first).await?;
        let mut steps = steps.into_iter().peekable();
        while let Some(step) = steps.next() {
            value = match step {
                Step::Optional => match self.settle(value).await? {
                    value if value.is_nothing() => return Ok(Value::UNDEFINED),
                    value => value,
                },
                Step::Property(key) => {
                    let (value, at) = (self.settle(value).await?, key.at);
                    let name = arithmetic::text(&self.data(key).await?);
                    self.property(value, at, name, &mut steps).boxed_local().await?
                }
                Step::Method(_, name, arguments) if is_console_log(&value, &name) => {
                    self.print(arguments).await?
                }
                Step::Method(at, name, arguments) => {
                    let call = Call { at, name, arguments: self.arguments(arguments).await? };
                    self.method(value, call, &mut steps).boxed_local().await?
                }
            };
        }
        Ok(value)
    }

    async fn property(
        &mut self,
        value: Value,
        at: usize,
        name: String,
        rest: &mut Steps,
    ) -> Result<Value, Stop> {
        let is_last = rest.peek().is_none();
        match (value, name.as_str()) {
            (
                value @ (Value::Database(_) | Value::Collection(_) | Value::Cursor(_) | Value::Global(_)),
                "help",
            )
            | (value @ Value::Global(_), "status")
                if is_last =>
            {
                self.method(value, Call { at, name, arguments: Vec::new() }, rest).await
            }
            (Value::Database(_), _) if is_last && method::find(Owner::Database, &name).is_some() => {
                Err(method::needs_parentheses(at, &name).into())
            }
            (Value::Collection(_), _) if is_last && method::find(Owner::Collection, &name).is_some() => {
                Err(method::needs_parentheses(at, &name).into())
            }
            (Value::Database(database), _) => {
                Ok(Value::Collection(Collection { database, name, verbosity: None }))
            }
            (Value::Collection(collection), _) => Ok(Value::Collection(Collection {
                name: format!("{}.{name}", collection.name),
                ..collection
            })),
            (Value::Global(object), _) => match builtin::constant(&object, &name) {
                Some(constant) => Ok(Value::Data(constant)),
                None => Err(unsupported(at, format!("{object} has no property {name}")).into()),
            },
            (Value::Cursor(_), _) if method::find(Owner::Cursor, &name).is_some() => {
                Err(method::needs_parentheses(at, &name).into())
            }
            (Value::Cursor(_), _) if name != "length" && name.parse::<usize>().is_err() => {
                let message =
                    format!("a cursor has no field {name}; use findOne(..).{name} for one document");
                Err(ParseError::new(at, message).into())
            }
            // A variable has it too, and would be left with a cursor at its end.
            (Value::Cursor(cursor), _) if Arc::strong_count(&cursor) > 1 => Err(ParseError::new(
                at,
                format!("a cursor has no field {name}; keep its toArray() in the variable"),
            )
            .into()),
            (value, _) => {
                let data = self.read(value).await?.into_data().unwrap_or(Bson::Undefined);
                builtin::property(data, &name).map(Value::Data).map_err(fault(at))
            }
        }
    }

    async fn method(&mut self, value: Value, call: Call, rest: &mut Steps) -> Result<Value, Stop> {
        let Call { at, name, arguments } = call;
        let in_database =
            |database: &str| Collection { database: database.to_owned(), ..Collection::default() };
        let (owner, receiver) = match &value {
            Value::Database(database) => (Owner::Database, in_database(database)),
            Value::Collection(collection) => (Owner::Collection, collection.clone()),
            Value::Global(object) if object == "sh" => (Owner::Sharding, in_database("admin")),
            Value::Global(object) if object == "rs" => (Owner::ReplicaSet, in_database("admin")),
            Value::Global(object) => {
                let missing = || unsupported(at, format!("there is no {object}.{name} with these arguments"));
                let result = builtin::function(object, &name, &arguments).ok_or_else(missing)?;
                return result.map(Value::Data).map_err(fault(at));
            }
            Value::Cursor(cursor)
                if method::find(Owner::Cursor, &name).is_some() || !cursor.lock().await.is_result() =>
            {
                (Owner::Cursor, Collection::default())
            }
            _ if name == "pretty" => return Ok(value),
            _ => {
                let data = self.read(value).await?.into_data().unwrap_or(Bson::Undefined);
                let what = arithmetic::describe(&data);
                let missing = || unsupported(at, format!("{what} has no method {name} with these arguments"));
                let result = builtin::method(&data, &name, &arguments).ok_or_else(missing)?;
                return result.map(Value::Data).map_err(fault(at));
            }
        };
        let action = method::call(owner, Arguments::new(&name, arguments, at, receiver.clone()))?;
        match (action, value) {
            (Action::Cursor(action), Value::Cursor(cursor)) => self.act_on_cursor(cursor, action, at).await,
            (Action::Help, _) => Ok(Value::text(help::list(owner))),
            (action, _) => self.act(action, receiver, at, rest).await,
        }
    }

    async fn act(
        &mut self,
        action: Action,
        receiver: Collection,
        at: usize,
        rest: &mut Steps,
    ) -> Result<Value, Stop> {
        let Collection { database, verbosity, .. } = receiver;
        let action = match action {
            Action::Value(value) => return Ok(value),
            Action::Send(request, None) if request.answer.is_cursor() => {
                return Ok(Value::Cursor(Arc::new(Mutex::new(Cursor::new(database, request, verbosity)))));
            }
            other => other,
        };
        // `deleteMany({}).limit(1)` must not delete anything.
        if let Some(Step::Method(at, name, _)) = rest.peek().filter(|step| !may_follow_result(step)) {
            return Err(unsupported(
                *at,
                format!("{name}: this result has no such method, and is no cursor"),
            )
            .into());
        }
        match (action, verbosity) {
            (Action::Send(request, _), Some(verbosity)) => {
                self.send(&database, request.explained(&verbosity)).await
            }
            (Action::Send(request, convert), None) => {
                let mut value = self.send(&database, request).await?;
                if let (Some(convert), Some(data)) = (convert, value.data_mut()) {
                    *data = convert(std::mem::take(data));
                }
                Ok(value)
            }
            (Action::Bulk(bulk), None) => Ok(Value::Data(bulk.run(self.server, &database).await?.into())),
            (Action::SignIn(user, given), None) => {
                self.server.sign_in(database, user, given.map_or_else(|| password(at), Ok)?).await?;
                Ok(Value::Data(doc! { "ok": 1 }.into()))
            }
            _ => Err(ParseError::new(at, "this method cannot be explained").into()),
        }
    }

    async fn act_on_cursor(
        &mut self,
        shared: Arc<Mutex<Cursor>>,
        action: CursorAction,
        at: usize,
    ) -> Result<Value, Stop> {
        let mut cursor = shared.lock().await;
        let is_explained = cursor.verbosity.is_some();
        let data = match action {
            CursorAction::Keep => return Ok(Value::Cursor(shared.clone())),
            CursorAction::Set(field, value) => match cursor.set(field, value) {
                true => return Ok(Value::Cursor(shared.clone())),
                false => {
                    return Err(fault(at)("the cursor cannot be changed after it was read from".to_owned()));
                }
            },
            CursorAction::Present(answer) => {
                cursor.request.answer = answer;
                return Ok(Value::Cursor(shared.clone()));
            }
            CursorAction::Explain(verbosity) => {
                return self.send(&cursor.database, cursor.request.clone().explained(&verbosity)).await;
            }
            CursorAction::Count { is_limited } => {
                let missing = || ParseError::new(at, "only a find can be counted so; use itcount()");
                let request = cursor.count(is_limited).ok_or_else(missing)?;
                let request =
                    cursor.verbosity.iter().fold(request, |request, verbosity| request.explained(verbosity));
                return self.send(&cursor.database, request).await;
            }
            _ if is_explained => return Ok(Value::of(cursor.finish(self.server).await?)),
            CursorAction::Next => cursor.next(self.server).await?.map_or(Bson::Null, Bson::Document),
            CursorAction::HasNext => cursor.has_next(self.server).await?.into(),
            CursorAction::Exhaust => {
                let mut count = 0;
                while cursor.next(self.server).await?.is_some() {
                    count += 1;
                }
                from_count(count)
            }
            CursorAction::Close => {
                cursor.close().await;
                Bson::Undefined
            }
        };
        Ok(Value::Data(data))
    }

    /// Sends a request, and reads all documents if its reply is a cursor.
    pub(super) async fn send(&self, database: &str, request: Request) -> Result<Value, Stop> {
        if request.answer.is_cursor() {
            return Ok(Value::of(Cursor::new(database.to_owned(), request, None).finish(self.server).await?));
        }
        Ok(Value::of(self.server.send(database, request).await?))
    }
}

fn is_console_log(value: &Value, method: &str) -> bool {
    matches!(value, Value::Global(object) if object == "console")
        && matches!(method, "log" | "info" | "warn" | "error")
}

fn may_follow_result(step: &Step) -> bool {
    !matches!(step, Step::Method(_, name, _) if !builtin::may_be_method(name))
}

fn password(at: usize) -> Result<String, Stop> {
    match console::Term::stderr().is_term() {
        true => Ok(ask_secret("Password: ")?),
        false => {
            Err(ParseError::new(at, "there is no terminal to ask for the password; use process.env.NAME")
                .into())
        }
    }
}
