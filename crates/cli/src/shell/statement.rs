//! Parses statements: expressions, plain words (`find users {...}`), `use`, `show`, `help`, variables, `if` and `try`.
//!
//! As in JavaScript, a statement ends at a semicolon, or at the end of a line if the next one does not continue it.

use std::collections::BTreeSet;

use bson::{Document, doc};

use super::expression::Source;
use super::syntax::{Statement, StatementKind, unsupported};
use super::words;
use crate::literal::ParseError;
use crate::request::{self, Answer, Request};

const SHOW_USAGE: &str = "use: show dbs, collections, users, roles, profile, or indexes COLLECTION";

/// Parses all statements of a text. `variables` are those that exist before it, and then those that exist after it.
pub fn parse(text: &str, variables: &mut BTreeSet<String>) -> Result<Vec<Statement>, ParseError> {
    let mut source = Source::new(text, variables);
    if text.starts_with("#!") {
        source.eat_text(text.lines().next().unwrap_or_default().split("//").next().unwrap_or_default())?;
    }
    let statements = statements(&mut source, &mut None)?;
    source.tokens.end()?;
    Ok(statements)
}

/// The variables that end with the current block. `None` outside of blocks.
type Locals = Option<Vec<String>>;

/// Parses statements up to a closing brace or the end.
fn statements(source: &mut Source<'_>, locals: &mut Locals) -> Result<Vec<Statement>, ParseError> {
    let mut parsed = Vec::new();
    while !matches!(source.tokens.peek()?, None | Some('}')) {
        if !source.tokens.eat(';')? {
            statement(source, locals, &mut parsed)?;
        }
    }
    Ok(parsed)
}

fn statement(
    source: &mut Source<'_>,
    locals: &mut Locals,
    parsed: &mut Vec<Statement>,
) -> Result<(), ParseError> {
    let at = source.at()?;
    let kind = match source.next_word()?.0 {
        "if" => conditional(source)?,
        "try" => attempt(source)?,
        word @ ("const" | "let" | "var") => {
            source.eat_word(word)?;
            match word {
                "var" => declarations(source, &mut None, parsed)?,
                _ => declarations(source, locals, parsed)?,
            }
            return end(source);
        }
        _ => {
            let kind = simple(source)?;
            end(source)?;
            kind
        }
    };
    parsed.push(Statement { at, kind });
    Ok(())
}

fn end(source: &mut Source<'_>) -> Result<(), ParseError> {
    if source.is_at_end()? {
        return source.tokens.eat(';').map(drop);
    }
    Err(match source.tokens.peek()? {
        Some('=') => unsupported(source.at()?, "only a variable can be assigned to"),
        _ => unsupported(source.at()?, format!("expected the end, found {}", source.tokens.found())),
    })
}

/// Parses a statement that has no others in it.
fn simple(source: &mut Source<'_>) -> Result<StatementKind, ParseError> {
    let (at, (word, after)) = (source.at()?, source.next_word()?);
    let after = after.trim_start_matches([' ', '\t']);
    if !word.is_empty() && after.starts_with('=') && !after.starts_with("==") && !after.starts_with("=>") {
        source.eat_word(word)?;
        source.tokens.eat('=')?;
        let value = source.expression()?;
        source.variables.insert(word.to_owned());
        return Ok(StatementKind::Assign(word.to_owned(), value));
    }
    // A variable may be called `count`, and `count users` is still a statement.
    let has_subject = after.starts_with(|c: char| c.is_alphabetic() || matches!(c, '_' | '"' | '\''));
    let has_arguments = after.starts_with('(') && !after.starts_with("()");
    let kind = match word {
        _ if source.variables.contains(word) && !has_subject => None,
        "" if source.eat_text("\\q")? => return Ok(StatementKind::Exit),
        "" if after.starts_with('{') => {
            return Err(ParseError::new(at, "a statement does not start with '{'; try: help"));
        }
        "exit" | "quit" | "use" if has_arguments => None,
        "help" | "exit" | "quit" | "it" | "use" | "show" | "throw" => Some(keyword(source, word)?),
        _ if words::is_word(word) => Some(StatementKind::Expression(words::statement(source)?)),
        _ if word.is_empty() || source.is_known(word) || after.starts_with(['(', '.', '=']) => None,
        _ => {
            return Err(ParseError::new(at, format!("{word:?} is not a statement or a variable; try: help")));
        }
    };
    kind.map_or_else(|| source.expression().map(StatementKind::Expression), Ok)
}

fn keyword(source: &mut Source<'_>, word: &str) -> Result<StatementKind, ParseError> {
    source.eat_word(word)?;
    match word {
        "help" => Ok(StatementKind::Help(bare_word(source)?.filter(|topic| topic != "()"))),
        "it" => Ok(StatementKind::More),
        "use" => match bare_word(source)? {
            Some(database) => Ok(StatementKind::Use(database)),
            None => Err(source.tokens.error("use needs the name of a database: use shop")),
        },
        "show" => show(source).map(StatementKind::Show),
        "throw" => source.expression().map(StatementKind::Throw),
        _ => source.eat_text("()").map(|_| StatementKind::Exit),
    }
}

fn show(source: &mut Source<'_>) -> Result<Request, ParseError> {
    Ok(match source.tokens.identifier()? {
        Some("dbs" | "databases") => request::list_databases(),
        Some("collections" | "tables") => request::list_collections(),
        Some("users") => Request::new(doc! { "usersInfo": 1 }, Answer::Field("users")),
        Some("roles") => {
            Request::new(doc! { "rolesInfo": 1, "showBuiltinRoles": true }, Answer::Field("roles"))
        }
        Some("profile") => {
            request::find("system.profile", Document::new(), doc! { "sort": { "ts": -1 }, "limit": 5 })
        }
        Some("indexes") => match bare_word(source)? {
            Some(collection) => request::list_indexes(&collection),
            None => return Err(source.tokens.error("show indexes needs a collection: show indexes users")),
        },
        _ => return Err(source.tokens.error(SHOW_USAGE)),
    })
}

/// Parses a string, or the rest of the statement as one word.
fn bare_word(source: &mut Source<'_>) -> Result<Option<String>, ParseError> {
    if source.is_at_end()? {
        return Ok(None);
    }
    let rest = source.tokens.rest();
    if rest.starts_with(['"', '\'']) {
        return source.tokens.string().map(Some);
    }
    let line = rest.split([';', '\n', '}']).next().unwrap_or_default();
    let word =
        ["//", "/*"].iter().fold(line, |line, comment| line.split(comment).next().unwrap_or_default()).trim();
    source.eat_text(word)?;
    Ok(Some(word.to_owned()))
}

/// Whether a text lacks what follows an operator, `if (..)` or `try {..}`. Plain words that lack an argument are a mistake instead.
pub(super) fn is_unfinished(text: &str, mut declared: BTreeSet<String>) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric());
    let last_line = text.rsplit('\n').next().unwrap_or_default();
    let ends_with_operator =
        |code: &str| code.trim_end().ends_with(['+', '-', '*', '&', '|', '=', '?', ':', '.', ',']);
    let may_be = words.any(|word| matches!(word, "if" | "try"))
        || last_line.split("//").any(ends_with_operator)
        || ends_with_operator(text);
    may_be && parse(text, &mut declared).is_err_and(|error| error.offset == text.len())
}

/// Parses `a = 1, b` after `const`, `let` or `var`.
fn declarations(
    source: &mut Source<'_>,
    locals: &mut Locals,
    parsed: &mut Vec<Statement>,
) -> Result<(), ParseError> {
    loop {
        let (at, name) = (source.at()?, variable_name(source)?);
        let kind = match source.tokens.eat('=')? {
            true => StatementKind::Assign(name.clone(), source.expression()?),
            false => StatementKind::Declare(name.clone()),
        };
        declare(source, at, &name, locals)?;
        parsed.push(Statement { at, kind });
        if !source.tokens.eat(',')? {
            return Ok(());
        }
    }
}

fn variable_name(source: &mut Source<'_>) -> Result<String, ParseError> {
    let at = source.at()?;
    source
        .tokens
        .identifier()?
        .map(str::to_owned)
        .ok_or_else(|| unsupported(at, "expected the name of a variable"))
}

/// A session has one variable of each name, so a block may not hide another one.
fn declare(source: &mut Source<'_>, at: usize, name: &str, locals: &mut Locals) -> Result<(), ParseError> {
    let is_new = source.variables.insert(name.to_owned()) && name != "db";
    match locals {
        Some(_) if !is_new => {
            return Err(unsupported(at, format!("{name} exists already, and a block cannot hide it")));
        }
        Some(locals) => locals.push(name.to_owned()),
        None => {}
    }
    Ok(())
}

/// Parses statements in braces, or a single one. `locals` end with them.
fn block(source: &mut Source<'_>, mut locals: Locals) -> Result<Vec<Statement>, ParseError> {
    source.enter()?;
    locals.get_or_insert_default();
    let mut parsed = Vec::new();
    if source.tokens.eat('{')? {
        parsed = statements(source, &mut locals)?;
        source.tokens.expect('}')?;
    } else {
        statement(source, &mut locals, &mut parsed)?;
    }
    for name in locals.unwrap_or_default() {
        source.variables.remove(&name);
    }
    source.leave();
    Ok(parsed)
}

fn conditional(source: &mut Source<'_>) -> Result<StatementKind, ParseError> {
    source.eat_word("if")?;
    source.tokens.expect('(')?;
    let condition = source.expression()?;
    source.tokens.expect(')')?;
    let then = block(source, None)?;
    let otherwise = if source.eat_word("else")? { block(source, None)? } else { Vec::new() };
    Ok(StatementKind::If(condition, then, otherwise))
}

fn attempt(source: &mut Source<'_>) -> Result<StatementKind, ParseError> {
    source.eat_word("try")?;
    let body = block(source, None)?;
    if !source.eat_word("catch")? {
        return Err(unsupported(source.at()?, "expected catch after the block of try"));
    }
    let (mut name, mut locals) = (None, Some(Vec::new()));
    if source.tokens.eat('(')? {
        let at = source.at()?;
        let name = name.insert(variable_name(source)?);
        declare(source, at, name, &mut locals)?;
        source.tokens.expect(')')?;
    }
    let handler = block(source, locals)?;
    match source.next_word()?.0 {
        "finally" => Err(unsupported(source.at()?, "there is no 'finally'")),
        _ => Ok(StatementKind::Try(body, name, handler)),
    }
}
