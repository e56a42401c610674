//! The expressions of JavaScript. Parameters and patterns are read as expressions too. Only `psdb shell` changes anything in them.

use bson::Bson;

use super::lexer::Kind;
use super::{Parsed, Rewriter, quote};
use crate::literal;
use crate::shell::method::{self, Owner};
use crate::shell::value::EXACT_MAX;

const PREFIXES: [&str; 10] = ["!", "~", "+", "-", "++", "--", "typeof", "void", "delete", "await"];
const WRITES: [&str; 8] =
    ["deleteMany", "deleteOne", "insertMany", "insertOne", "remove", "replaceOne", "updateMany", "updateOne"];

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
            if this.is_in_function && this.eat("yield") {
                this.eat("*");
                let is_bare = this.ends_at(this.next) || matches!(this.word(), ")" | "]" | "," | ":");
                return if is_bare { Ok(false) } else { this.assignment() };
            }
            this.binary(0)?;
            if this.eat("=>") {
                this.function_body()?;
            } else if this.word() == "?" {
                this.test(first);
                this.next += 1;
                this.assignment()?;
                this.expect(":")?;
                this.assignment()?;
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
        let Some(function) = function else { return Ok(()) };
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
                calls.push(function.map(|function| (self.next, function)));
                let lowest = level + u8::from(self.word() != "**");
                self.next += 1;
                operand = self.next;
                self.nested(|this| this.binary(lowest))?;
            }
            match calls.into_iter().collect::<Option<Vec<_>>>().filter(|_| self.is_psdb()).as_deref() {
                None => {}
                Some([(index, function)]) => {
                    self.replace(*index, ",");
                    self.wrap(first, &format!("$shell.{function}("), ")");
                }
                // Nested calls would exhaust the stack in a long sum.
                Some(calls) => {
                    calls
                        .iter()
                        .for_each(|(index, function)| self.replace(*index, format!(", $shell.{function},")));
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
            "-" if self.is_psdb() => {
                self.replace(first, "");
                self.wrap(first, "$shell.negate(", ")");
            }
            _ => {}
        }
        Ok(())
    }

    /// A value with its properties and calls.
    fn path(&mut self) -> Parsed {
        let first = self.next;
        while self.word_at(self.next + 1) != "." && self.eat("new") {}
        self.primary()?;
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

    /// `.name`, with its arguments if it is called. A pipeline that writes is deferred until the methods of its cursor end, so that
    /// `aggregate([{$out: ..}]).explain()` writes nothing. Returns whether it still is.
    fn property(&mut self, first: usize, is_deferred: bool) -> Parsed<bool> {
        self.next += 1;
        let (index, name) = (self.next, self.word());
        if self.kind() != Kind::Name {
            return Err(self.expected("a name"));
        }
        self.next += 1;
        if self.word() != "(" {
            let is_command = match self.word_at(first) {
                "db" => name == "help" && self.word_at(index - 2) != ")",
                "sh" | "rs" => self.is_psdb() && matches!(name, "help" | "status") && index == first + 2,
                _ => false,
            };
            // `db.help` and `sh.status` need no parentheses.
            if is_command && self.ends_at(self.next) && !self.is_in_function {
                self.append("()");
                self.last_call = (name, self.next);
            }
            return Ok(false);
        }
        self.list("(", ")")?;
        let keeps_form = name == "pretty" && self.last_call.1 == index - 1;
        self.last_call = (if keeps_form { self.last_call.0 } else { name }, self.next);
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
        if continues_as_cursor
            && name == "aggregate"
            && self.word_at(index - 1) == "."
            && self.word_at(first) != "super"
        {
            let end = std::mem::replace(&mut self.next, index - 1);
            self.wrap(first, "$shell.defer(", ")");
            self.next = end;
            return Ok(true);
        }
        if is_deferred && !continues_as_cursor {
            self.wrap(first, "$shell.settle(", ")");
        }
        Ok(is_deferred && continues_as_cursor)
    }

    pub(super) fn primary(&mut self) -> Parsed {
        let (first, word) = (self.next, self.word());
        match (self.kind(), word) {
            (_, "(") => self.list("(", ")")?,
            (_, "[") => self.list("[", "]")?,
            (_, "{") => self.object()?,
            (_, "class") => self.nested(Self::class)?,
            _ if self.is_at_function() => {
                while self.kind() == Kind::Name || self.word() == "*" {
                    self.next += 1;
                }
                self.list("(", ")")?;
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

    /// Gives the number from `first`, with or without a sign, the type that it has in the other commands.
    fn number(&mut self, first: usize) {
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

    pub(super) fn list(&mut self, open: &str, close: &str) -> Parsed {
        self.expect(open)?;
        while !self.eat(close) {
            if !self.eat(",") {
                self.eat("...");
                self.assignment()?;
                if self.word() != close && !self.eat(",") {
                    return Err(self.expected(&format!("',' or '{close}'")));
                }
            }
        }
        Ok(())
    }

    fn function_body(&mut self) -> Parsed {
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

    /// JavaScript moves fields with names like `2024` to the front, which would change a sort or an index.
    fn object(&mut self) -> Parsed {
        let first = self.next;
        let names = self.members()?;
        let position = |name: &&str| name.trim_matches(['"', '\'']).parse().unwrap_or(u32::MAX);
        if self.is_psdb() && !names.iter().map(position).is_sorted() && !matches!(self.word(), "=" | "of") {
            let names = names
                .iter()
                .map(|name| if name.starts_with(['"', '\'']) { (*name).to_owned() } else { quote(name) });
            self.wrap(first, "$shell.ordered(", &format!(", [{}])", Vec::from_iter(names).join(",")));
        }
        Ok(())
    }

    /// The body of an object or a class. Returns the names in it as they are written.
    fn members(&mut self) -> Parsed<Vec<&'t str>> {
        self.expect("{")?;
        let mut names = Vec::new();
        while !self.eat("}") {
            match (self.kind(), self.word()) {
                (_, "," | ";" | "*") => self.next += 1,
                (_, ":" | "=" | "...") => {
                    self.next += 1;
                    self.assignment()?;
                }
                (_, "[") => self.list("[", "]")?,
                (_, "(") => self.list("(", ")")?,
                (_, "{") => self.function_body()?,
                (Kind::Name | Kind::String | Kind::Number, name) => {
                    names.push(name);
                    self.next += 1;
                }
                _ => return Err(self.expected("a field name")),
            }
        }
        Ok(names)
    }
}
