//! Parses expressions, by precedence climbing. The tokens and the literals are those of [`crate::literal`].
//!
//! Documents, arrays and constructors of constants become constants here. So does every check that needs no server: a script with an
//! unknown name or with JavaScript that the language lacks is refused before its first statement runs.

use std::collections::BTreeSet;

use bson::{Bson, Document};
use protocol::literal::{construct, from_extended_json, is_name_start};

use super::arithmetic::OPERATORS;
use super::builtin::{self, FUNCTIONS, OBJECTS};
use super::syntax::{Expression, ExpressionKind, Operator, Sign, Step, unsupported};
use crate::literal::{DEPTH_MAX, ParseError, Parser};

/// JavaScript's words for what the language lacks.
const FOREIGN_WORDS: [&str; 14] = [
    "async", "break", "class", "continue", "do", "export", "for", "function", "import", "return", "switch",
    "this", "typeof", "while",
];
/// Methods that take a function.
const CALLBACK_METHODS: [&str; 6] = ["every", "filter", "forEach", "map", "reduce", "some"];
/// Operators that the language lacks, and that begin like one that it has.
const FOREIGN_OPERATORS: [&str; 11] = ["++", "--", "<<", ">>", "+=", "-=", "*=", "/=", "%=", "**=", "=>"];

/// A text that is being parsed.
pub(super) struct Source<'t> {
    text: &'t str,
    pub(super) tokens: Parser<'t>,
    /// The variables that exist at this point.
    pub(super) variables: &'t mut BTreeSet<String>,
    depth: usize,
}

impl<'t> Source<'t> {
    pub(super) fn new(text: &'t str, variables: &'t mut BTreeSet<String>) -> Source<'t> {
        Source { text, tokens: Parser::new(text), variables, depth: 0 }
    }

    /// The position of the next token.
    pub(super) fn at(&mut self) -> Result<usize, ParseError> {
        self.tokens.peek()?;
        Ok(self.tokens.position())
    }

    /// The next word, which may be empty, and the text after it. Consumes neither.
    pub(super) fn next_word(&mut self) -> Result<(&'t str, &'t str), ParseError> {
        self.at()?;
        let mut ahead = Parser::new(self.tokens.rest());
        Ok((ahead.identifier()?.unwrap_or_default(), ahead.rest()))
    }

    /// Consumes the next word if it is `wanted`.
    pub(super) fn eat_word(&mut self, wanted: &str) -> Result<bool, ParseError> {
        Ok(self.next_word()?.0 == wanted && self.tokens.identifier()?.is_some())
    }

    /// Consumes the next characters if they are `wanted`.
    pub(super) fn eat_text(&mut self, wanted: &str) -> Result<bool, ParseError> {
        self.at()?;
        let found = self.tokens.rest().starts_with(wanted);
        for character in wanted.chars().filter(|c| found && !c.is_whitespace()) {
            self.tokens.eat(character)?;
        }
        Ok(found)
    }

    /// Whether the statement can end here: at a semicolon, a closing brace, a new line or the end.
    pub(super) fn is_at_end(&mut self) -> Result<bool, ParseError> {
        if matches!(self.tokens.peek()?, None | Some(';' | '}')) {
            return Ok(true);
        }
        let mut before =
            self.text.get(..self.tokens.position()).unwrap_or_default().trim_end_matches([' ', '\t']);
        while let Some((earlier, comment)) = before.strip_suffix("*/").and_then(|rest| rest.rsplit_once("/*"))
        {
            if comment.contains('\n') {
                return Ok(true);
            }
            before = earlier.trim_end_matches([' ', '\t']);
        }
        Ok(before.ends_with('\n'))
    }

    /// Counts a level of nesting, until [`Source::leave`].
    pub(super) fn enter(&mut self) -> Result<(), ParseError> {
        self.depth += 1;
        match self.depth > DEPTH_MAX {
            true => Err(self.tokens.error(format!("nested more than {DEPTH_MAX} levels deep"))),
            false => Ok(()),
        }
    }

    pub(super) fn leave(&mut self) {
        self.depth -= 1;
    }

    pub(super) fn expression(&mut self) -> Result<Expression, ParseError> {
        self.enter()?;
        let mut expression = self.chain(0)?;
        if self.tokens.eat('?')? {
            let first = self.expression()?;
            self.tokens.expect(':')?;
            let at = expression.at;
            let parts = Box::new([expression, first, self.expression()?]);
            expression = Expression { at, kind: ExpressionKind::Conditional(parts) };
        }
        self.leave();
        Ok(expression)
    }

    /// Parses operands with the operators of at least this precedence between them.
    fn chain(&mut self, precedence_min: u8) -> Result<Expression, ParseError> {
        let first = self.unary()?;
        let mut rest = Vec::new();
        while let Some((operator, precedence)) = self.operator(precedence_min)? {
            let is_power = operator == Operator::Power;
            if is_power
                && self.text.get(first.at..).is_some_and(|text| text.starts_with('-'))
                && rest.is_empty()
            {
                return Err(ParseError::new(first.at, "a minus before ** needs parentheses"));
            }
            self.enter()?;
            // Only powers group from the right.
            rest.push((operator, self.chain(precedence + u8::from(!is_power))?));
            self.leave();
        }
        Ok(match rest.is_empty() {
            true => first,
            false => Expression { at: first.at, kind: ExpressionKind::Chain(Box::new(first), rest) },
        })
    }

    fn operator(&mut self, precedence_min: u8) -> Result<Option<(Operator, u8)>, ParseError> {
        let (at, rest) = (self.at()?, self.tokens.rest());
        if rest.starts_with([',', '}', ']', ')']) {
            return Ok(None);
        }
        match FOREIGN_OPERATORS.iter().find(|symbol| rest.starts_with(**symbol)) {
            Some(&"=>") => return Err(unsupported(at, "there are no functions")),
            Some(symbol) => return Err(unsupported(at, format!("there is no operator {symbol}"))),
            None => {}
        }
        match OPERATORS.iter().find(|(symbol, ..)| rest.starts_with(symbol)) {
            Some(&(symbol, operator, precedence)) if precedence >= precedence_min => {
                self.eat_text(symbol)?;
                Ok(Some((operator, precedence)))
            }
            _ => Ok(None),
        }
    }

    fn unary(&mut self) -> Result<Expression, ParseError> {
        // `mongosh` awaits everything by itself, and allows the word.
        self.eat_word("await")?;
        let (at, mut characters) = (self.at()?, self.tokens.rest().chars());
        let (symbol, sign) = match (characters.next(), characters.next()) {
            (Some('!'), _) => ('!', Sign::Not),
            (Some('-'), Some('-')) | (Some('+'), Some('+')) => {
                return Err(unsupported(at, "there is no ++ or --"));
            }
            // The sign is a part of the literal, whose type it does not change.
            (_, Some('0'..='9' | '.')) => return self.path(),
            (Some('-'), _) => ('-', Sign::Minus),
            (Some('+'), _) => ('+', Sign::Plus),
            _ => return self.path(),
        };
        self.tokens.eat(symbol)?;
        self.enter()?;
        let operand = Box::new(self.unary()?);
        self.leave();
        Ok(Expression { at, kind: ExpressionKind::Unary(sign, operand) })
    }

    fn path(&mut self) -> Result<Expression, ParseError> {
        let first = self.operand()?;
        let mut steps = Vec::new();
        loop {
            let is_optional = self.eat_text("?.")?;
            steps.extend(is_optional.then_some(Step::Optional));
            if self.tokens.eat('[')? {
                steps.push(Step::Property(self.expression()?));
                self.tokens.expect(']')?;
            } else if is_optional || self.tokens.eat('.')? {
                steps.push(self.named_step()?);
            } else if steps.is_empty() {
                return Ok(first);
            } else {
                return Ok(Expression { at: first.at, kind: ExpressionKind::Path(Box::new(first), steps) });
            }
        }
    }

    fn named_step(&mut self) -> Result<Step, ParseError> {
        let at = self.at()?;
        let Some(name) = self.tokens.identifier()? else {
            return Err(self.tokens.error("expected a name after '.'"));
        };
        if !self.tokens.eat('(')? {
            return Ok(Step::Property(Expression::constant(at, name)));
        }
        if CALLBACK_METHODS.contains(&name) {
            return Err(unsupported(
                at,
                format!("{name} needs a function, but a result is also printed without it"),
            ));
        }
        Ok(Step::Method(at, name.to_owned(), self.list(')')?))
    }

    /// Parses a value without operators and methods.
    pub(super) fn operand(&mut self) -> Result<Expression, ParseError> {
        let at = self.at()?;
        let kind = match self.tokens.rest().chars().next() {
            Some('{') => self.document()?,
            Some('[') => {
                self.tokens.eat('[')?;
                array(self.list(']')?)
            }
            Some('(') => return self.parenthesised(),
            Some('`') => return Err(unsupported(at, "there are no template strings, but + joins strings")),
            Some('.') if self.tokens.rest().starts_with("...") => {
                return Err(unsupported(at, "there is no ..."));
            }
            Some(first) if is_name_start(first) => self.word()?,
            _ => ExpressionKind::Constant(self.tokens.value()?),
        };
        Ok(Expression { at, kind })
    }

    fn parenthesised(&mut self) -> Result<Expression, ParseError> {
        let at = self.at()?;
        let after = self.tokens.rest().split_once(')').map_or("", |(_, after)| after);
        if after.trim_start().starts_with("=>") {
            return Err(unsupported(at, "there are no functions"));
        }
        self.tokens.eat('(')?;
        let inner = self.expression()?;
        self.tokens.expect(')')?;
        Ok(Expression { at, ..inner })
    }

    /// Parses expressions up to `close`. A trailing comma is allowed.
    fn list(&mut self, close: char) -> Result<Vec<Expression>, ParseError> {
        let mut values = Vec::new();
        while !self.tokens.eat(close)? {
            values.push(self.expression()?);
            self.separator(close)?;
        }
        Ok(values)
    }

    fn separator(&mut self, close: char) -> Result<(), ParseError> {
        if self.tokens.eat(',')? || self.tokens.peek()? == Some(close) {
            return Ok(());
        }
        let found = self.tokens.found();
        Err(self.tokens.error(format!("expected ',' or '{close}', found {found}")))
    }

    fn document(&mut self) -> Result<ExpressionKind, ParseError> {
        let start = self.at()?;
        self.tokens.expect('{')?;
        let (mut fields, mut names) = (Vec::new(), BTreeSet::new());
        while !self.tokens.eat('}')? {
            let (at, name) = (self.at()?, self.field_name()?);
            if !names.insert(name.clone()) {
                return Err(ParseError::new(at, format!("field {name:?} appears twice")));
            }
            let value = if self.variables.contains(&name) && matches!(self.tokens.peek()?, Some(',' | '}')) {
                Expression { at, kind: ExpressionKind::Name(name.clone()) }
            } else {
                self.tokens.expect(':')?;
                self.expression()?
            };
            fields.push((name, value));
            self.separator('}')?;
        }
        document(fields).map_err(|message| ParseError::new(start, message))
    }

    fn field_name(&mut self) -> Result<String, ParseError> {
        let (at, rest) = (self.at()?, self.tokens.rest());
        match rest.chars().next() {
            Some('"' | '\'') => match self.tokens.string()? {
                name if name.contains('\0') => {
                    Err(ParseError::new(at, "a field name must not contain a NUL character"))
                }
                name => Ok(name),
            },
            Some('0'..='9') => {
                let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
                self.eat_text(&digits)?;
                Ok(digits)
            }
            Some('[' | '.') => Err(unsupported(at, "a field needs a name")),
            _ => match self.tokens.identifier()? {
                Some(name) => Ok(name.to_owned()),
                None => {
                    Err(ParseError::new(at, format!("expected a field name, found {}", self.tokens.found())))
                }
            },
        }
    }

    /// Parses a keyword, a name or a call.
    fn word(&mut self) -> Result<ExpressionKind, ParseError> {
        let at = self.at()?;
        if matches!(self.next_word()?.0, "true" | "false" | "null" | "undefined" | "Infinity" | "NaN") {
            return self.tokens.value().map(ExpressionKind::Constant);
        }
        let is_new = self.eat_word("new")?;
        let name =
            self.tokens.identifier()?.ok_or_else(|| self.tokens.error("expected a type name after 'new'"))?;
        if FOREIGN_WORDS.contains(&name) {
            return Err(unsupported(at, format!("there is no '{name}'")));
        }
        let is_called = self.tokens.peek()? == Some('(');
        if !is_called && !is_new && self.is_defined(name) {
            return Ok(ExpressionKind::Name(name.to_owned()));
        }
        if (is_called || is_new) && (FUNCTIONS.contains(&name) || builtin::is_constructor(name)) {
            let arguments = if self.tokens.eat('(')? { self.list(')')? } else { Vec::new() };
            // Without arguments, a constructor may read the clock.
            if !builtin::is_constructor(name) || arguments.is_empty() || !arguments.iter().all(is_constant) {
                return Ok(ExpressionKind::Call(name.to_owned(), arguments));
            }
            let value = builtin::call(name, arguments.into_iter().filter_map(into_constant).collect());
            return value.map(ExpressionKind::Constant).map_err(|message| ParseError::new(at, message));
        }
        let is_code =
            is_called || self.tokens.rest().starts_with('.') || self.tokens.rest().starts_with("=>");
        match construct(name, is_called.then(Vec::new)) {
            Ok(value) => Ok(ExpressionKind::Constant(value)),
            Err(message) if !is_code || message.contains("did you mean") => Err(ParseError::new(at, message)),
            Err(_) => Err(unsupported(at, format!("{name} is not defined"))),
        }
    }

    /// Whether a name stands for a value.
    fn is_defined(&self, name: &str) -> bool {
        name == "db" || self.variables.contains(name) || OBJECTS.contains(&name)
    }

    /// Whether an expression can begin with this word.
    pub(super) fn is_known(&self, word: &str) -> bool {
        self.is_defined(word)
            || FOREIGN_WORDS.contains(&word)
            || matches!(word, "new" | "await")
            || crate::literal::parse(word).is_ok()
    }
}

fn is_constant(expression: &Expression) -> bool {
    matches!(expression.kind, ExpressionKind::Constant(_))
}

fn into_constant(expression: Expression) -> Option<Bson> {
    match expression.kind {
        ExpressionKind::Constant(value) => Some(value),
        _ => None,
    }
}

pub(super) fn array(values: Vec<Expression>) -> ExpressionKind {
    match values.iter().all(is_constant) {
        true => ExpressionKind::Constant(Bson::Array(values.into_iter().filter_map(into_constant).collect())),
        false => ExpressionKind::Array(values),
    }
}

fn document(fields: Vec<(String, Expression)>) -> Result<ExpressionKind, String> {
    if !fields.iter().all(|(_, value)| is_constant(value)) {
        return Ok(ExpressionKind::Document(fields));
    }
    let constants = fields.into_iter().filter_map(|(name, value)| Some((name, into_constant(value)?)));
    from_extended_json(Document::from_iter(constants)).map(ExpressionKind::Constant)
}
