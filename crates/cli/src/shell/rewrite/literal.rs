//! The literals of numbers, objects and arrays. In `psdb shell`, they mean what they mean in the other commands (see `js/convert.js`).

use std::collections::BTreeSet;

use bson::Bson;

use super::lexer::Kind;
use super::{Parsed, Rewriter, quote};
use crate::literal;
use crate::shell::value::{EXACT_MAX, is_reordered};

/// An object that begins with one of these fields may be Extended JSON.
const EXTENDED: [&str; 14] = [
    "$binary",
    "$code",
    "$date",
    "$maxKey",
    "$minKey",
    "$numberDecimal",
    "$numberDouble",
    "$numberInt",
    "$numberLong",
    "$oid",
    "$regularExpression",
    "$symbol",
    "$timestamp",
    "$uuid",
];

/// Whether a name has a character that JavaScript's names cannot have, as `m²` and `CO₂` do.
pub(super) fn needs_quotes(name: &str) -> bool {
    name.contains(|c| matches!(c, '²' | '³' | '¹' | '¼'..='¾' | '⁰' | '⁴'..='⁹' | '₀'..='₉' | '①'..='⑳'))
}

impl<'t> Rewriter<'t> {
    /// Gives the number from `first`, with or without a sign, the type that it has in the other commands.
    pub(super) fn number(&mut self, first: usize) {
        if !self.is_psdb() {
            return;
        }
        let written: String = (first..self.next).map(|index| self.word_at(index)).collect();
        let code = match literal::parse(&written.replace('_', "")) {
            Ok(Bson::Double(number)) if number.fract() == 0.0 => format!(" $shell.double({number:?})"),
            Ok(Bson::Int64(number)) if number.unsigned_abs() > EXACT_MAX => {
                format!(" $shell.long({number}n)")
            }
            // A leading zero does not make it octal.
            Ok(Bson::Int32(number)) if number.to_string() != written => format!(" {number} "),
            _ => return,
        };
        self.replace_from(first, code);
    }

    pub(super) fn array(&mut self) -> Parsed {
        let first = self.next;
        let elements = self.elements("[", "]")?;
        let undefined = elements.iter().enumerate().filter(|(_, element)| self.is_undefined(**element));
        let positions = Vec::from_iter(undefined.map(|(position, _)| quote(&position.to_string())));
        if self.is_psdb() && !positions.is_empty() {
            self.pass_literal(first, "withUndefined", &positions);
        }
        Ok(())
    }

    pub(super) fn object(&mut self) -> Parsed {
        let first = self.next;
        let keys = self.members()?;
        if !self.is_psdb() {
            return Ok(());
        }
        let (mut seen, mut undefined) = (BTreeSet::new(), Vec::new());
        for &key in &keys {
            let name = self.name_at(key);
            if self.word_at(key + 1) != ":" {
                continue;
            }
            // JavaScript would drop a condition of `{age: {$gt: 1}, age: {$lt: 9}}`.
            if !seen.insert(name) {
                self.next = key;
                return Err(self.error(format!("field {name:?} appears twice")));
            }
            // JavaScript would refuse `m²`, and drop the zero of `01`.
            if needs_quotes(name) || (name.starts_with('0') && name.parse::<u64>().is_ok()) {
                self.replace(key, self.quoted_at(key));
            }
            undefined.extend(self.is_undefined(key + 2).then(|| self.quoted_at(key)));
        }
        if !undefined.is_empty() {
            self.pass_literal(first, "withUndefined", &undefined);
        }
        // JavaScript moves fields with names like `2024` to the front, which would change a sort or an index.
        if is_reordered(keys.iter().map(|key| self.name_at(*key))) {
            self.pass_literal(first, "ordered", &Vec::from_iter(keys.iter().map(|key| self.quoted_at(*key))));
        }
        if EXTENDED.contains(&self.name_at(first + 1)) {
            let is_computed = self.name_at(first + 1).starts_with("$number") && !self.is_typed_nan(first + 3);
            self.pass_literal(first, if is_computed { "extendedNumber" } else { "extended" }, &[]);
        }
        Ok(())
    }

    /// The body of an object or a class. Returns the tokens of the names in it.
    pub(super) fn members(&mut self) -> Parsed<Vec<usize>> {
        self.expect("{")?;
        let mut keys = Vec::new();
        while !self.eat("}") {
            match (self.kind(), self.word()) {
                (_, "," | ";" | "*") => self.next += 1,
                (_, sign @ (":" | "=" | "...")) => {
                    self.next += 1;
                    self.assignment()?;
                    if sign == ":" && !matches!(self.word(), "," | "}") {
                        return Err(self.expected("',' or '}'"));
                    }
                }
                (_, "[") => self.list("[", "]")?,
                (_, "(") => self.parameters()?,
                (_, "{") => self.function_body()?,
                (Kind::Name | Kind::String | Kind::Number, _) => {
                    keys.push(self.next);
                    self.next += 1;
                }
                _ if keys.last() == Some(&(self.next - 1)) => return Err(self.expected("':'")),
                _ => return Err(self.expected("a field name")),
            }
        }
        Ok(keys)
    }

    fn is_undefined(&self, value: usize) -> bool {
        self.word_at(value) == "undefined" && matches!(self.word_at(value + 1), "," | "}" | "]")
    }

    fn name_at(&self, key: usize) -> &'t str {
        let word = self.word_at(key);
        if self.token(key).kind == Kind::String { &word[1..word.len() - 1] } else { word }
    }

    fn quoted_at(&self, key: usize) -> String {
        let word = self.word_at(key);
        if self.token(key).kind == Kind::String { word.to_owned() } else { quote(word) }
    }

    /// Passes the literal from `first` to a function. The call replaces its brackets, so that [`Self::pattern`] can undo it.
    fn pass_literal(&mut self, first: usize, function: &str, names: &[String]) {
        let last = self.next - 1;
        let [open, close] = [first, last].map(|index| {
            let earlier = self.edits.get_mut(&index).and_then(|edit| edit.replacement.take());
            earlier.unwrap_or_else(|| self.word_at(index).to_owned())
        });
        self.replace(first, format!(" $shell.{function}({open}"));
        self.replace(last, format!("{close}, [{}])", names.join(",")));
        self.passed_literals.push([first, last]);
    }

    /// The tokens from `first` have turned out to be parameters, or the target of an assignment.
    pub(super) fn pattern(&mut self, first: usize) {
        while let Some(brackets) = self.passed_literals.pop_if(|[open, _]| *open >= first) {
            let is_default = brackets[0] > first && self.word_at(brackets[0] - 1) == "=";
            if !is_default {
                for index in brackets {
                    self.replace(index, self.word_at(index));
                }
            }
        }
    }
}
