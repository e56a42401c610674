//! Variables that are named like a keyword or a command.
//!
//! A direct statement may declare a variable of any name. If the engine would refuse the name, the variable gets another one. A word
//! changes its meaning only after such a declaration, so a misplaced keyword is otherwise still a mistake in the syntax.

use super::lexer::{Kind, Lexer};
use super::{Parsed, Rewriter, WORDS, quote};

/// These words stay keywords, so only `{name}` reads their variable.
const KEYWORDS: [&str; 17] = [
    "await", "break", "continue", "do", "export", "false", "for", "function", "import", "new", "null",
    "return", "switch", "this", "true", "typeof", "while",
];
/// These words stand for their variable wherever an operand fits.
const OPERANDS: [&str; 23] = [
    "$shell",
    "__proto__",
    "case",
    "catch",
    "class",
    "const",
    "debugger",
    "default",
    "delete",
    "else",
    "enum",
    "extends",
    "finally",
    "if",
    "in",
    "instanceof",
    "let",
    "super",
    "throw",
    "try",
    "var",
    "void",
    "with",
];
/// The engine accepts these names, and those of [`WORDS`]. A variable only changes how the text after them is read.
const CONTEXTUAL: [&str; 7] = ["Math", "exit", "help", "it", "quit", "use", "yield"];

/// The keywords and commands that also name a variable, with a bit for each.
#[derive(Clone, Copy, Default)]
pub struct Variables(u64);

impl Variables {
    fn bit(word: &str) -> u64 {
        const { assert!(KEYWORDS.len() + OPERANDS.len() + CONTEXTUAL.len() + WORDS.len() <= 64) };
        let plain_words = WORDS.iter().map(|(known, _)| known);
        let mut all = KEYWORDS.iter().chain(&OPERANDS).chain(&CONTEXTUAL).chain(plain_words);
        all.position(|known| *known == word).map_or(0, |position| 1 << position)
    }

    pub(super) fn insert(&mut self, word: &str) {
        self.0 |= Variables::bit(word);
    }

    fn contains(self, word: &str) -> bool {
        self.0 != 0 && self.0 & Variables::bit(word) != 0
    }

    /// Whether the word stands for a variable in an expression.
    pub(super) fn is_operand(self, word: &str) -> bool {
        self.contains(word) && !KEYWORDS.contains(&word)
    }
}

fn is_reserved(word: &str) -> bool {
    KEYWORDS.contains(&word) || OPERANDS.contains(&word)
}

/// Whether a name has a character that JavaScript's names cannot have, as `m²` and `CO₂` do.
pub(super) fn needs_quotes(name: &str) -> bool {
    name.contains(|c| matches!(c, '²' | '³' | '¹' | '¼'..='¾' | '⁰' | '⁴'..='⁹' | '₀'..='₉' | '①'..='⑳'))
}

impl Rewriter<'_> {
    /// The name of a variable for the engine, if it is not the written one.
    pub(super) fn alias(&self, name: &str) -> Option<String> {
        let is_refused = (self.rules.variables.contains(name) && is_reserved(name))
            || (self.is_psdb() && needs_quotes(name));
        is_refused.then(|| format!("$shell_{}", name.escape_default()).replace(['\\', '{', '}'], "$"))
    }

    /// Notes that the next token names a variable.
    pub(super) fn declare(&mut self) {
        let name = self.word();
        if self.is_direct() || !is_reserved(name) {
            self.rules.variables.insert(name);
        }
    }

    /// The name or the pattern that a declaration binds.
    pub(super) fn binding(&mut self) -> Parsed {
        let first = self.next;
        if self.kind() == Kind::Name {
            self.declare();
            self.variable();
        } else {
            self.primary()?;
            self.pattern(first);
        }
        Ok(())
    }

    pub(super) fn variable(&mut self) {
        if let Some(alias) = self.alias(self.word()) {
            self.replace(self.next, alias);
        }
        self.next += 1;
    }

    /// Whether the next token is a variable that has an alias. In `void 0` or `throw error`, the word is still the keyword.
    pub(super) fn is_at_alias(&self) -> bool {
        let (word, following) = (self.word(), self.word_at(self.next + 1));
        if self.kind() != Kind::Name || self.alias(word).is_none() {
            return false;
        }
        let is_keyword = match word {
            "case" | "class" | "delete" | "throw" | "void" | "with" => {
                !self.ends_at(self.next + 1)
                    && (self.token(self.next + 1).kind != Kind::Symbol
                        || matches!(following, "(" | "{" | "!" | "~"))
            }
            "super" => self.is_in_function,
            _ => KEYWORDS.contains(&word),
        };
        following == "=" || !is_keyword
    }

    /// Reads the name of a field in a literal.
    pub(super) fn field_name(&mut self) {
        let name = self.word();
        if let Some(alias) = self.alias(name).filter(|_| self.kind() == Kind::Name) {
            if matches!(self.word_at(self.next + 1), "," | "}") {
                self.replace(self.next, format!("[{}]: {alias}", quote(name)));
            } else if needs_quotes(name) {
                self.replace(self.next, quote(name));
            }
        } else if let Some(variable) = self.quoted_shorthand() {
            self.replace(self.next, format!("[{name}]: {variable}"));
        }
        self.next += 1;
    }

    /// The variable that the next token reads, if it is a field like that of `{"name"}` in a direct statement.
    fn quoted_shorthand(&self) -> Option<String> {
        let name = self.word().strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
        let token = Lexer::default().next(name);
        let is_name = (token.kind, token.start, token.end) == (Kind::Name, 0, name.len());
        (self.is_direct() && is_name && matches!(self.word_at(self.next + 1), "," | "}"))
            .then(|| self.alias(name).unwrap_or_else(|| name.to_owned()))
    }
}
