//! Statements in plain words: `find users {age: {$gt: 30}} sort {age: -1} limit 5`, `insert users {name: "Ada"}`.
//!
//! Each is another way to write a call of a method, and is parsed to the tree of that call.

use bson::{Bson, doc};

use super::expression::{Source, array};
use super::syntax::{Expression, ExpressionKind, Step};
use crate::literal::{ParseError, Parser};

/// The words that start a statement, with an example each, sorted.
pub const WORDS: &[(&str, &str)] = &[
    ("aggregate", "aggregate users [{$group: {_id: \"$city\", n: {$sum: 1}}}]"),
    ("count", "count users {age: {$gt: 30}}"),
    ("delete", "delete users {age: {$lt: 18}} multi"),
    ("distinct", "distinct users city {age: {$gt: 30}}"),
    ("drop", "drop users"),
    ("explain", "explain find users {age: 30}"),
    ("find", "find users {age: {$gt: 30}} sort {age: -1} limit 5"),
    ("index", "index users {age: 1} unique"),
    ("insert", "insert users {name: \"Ada\", age: 36}"),
    ("update", "update users {name: \"Ada\"} {$set: {age: 37}} multi upsert"),
];

pub(super) fn is_word(word: &str) -> bool {
    WORDS.iter().any(|(known, _)| *known == word)
}

/// The rest of a statement, after its word and its collection.
struct Rest<'s, 't> {
    source: &'s mut Source<'t>,
    /// The position of the word.
    at: usize,
    example: &'static str,
    steps: Vec<Step>,
}

/// Parses a statement that starts with one of the [`WORDS`].
pub(super) fn statement(source: &mut Source<'_>) -> Result<Expression, ParseError> {
    let explains = source.eat_word("explain")?;
    let at = source.at()?;
    let word = source.tokens.identifier()?.unwrap_or_default();
    let example = match WORDS.iter().find(|(known, _)| *known == word) {
        Some(("explain", _)) => {
            return Err(ParseError::new(at, "explain must come before another statement, and only once"));
        }
        Some((_, example)) => example,
        None => return Err(ParseError::new(at, format!("{word:?} is not a statement; try: help"))),
    };
    let mut rest = Rest { source, at, example, steps: Vec::new() };
    let collection = rest.name(&format!("{word} needs a collection"))?;
    rest.call("getCollection", vec![collection]);
    if explains {
        rest.call("explain", vec![Expression::constant(at, "executionStats")]);
    }
    match word {
        "insert" => rest.insert()?,
        "find" => rest.find()?,
        "update" => rest.update()?,
        _ => rest.single_call(word)?,
    }
    let database = Box::new(Expression { at, kind: ExpressionKind::Name("db".to_owned()) });
    Ok(Expression { at, kind: ExpressionKind::Path(database, rest.steps) })
}

impl Rest<'_, '_> {
    fn call(&mut self, method: &str, arguments: Vec<Expression>) {
        self.steps.push(Step::Method(self.at, method.to_owned(), arguments));
    }

    fn error(&self, message: &str) -> ParseError {
        self.source.tokens.error(format!("{message}: {}", self.example))
    }

    fn single_call(&mut self, word: &str) -> Result<(), ParseError> {
        let (method, arguments) = match word {
            "delete" => {
                let filter = self.value('{', "expected a filter {..}")?;
                (if self.flags(&["multi"])?.is_empty() { "deleteOne" } else { "deleteMany" }, vec![filter])
            }
            "count" => ("countDocuments", self.filter()?),
            "aggregate" => (word, vec![self.value('[', "aggregate needs a pipeline")?]),
            "distinct" => (word, [vec![self.name("distinct needs a field")?], self.filter()?].concat()),
            "index" => {
                let keys = self.value('{', "expected its keys {..}")?;
                let options = if self.flags(&["unique"])?.is_empty() {
                    doc! {}
                } else {
                    doc! { "unique": true }
                };
                ("createIndex", vec![keys, Expression::constant(self.at, options)])
            }
            _ => (word, Vec::new()),
        };
        self.call(method, arguments);
        Ok(())
    }

    fn insert(&mut self) -> Result<(), ParseError> {
        let mut documents = Vec::new();
        while let Some('{' | '[') = self.source.tokens.peek()? {
            match self.source.operand()? {
                Expression { at, kind: ExpressionKind::Constant(Bson::Array(many)) } => {
                    documents.extend(many.into_iter().map(|document| Expression::constant(at, document)));
                }
                Expression { kind: ExpressionKind::Array(many), .. } => documents.extend(many),
                document => documents.push(document),
            }
            self.source.tokens.eat(',')?;
        }
        if !self.source.is_at_end()? {
            return Err(self.error("insert takes documents"));
        }
        if documents.is_empty() {
            return Err(self.error("insert needs a document"));
        }
        self.call("insertMany", vec![Expression { at: self.at, kind: array(documents) }]);
        Ok(())
    }

    fn find(&mut self) -> Result<(), ParseError> {
        let filter = self.filter()?;
        self.call("find", filter);
        loop {
            let (at, (option, _)) = (self.source.at()?, self.source.next_word()?);
            let method = match option {
                "sort" | "limit" | "skip" | "hint" | "table" => option,
                "projection" | "project" | "fields" => "projection",
                _ if option.is_empty() || self.source.is_at_end()? => return Ok(()),
                _ => {
                    let known = "sort, limit, skip, projection, hint, table";
                    return Err(ParseError::new(
                        at,
                        format!("find has no option {option}; the options are {known}"),
                    ));
                }
            };
            self.source.eat_word(option)?;
            let arguments = if method == "table" { Vec::new() } else { vec![self.source.expression()?] };
            self.call(method, arguments);
        }
    }

    fn update(&mut self) -> Result<(), ParseError> {
        let filter = self.value('{', "expected a filter {..}")?;
        if !matches!(self.source.tokens.peek()?, Some('{' | '[')) {
            return Err(self.error("update needs a filter and what to change"));
        }
        let change = self.source.operand()?;
        let replaces = match &change.kind {
            ExpressionKind::Constant(Bson::Document(fields)) => {
                !fields.keys().any(|name| name.starts_with('$'))
            }
            ExpressionKind::Document(fields) => !fields.iter().any(|(name, _)| name.starts_with('$')),
            _ => false,
        };
        let flags = self.flags(&["multi", "upsert"])?;
        let method = match (flags.contains(&"multi"), replaces) {
            (true, _) => "updateMany",
            (false, true) => "replaceOne",
            (false, false) => "updateOne",
        };
        let options = if flags.contains(&"upsert") {
            doc! { "upsert": true }
        } else {
            doc! {}
        };
        self.call(method, vec![filter, change, Expression::constant(self.at, options)]);
        Ok(())
    }

    /// Parses words without a value, in any order.
    fn flags(&mut self, known: &[&'static str]) -> Result<Vec<&'static str>, ParseError> {
        let mut found = Vec::new();
        loop {
            let (at, (word, _)) = (self.source.at()?, self.source.next_word()?);
            match known.iter().find(|flag| **flag == word) {
                Some(flag) => found.push(*flag),
                None if word.is_empty() || self.source.is_at_end()? => return Ok(found),
                None => {
                    return Err(ParseError::new(
                        at,
                        format!("{word}: expected {} or the end", known.join(", ")),
                    ));
                }
            }
            self.source.eat_word(word)?;
        }
    }

    /// Parses a value that starts with `bracket`.
    fn value(&mut self, bracket: char, missing: &str) -> Result<Expression, ParseError> {
        if self.source.tokens.peek()? == Some(bracket) {
            self.source.operand()
        } else {
            Err(self.error(missing))
        }
    }

    /// Parses a document, if one follows.
    fn filter(&mut self) -> Result<Vec<Expression>, ParseError> {
        Ok(if self.source.tokens.peek()? == Some('{') { vec![self.source.operand()?] } else { Vec::new() })
    }

    fn name(&mut self, missing: &str) -> Result<Expression, ParseError> {
        let name = if self.source.is_at_end()? { None } else { dotted(&mut self.source.tokens)? };
        Ok(Expression::constant(self.at, name.ok_or_else(|| self.error(missing))?))
    }
}

/// Parses the name of a collection or a field: identifiers joined by dots, or any name in quotes.
fn dotted(parser: &mut Parser<'_>) -> Result<Option<String>, ParseError> {
    if let Some('"' | '\'') = parser.peek()? {
        return parser.string().map(Some);
    }
    let Some(first) = parser.identifier()? else {
        return Ok(None);
    };
    let mut name = first.to_owned();
    while parser.eat('.')? {
        let Some(part) = parser.identifier()? else {
            return Err(parser.error("expected a name after '.'"));
        };
        name.push('.');
        name.push_str(part);
    }
    Ok(Some(name))
}
