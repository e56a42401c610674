//! Checks that the top-level modules of each crate depend one way: a module uses only those that `lib.rs` declares before it.
//!
//! A use is a path that starts with `crate`, or that reaches the crate's root with `super`. A name that the root re-exports stands for
//! the module that has it. Modules under `#[cfg(test)]` are exempt. There is no other exception: even the query language nests one way,
//! with expressions in filters, these in projections, and all of them in pipelines.

use std::collections::{BTreeMap, BTreeSet};

use crate::architecture::{members, root};

#[test]
fn every_module_uses_only_modules_above_it() {
    let mut faults = Vec::new();
    for name in members().iter().filter(|member| member.starts_with("crates/")) {
        let folder = root().join(name);
        let read = |file: &str| std::fs::read_to_string(folder.join("src").join(file)).ok();
        for Backward { user, used, file, name: item } in backward_uses(&read) {
            faults.push(format!("{name}: {user} uses {used}, which is not above it ({item} in {file})"));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn each_way_to_name_a_later_module_is_found() {
    let found = |low: &str, child: &str| {
        let read = |file: &str| match file {
            "lib.rs" => {
                Some("mod low; pub mod high; pub use high::{Inner as Thing, a::B}; struct Root;".to_owned())
            }
            "low.rs" => Some(format!("mod child; {low}")),
            "low/child.rs" => Some(child.to_owned()),
            "high.rs" => Some("use crate::low::X;".to_owned()),
            _ => None,
        };
        backward_uses(&read).len()
    };
    for low in [
        "use crate::high::X;",
        "use crate::{low::{A, B}, high::X};",
        "use crate::Thing;",
        "use crate::Root;",
        "use crate::*;",
        "use super::B;",
        "fn f<'a>(_: &'a str) { let _ = '\"'; crate::high::f() }",
        "mod inline { use super::super::high; }",
        "macro_rules! m { () => { $crate::high::f() } }",
    ] {
        assert_eq!(found(low, ""), 1, "{low}");
    }
    assert_eq!(found("", "use super::super::high::X;"), 1);
    for low in [
        "// crate::high",
        "const A: &str = \"\\\" crate::high\"; const B: &str = r#\"\" crate::high\"#;",
        "#[cfg(test)] mod tests { use crate::high; }",
        "mod inline { use super::high; }",
        "pub(crate) use crate::low::{high, Thing};",
    ] {
        assert_eq!(found(low, "use super::high;"), 0, "{low}");
    }
}

/// A use of a module that is declared after its user.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Backward {
    user: String,
    used: String,
    file: String,
    name: String,
}

/// `read` returns the text of a file in the crate's `src`.
fn backward_uses(read: &dyn Fn(&str) -> Option<String>) -> BTreeSet<Backward> {
    let root = tokens(&read("lib.rs").expect("a lib.rs"));
    let order = scan(&root, 0).children;
    let position = |module: &str| order.iter().position(|other| other == module);
    let exported = re_exports(&root);
    let mut found = BTreeSet::new();
    let mut unread: Vec<Vec<String>> = order.iter().map(|module| vec![module.clone()]).collect();
    while let Some(module) = unread.pop() {
        let path = module.join("/");
        let files = [format!("{path}.rs"), format!("{path}/mod.rs")];
        let (text, file) = files.into_iter().find_map(|file| Some((read(&file)?, file))).expect(&path);
        let Scanned { children, root_names } = scan(&tokens(&text), module.len());
        unread.extend(children.into_iter().map(|child| [&module[..], &[child]].concat()));
        for name in root_names {
            let used = match (position(&name), exported.get(&name)) {
                (Some(_), _) => name.as_str(),
                (None, Some(from)) if position(from).is_some() => from,
                // A name from another crate.
                (None, Some(_)) => continue,
                (None, None) => "lib.rs",
            };
            if position(used).is_none_or(|used| Some(used) > position(&module[0])) {
                let (user, used, file) = (module[0].clone(), used.to_owned(), file.clone());
                found.insert(Backward { user, used, file, name });
            }
        }
    }
    found
}

/// The last name of each path in the root's `use` declarations, with its first.
fn re_exports(root: &[String]) -> BTreeMap<String, String> {
    let mut exported = BTreeMap::new();
    for statement in root.split(|token| token == ";") {
        let Some(start) = statement.iter().position(|token| token == "use") else { continue };
        let path = &statement[start + 1..];
        let Some(from) = path.iter().find(|token| !["crate", "self", "::"].contains(&token.as_str())) else {
            continue;
        };
        for (at, name) in path.iter().enumerate() {
            if path.get(at + 1).is_none_or(|next| next == "," || next == "}") {
                exported.insert(name.clone(), from.clone());
            }
        }
    }
    exported
}

#[derive(Default)]
struct Scanned {
    /// The modules in files of their own, in order.
    children: Vec<String>,
    /// The names that are taken from the crate's root.
    root_names: Vec<String>,
}

/// Reads the tokens of a module that is `depth` levels below the root.
fn scan(tokens: &[String], depth: usize) -> Scanned {
    let mut scanned = Scanned::default();
    let word = |at: usize| tokens.get(at).map_or("", String::as_str);
    let mut at = 0;
    while at < tokens.len() {
        match (word(at), word(at + 1), word(at + 2)) {
            ("mod", name, end @ (";" | "{")) => {
                let mut attributes = tokens[..at].rsplit(|token| token == ";" || token == "}");
                let is_test = attributes.next().is_some_and(|item| item.concat().contains("#[cfg(test)]"));
                let after = if end == ";" { at + 3 } else { closing(tokens, at + 2) + 1 };
                match (is_test, end) {
                    (true, _) => {}
                    (false, ";") => scanned.children.push(name.to_owned()),
                    (false, _) => {
                        scanned.root_names.extend(scan(&tokens[at + 3..after - 1], depth + 1).root_names);
                    }
                }
                at = after;
            }
            ("crate", "::", _) => {
                scanned.root_names.extend(first_names(tokens, at + 2));
                at += 2;
            }
            ("super", "::", _) => {
                let steps = (0..).take_while(|step| word(at + 2 * step) == "super").count();
                at += 2 * steps;
                if steps == depth {
                    scanned.root_names.extend(first_names(tokens, at));
                }
            }
            _ => at += 1,
        }
    }
    scanned
}

/// The first name of the path at `at`, or of each path in the braces that open there.
fn first_names(tokens: &[String], at: usize) -> Vec<String> {
    if tokens[at] != "{" {
        return vec![tokens[at].clone()];
    }
    let (mut names, end, mut next) = (Vec::new(), closing(tokens, at), at + 1);
    while next < end {
        if tokens[next - 1] == "," || next == at + 1 {
            names.push(tokens[next].clone());
        }
        next = if tokens[next] == "{" { closing(tokens, next) } else { next } + 1;
    }
    names
}

/// The position of the brace that closes the one at `open`.
fn closing(tokens: &[String], open: usize) -> usize {
    let mut depth = 0;
    let length = tokens[open..].iter().position(|token| {
        depth += i32::from(token == "{") - i32::from(token == "}");
        depth == 0
    });
    open + length.expect("balanced braces")
}

/// The words, `::` and other single characters of Rust code, without comments, strings and character literals.
fn tokens(mut text: &str) -> Vec<String> {
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let after = |start: usize, end: &str| {
            text[start..].find(end).map_or(text.len(), |found| start + found + end.len())
        };
        let word = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        let hashes = text[word..].bytes().take_while(|byte| *byte == b'#').count();
        let is_raw = ["r", "br"].contains(&&text[..word]) && text[word + hashes..].starts_with('"');
        let (length, is_code) = match first {
            _ if text.starts_with("//") => (after(2, "\n"), false),
            _ if text.starts_with("/*") => (after(2, "*/"), false),
            _ if is_raw => (after(word + hashes + 1, &format!("\"{}", "#".repeat(hashes))), false),
            '"' => (string_length(text), false),
            '\'' if text.starts_with("'\\") => (after(3, "'"), false),
            '\'' if text.chars().nth(2) == Some('\'') => (after(1, "'"), false),
            _ if text.starts_with("::") => (2, true),
            _ => (word.max(first.len_utf8()), !first.is_whitespace()),
        };
        if is_code {
            tokens.push(text[..length].to_owned());
        }
        text = &text[length..];
    }
    tokens
}

/// The length of the string literal with which the text starts.
fn string_length(text: &str) -> usize {
    let mut at = 1;
    while text.as_bytes()[at] != b'"' {
        at += if text.as_bytes()[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}
