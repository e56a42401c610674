//! The expressions of JavaScript. Parameters and patterns are read as expressions too. Nearly all changes are for `psdb shell`.

use super::lexer::Kind;
use super::literal::needs_quotes;
use super::{Parsed, Rewriter, quote};
use crate::shell::method::{self, Owner};

const PREFIXES: [&str; 10] = ["!", "~", "+", "-", "++", "--", "typeof", "void", "delete", "await"];
const WRITES: [&str; 8] =
    ["deleteMany", "deleteOne", "insertMany", "insertOne", "remove", "replaceOne", "updateMany", "updateOne"];
/// The functions that `js/data.js` adapts.
const DATA_FUNCTIONS: [&str; 5] = ["Number", "String", "exit", "parseInt", "quit"];
/// The methods that `js/data.js` adds to data. In a prototype, they would look like fields of every document.
const ADDED_METHODS: [&str; 3] = ["equals", "pretty", "table"];

/// The precedence of a binary operator, and the function of `js/arithmetic.js` that replaces it.
fn operator(symbol: &str) -> Option<(u8, Option<&'static str>)> {
    Some(match symbol {
        "??" | "||" => (1, None),
        "&&" => (2, None),
        "|" | "^" | "&" => (3, None),
        "==" => (4, Some("equal")),
        "!=" => (4, Some("unequal")),
        "===" => (4, Some("identical")),
        "!==" => (4, Some("different")),
        "<" => (5, Some("less")),
        "<=" => (5, Some("atMost")),
        ">" => (5, Some("greater")),
        ">=" => (5, Some("atLeast")),
        "in" | "instanceof" => (5, None),
        "<<" | ">>" | ">>>" => (6, None),
        "+" => (7, Some("add")),
        "-" => (7, Some("subtract")),
        "*" => (8, Some("multiply")),
        "/" => (8, Some("divide")),
        "%" => (8, Some("remainder")),
        "**" => (9, Some("power")),
        _ => return None,
    })
}

impl<'t> Rewriter<'t> {
    /// Returns whether the expression ends with an assignment.
    pub(super) fn expression(&mut self) -> Parsed<bool> {
        loop {
            let assigns = self.assignment()?;
            if !self.eat(",") {
                return Ok(assigns);
            }
        }
    }

    /// An expression without a comma. Returns whether it is an assignment.
    pub(super) fn assignment(&mut self) -> Parsed<bool> {
        self.nested(|this| {
            let first = this.next;
            if this.has_generator && this.is_in_function && this.eat("yield") {
                this.eat("*");
                let is_bare = this.ends_at(this.next) || matches!(this.word(), ")" | "]" | "," | ":");
                return if is_bare { Ok(false) } else { this.assignment() };
            }
            this.binary(0)?;
            if matches!(this.word(), "=>" | "=" | "of")
                && matches!(this.word_at(first), "(" | "[" | "{" | "async")
            {
                this.pattern(first);
            }
            if this.eat("=>") {
                this.function_body()?;
            } else if this.word() == "?" {
                this.test(first);
                this.next += 1;
                this.assignment()?;
                let methods = this.ending_methods();
                this.expect(":")?;
                this.assignment()?;
                this.last_calls = ([methods, this.ending_methods()].concat(), this.next);
            } else if this.kind() == Kind::Symbol && this.word().ends_with('=') {
                return this.assigned_value(first).map(|()| true);
            }
            Ok(false)
        })
    }

    /// What follows the target of an assignment, which begins at `first`. `a += b` computes like `a + b`.
    fn assigned_value(&mut self, first: usize) -> Parsed {
        let sign = self.next;
        let function =
            self.word().strip_suffix('=').and_then(|symbol| operator(symbol)?.1).filter(|_| self.is_psdb());
        self.next += 1;
        self.assignment()?;
        let Some(function) = function else {
            self.keep_form(first, sign);
            return Ok(());
        };
        let last = self.word_at(sign - 1);
        if sign == first + 1 {
            self.replace(sign, format!("= $shell.{function}({last},"));
            self.append(")");
        } else if let Some(access) = self.last_access(first, sign).filter(|_| self.word_at(first) != "super")
        {
            // The object and the key are evaluated only once.
            self.replace(access, ",");
            self.replace(sign - 1, if last == "]" { String::new() } else { quote(last) });
            self.replace(sign, format!(", $shell.{function})("));
            self.wrap(first, "$shell.update(", ")");
        }
        Ok(())
    }

    /// After `name = value` from `first`, lets the variable print the sentence of its method. A function must keep its name.
    pub(super) fn keep_form(&mut self, first: usize, sign: usize) {
        let has_function =
            || (sign..self.next).any(|index| matches!(self.word_at(index), "=>" | "function" | "class"));
        if self.rules.shows_results && sign == first + 1 && !has_function() {
            let after = format!(", {:?}, {})", self.ending_methods(), quote(self.word_at(first)));
            self.wrap(sign + 1, "$shell.keep(", &after);
        }
    }

    /// The `.` or `[` of the public property with which the tokens `first..end` end.
    fn last_access(&self, first: usize, end: usize) -> Option<usize> {
        if self.word_at(end - 1) != "]" {
            return (self.word_at(end - 2) == "." && !self.word_at(end - 1).starts_with('#'))
                .then_some(end - 2);
        }
        let mut open = 0;
        (first + 1..end).rev().find(|index| {
            open += i32::from(self.word_at(*index) == "]") - i32::from(self.word_at(*index) == "[");
            open == 0
        })
    }

    /// Marks the tokens from `first` as a condition, in which a long of 0 is false.
    pub(super) fn test(&mut self, first: usize) {
        if self.is_psdb() {
            self.wrap(first, "$shell.test((", "))");
        }
    }

    fn binary(&mut self, lowest: u8) -> Parsed {
        let first = self.next;
        self.unary()?;
        if self.word() == "**" && self.word_at(first) == "-" {
            self.next = first;
            return Err(self.error("a minus before ** needs parentheses"));
        }
        while let Some((level, _)) = operator(self.word()).filter(|(level, _)| *level >= lowest) {
            let (mut calls, mut operand) = (Vec::new(), first);
            while let Some((_, function)) = operator(self.word()).filter(|(own, _)| *own == level) {
                if matches!(self.word(), "&&" | "||") {
                    self.test(operand);
                }
                calls.push(function.map(|function| (self.next, format!("$shell.{function}"))));
                let lowest = level + u8::from(self.word() != "**");
                self.next += 1;
                operand = self.next;
                self.nested(|this| this.binary(lowest))?;
            }
            match calls.into_iter().collect::<Option<Vec<_>>>().filter(|_| self.is_psdb()).as_deref() {
                None => {}
                Some([(index, function)]) => {
                    self.replace(*index, ",");
                    self.wrap(first, &format!("{function}("), ")");
                }
                // Nested calls would exhaust the stack in a long sum.
                Some(calls) => {
                    calls.iter().for_each(|(index, function)| self.replace(*index, format!(", {function},")));
                    self.wrap(first, "$shell.chain([", "])");
                }
            }
        }
        Ok(())
    }

    /// Whether the next token is a word or a sign that an operand follows.
    pub(super) fn is_at_prefix(&self) -> bool {
        PREFIXES.contains(&self.word()) || matches!(self.word(), "new" | "async" | "yield")
    }

    fn unary(&mut self) -> Parsed {
        let (first, sign) = (self.next, self.word());
        if !PREFIXES.contains(&sign) {
            return self.path();
        }
        self.next += 1;
        self.program.awaits |= sign == "await" && !self.is_in_function;
        self.nested(Self::unary)?;
        match sign {
            "!" => self.test(first + 1),
            "-" | "+" if self.next == first + 2 && self.token(first + 1).kind == Kind::Number => {
                self.number(first)
            }
            "-" | "+" if self.is_psdb() => {
                let function = if sign == "-" { "$shell.negate(" } else { "$shell.plus(" };
                self.replace(first, "");
                self.wrap(first, function, ")");
            }
            _ => {}
        }
        Ok(())
    }

    /// A value with its properties and calls.
    fn path(&mut self) -> Parsed {
        let first = self.next;
        while self.word_at(self.next + 1) != "." && self.eat("new") {}
        let name = self.next;
        self.primary()?;
        if self.is_psdb() {
            self.mark_typed_nan(name);
        }
        if name == first && self.is_psdb() {
            self.global(first)?;
        }
        // The engine turns Ctrl-C and `quit` in the executor of a promise into a rejection, and goes on.
        if [first, first + 1, first + 2].map(|index| self.word_at(index)) == ["new", "Promise", "("] {
            self.list("(", ")")?;
            self.wrap(first, "$shell.unlessEnding(", ")");
        }
        let mut is_deferred = false;
        loop {
            match self.word() {
                "(" => self.list("(", ")")?,
                "[" => self.list("[", "]")?,
                "?." if matches!(self.word_at(self.next + 1), "(" | "[") => self.next += 1,
                "." | "?." => is_deferred = self.property(first, is_deferred)?,
                "++" | "--" if !self.token(self.next).starts_line => {
                    self.next += 1;
                    return Ok(());
                }
                word if word.starts_with('`') => self.template()?,
                _ => return Ok(()),
            }
        }
    }

    /// The constructors of numbers refuse the text of a NaN, unless it was typed as their argument.
    fn mark_typed_nan(&mut self, name: usize) {
        let argument = match [0, 1, 2, 3].map(|offset| self.word_at(name + offset)) {
            ["Double" | "NumberDecimal" | "Decimal128", "(", ..] => name + 2,
            ["Decimal128", ".", "fromString", "("] => name + 4,
            _ => return,
        };
        if self.is_typed_nan(argument) {
            self.replace(argument, "$shell.explicitNaN");
        }
    }

    /// Whether the last argument or field is this token, and is the string `NaN`.
    pub(super) fn is_typed_nan(&self, at: usize) -> bool {
        matches!((self.word_at(at), self.word_at(at + 1)), ("\"NaN\"" | "'NaN'", ")" | "}"))
    }

    /// Adapts the global name at `first`, if the types of numbers need that.
    fn global(&mut self, first: usize) -> Parsed {
        match [0, 1, 2, 3].map(|offset| self.word_at(first + offset)) {
            ["NaN", ..] => self.replace(first, "$shell.explicitNaN"),
            ["Number", ".", "NaN", _] => {
                self.next += 2;
                self.replace_from(first, "$shell.explicitNaN");
            }

            ["Math", ".", _, "("] => {
                self.next += 2;
                self.list("(", ")")?;
                self.wrap(first, "$shell.whole(", ")");
            }
            [name, "(", ..] if DATA_FUNCTIONS.contains(&name) => self.wrap(first, "$shell.callee(", ")"),
            _ => {}
        }
        Ok(())
    }

    /// Passes the value from `first` through a function, before its method at `index` is called.
    fn pass_receiver(&mut self, first: usize, index: usize, function: &str) {
        if self.word_at(first) == "super" {
            return;
        }
        let end = std::mem::replace(&mut self.next, index - 1);
        self.wrap(first, &format!("$shell.{function}("), &format!(", {:?})", self.word_at(index)));
        self.next = end;
        // The parenthesis has ended an optional chain.
        if (first..index).any(|earlier| self.word_at(earlier) == "?.") {
            self.replace(index - 1, "?.");
        }
    }

    /// Tells the objects of the shell that their member at `index` is called, so that they can name a missing one (`js/calls.js`).
    fn announce_call(&mut self, index: usize) {
        let name = self.word_at(index);
        if !name.contains(['#', '\\']) && (self.word_at(index - 2), name) != ("new", "target") {
            self.replace(index - 1, if self.word_at(index - 1) == "." { "" } else { "?." });
            self.replace(index, format!("[$shell.called=\"{name}\"]"));
        }
    }

    /// `.name`, with its arguments if it is called. A pipeline that writes is deferred until the methods of its cursor end, so that
    /// `aggregate([{$out: ..}]).explain()` writes nothing. Returns whether it still is.
    fn property(&mut self, first: usize, is_deferred: bool) -> Parsed<bool> {
        let earlier = self.ending_methods();
        self.next += 1;
        let (index, name) = (self.next, self.word());
        if self.kind() != Kind::Name {
            return Err(self.expected("a name"));
        }
        self.next += 1;
        if self.word() != "(" {
            if self.is_psdb() && needs_quotes(name) {
                self.replace(index - 1, if self.word_at(index - 1) == "." { "" } else { "?." });
                self.replace(index, format!("[{}]", quote(name)));
            }
            let is_command = match self.word_at(first) {
                "db" => name == "help" && self.word_at(index - 2) != ")",
                "sh" | "rs" => self.is_psdb() && matches!(name, "help" | "status") && index == first + 2,
                _ => false,
            };
            // `db.help` and `sh.status` need no parentheses. In `psdb shell`, that holds only if they are the whole statement.
            let may_call = !self.is_psdb() || self.statement_start == Some(first);
            if is_command && may_call && self.ends_at(self.next) && !self.is_in_function {
                self.append("()");
                self.last_calls = (vec![name], self.next);
            }
            return Ok(false);
        }
        self.list("(", ")")?;
        self.last_calls = (if name == "pretty" { earlier } else { vec![name] }, self.next);
        let following = self.word_at(self.next + 1);
        let continues_as_cursor = self.is_psdb()
            && (self.word(), self.word_at(self.next + 2)) == (".", "(")
            && method::find(Owner::Cursor, following).is_some();
        // `deleteMany({}).limit(1)` must not delete anything.
        if continues_as_cursor && WRITES.contains(&name) && !matches!(following, "pretty" | "map" | "forEach")
        {
            self.next += 1;
            return Err(self.error(format!("{following}: this result has no such method, and is no cursor")));
        }
        if continues_as_cursor && name == "aggregate" {
            self.pass_receiver(first, index, "defer");
            return Ok(true);
        }
        if self.is_psdb() && ADDED_METHODS.contains(&name) {
            self.pass_receiver(first, index, "receiver");
        } else if !self.is_psdb() {
            self.announce_call(index);
        }
        // In `toArray().size()`, the method is still that of the cursor.
        let is_for_array = matches!(following, "pretty" | "map" | "forEach")
            || (following == "sort" && self.word_at(self.next + 3) != "{");
        if continues_as_cursor && name == "toArray" && !is_for_array {
            (index - 1..self.next).for_each(|token| self.replace(token, ""));
        }
        if is_deferred && !continues_as_cursor {
            self.wrap(first, "$shell.settle(", ")");
        }
        Ok(is_deferred && continues_as_cursor)
    }

    pub(super) fn primary(&mut self) -> Parsed {
        let (first, word) = (self.next, self.word());
        match (self.kind(), word) {
            (_, "(") => {
                self.list("(", ")")?;
                self.last_calls.1 += usize::from(self.last_calls.1 == self.next - 1);
            }
            (_, "[") => self.array()?,
            (_, "{") => self.object()?,
            (_, "class") => self.nested(Self::class)?,
            _ if self.is_at_function() => {
                while self.kind() == Kind::Name || self.word() == "*" {
                    self.next += 1;
                }
                self.parameters()?;
                self.function_body()?;
            }
            (_, "async") if self.word_at(first + 2) == "=>" => self.next += 2,
            (Kind::Name | Kind::String, _) => self.next += 1,
            (Kind::Number, _) => {
                self.next += 1;
                self.number(first);
            }
            (Kind::Regex, _) => {
                self.next += 1;
                // The server's syntax has more than JavaScript's.
                if let Some((pattern, flags)) = word[1..].rsplit_once('/').filter(|_| self.is_psdb()) {
                    self.replace(first, format!(" $shell.regex({}, {})", quote(pattern), quote(flags)));
                }
            }
            _ if word.starts_with('`') => self.template()?,
            _ => return Err(self.expected("a value")),
        }
        Ok(())
    }

    fn template(&mut self) -> Parsed {
        while self.kind() == Kind::Template {
            self.next += 1;
            if !self.word_at(self.next - 1).ends_with("${") {
                return Ok(());
            }
            self.expression()?;
        }
        Err(self.expected("'}'"))
    }

    pub(super) fn parameters(&mut self) -> Parsed {
        let first = self.next;
        self.list("(", ")")?;
        self.pattern(first);
        Ok(())
    }

    pub(super) fn list(&mut self, open: &str, close: &str) -> Parsed {
        self.elements(open, close).map(drop)
    }

    /// Expressions in brackets. Returns the first token of each.
    pub(super) fn elements(&mut self, open: &str, close: &str) -> Parsed<Vec<usize>> {
        self.expect(open)?;
        let mut starts = Vec::new();
        while !self.eat(close) {
            starts.push(self.next);
            if !self.eat(",") {
                self.eat("...");
                self.assignment()?;
                if self.word() != close && !self.eat(",") {
                    return Err(self.expected(&format!("',' or '{close}'")));
                }
            }
        }
        Ok(starts)
    }

    pub(super) fn function_body(&mut self) -> Parsed {
        let was_in_function = std::mem::replace(&mut self.is_in_function, true);
        self.silently(|this| if this.word() == "{" { this.block() } else { this.assignment().map(drop) })?;
        self.is_in_function = was_in_function;
        Ok(())
    }

    fn class(&mut self) -> Parsed {
        self.next += 1;
        self.next += usize::from(self.kind() == Kind::Name && self.word() != "extends");
        if self.eat("extends") {
            self.path()?;
        }
        self.members().map(drop)
    }
}
