//! The option `highlight`: chooses the strings of a document, and the terms that are hits in each.
//!
//! Invariant: a term is a hit only in the field in which the search has sought it.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use base::Result;
use bson::Document;
use document::{DocRef, EvalContext, Value};

use crate::analysis::Token;
use crate::argument::{Argument, unindexed};
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, fits, visit_strings};
use crate::highlight::{Options, passages};
use crate::plan::{Plan, Tokens};
use crate::query::TextPath;

#[derive(Debug)]
pub(crate) struct Highlighter {
    paths: Vec<TextPath>,
    options: Options,
}

type Analyze<'a> = dyn Fn(&str, &mut dyn FnMut(Token<'_>)) -> u32 + 'a;

impl Highlighter {
    pub(crate) fn parse(options: &Argument<'_>, definition: &Definition) -> Result<Highlighter> {
        options.allow(&["path", "maxCharsToExamine", "maxNumPassages"])?;
        let (option, default) = (options.require("path")?, Options::default());
        let paths = TextPath::parse_list(&option)?;
        for path in &paths {
            let TextPath::Exact { path, multi } = path else { continue };
            let mut types =
                (0..definition.levels()).filter_map(|level| definition.types(Level(level as u8), path));
            if !types.any(|types| {
                types.string(multi).is_some_and(|string| string.can_highlight)
                    || multi.is_empty() && types.autocomplete.is_some()
            }) {
                return Err(unindexed(&option.name, path, "autocomplete, or as string with store: true"));
            }
        }
        let limit = |name, default: usize| {
            options.integer_or(name, default as u32, 1..=i32::MAX as u32).map(|limit| limit as usize)
        };
        let options = Options {
            max_chars_to_examine: limit("maxCharsToExamine", default.max_chars_to_examine)?,
            max_passages: limit("maxNumPassages", default.max_passages)?,
        };
        Ok(Highlighter { paths, options })
    }

    fn wants(&self, path: &str, multi: &str) -> bool {
        self.paths.iter().any(|wanted| match wanted {
            TextPath::Exact { path: wanted, multi: analyzer } => wanted == path && analyzer == multi,
            TextPath::Wildcard(pattern) => multi.is_empty() && fits(pattern, path),
        })
    }

    /// The value of `searchHighlights`.
    pub(crate) fn highlights(
        &self,
        definition: &Definition,
        plan: &Plan<'_>,
        document: DocRef<'_>,
        cx: &EvalContext,
    ) -> Result<Vec<Document>> {
        let (mut sought, mut strings) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for (field, tokens) in plan.sought() {
            sought.entry(field).or_default().push(tokens);
            strings.insert(field.path(), (field.level(), Vec::new()));
        }
        cx.read_document(document)?;
        visit_strings(Value::Document(document), &mut String::new(), &mut |path, text| {
            if let Some((_, values)) = strings.get_mut(path) {
                values.push(text);
            }
            Ok(())
        })?;
        let mut highlights = Vec::new();
        for (path, (level, values)) in strings {
            let Some(types) = definition.types(level, path) else { continue };
            let find =
                |content, analyze: &Analyze<'_>| match sought.get(&FieldName::new(level, path, content)) {
                    Some(tokens) => self.passages(path, &values, tokens, analyze, cx),
                    None => Ok(Vec::new()),
                };
            let before = highlights.len();
            for (multi, string) in
                types.strings.iter().filter(|(multi, string)| string.can_highlight && self.wants(path, multi))
            {
                highlights
                    .extend(find(Content::Text(multi), &|text, emit| string.analyzer.analyze(text, emit))?);
            }
            if let Some((autocomplete, _)) =
                types.autocomplete.as_ref().filter(|_| highlights.len() == before && self.wants(path, ""))
            {
                highlights
                    .extend(find(Content::Autocomplete, &|text, emit| autocomplete.analyze(text, emit))?);
            }
        }
        Ok(highlights)
    }

    fn passages(
        &self,
        path: &str,
        values: &[&str],
        sought: &[&Tokens],
        analyze: &Analyze<'_>,
        cx: &EvalContext,
    ) -> Result<Vec<Document>> {
        let (mut terms, mut ranges, mut automata) = (BTreeSet::new(), Vec::new(), Vec::new());
        for tokens in sought {
            match tokens {
                Tokens::Term(term, _) => terms.extend([term.as_str()]),
                Tokens::Phrase { words, .. } => {
                    terms.extend(words.iter().flat_map(|word| &word.terms).map(String::as_str))
                }
                Tokens::Between(range) => ranges.push(&range.start[..]..&range.end[..]),
                Tokens::Pattern { pattern, .. } => automata.push(RefCell::new(pattern.automaton())),
            }
        }
        let memory = cx.memory.clone();
        let test = |term: &str| {
            cx.step(1 + ranges.len() + automata.len())?;
            let is_listed =
                terms.contains(term) || ranges.iter().any(|range| range.contains(&term.as_bytes()));
            automata.iter().try_fold(is_listed, |is_hit, automaton| {
                Ok(is_hit || automaton.borrow_mut().matches(term, &memory)?)
            })
        };
        let failure = OnceCell::<base::Error>::new();
        let is_hit = |term: &str| {
            failure.get().is_none() && test(term).map_err(|error| failure.set(error)).unwrap_or(false)
        };
        let found = passages(values, &self.options, analyze, &is_hit);
        failure
            .into_inner()
            .map_or_else(|| Ok(found.iter().map(|passage| passage.to_document(path)).collect()), Err)
    }
}
