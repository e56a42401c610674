//! The option `highlight`: chooses the strings of a document, and the terms that are hits in each.
//!
//! As in MongoDB, what a search seeks in one string field is a hit in all that are highlighted. The n-grams of `autocomplete` are hits only in
//! their own field.
//!
//! Invariant: the highlights of a document have a bounded size, so no document makes a search fail by them.

use std::cell::Cell;
use std::collections::BTreeMap;

use base::Result;
use bson::Document;
use document::{DocRef, EvalContext, Value};

use crate::analysis::first_chars;
use crate::argument::{Argument, unindexed};
use crate::definition::Definition;
use crate::field::{Content, FieldName, fits, visit_strings};
use crate::highlight::{Options, Passage};
use crate::plan::{Plan, Tokens};
use crate::query::TextPath;
use crate::revision::Revision;
use crate::sought::Sought;

/// For the highlights of one document. Each part of a passage counts with `PART_BYTES` more.
const BYTES_MAX: usize = 4 << 20;
const PART_BYTES: usize = 200;

#[derive(Debug)]
pub(crate) struct Highlighter {
    paths: Vec<TextPath>,
    options: Options,
}

impl Highlighter {
    pub(crate) fn parse(options: &Argument<'_>, definition: &Definition) -> Result<Highlighter> {
        options.allow(&["path", "maxCharsToExamine", "maxNumPassages"])?;
        let (option, default) = (options.require("path")?, Options::default());
        let paths = TextPath::parse_list(&option)?;
        for path in &paths {
            let TextPath::Exact { path, multi } = path else { continue };
            if !definition.types_anywhere(path).any(|(_, types)| {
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

    /// Without `multi`, with any analyzer.
    fn wants(&self, path: &str, multi: Option<&str>) -> bool {
        self.paths.iter().any(|wanted| match wanted {
            TextPath::Exact { path: wanted, multi: analyzer } => {
                wanted == path && multi.is_none_or(|multi| analyzer == multi)
            }
            TextPath::Wildcard(pattern) => multi.is_none_or(str::is_empty) && fits(pattern, path),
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
        let mut by_field = BTreeMap::<_, Vec<&Tokens>>::new();
        plan.sought().into_iter().for_each(|(field, tokens)| by_field.entry(field).or_default().push(tokens));
        let is_text = |field: &FieldName| !field.has(Content::Autocomplete) && !field.has(Content::Scalars);
        let words = Sought::new(
            by_field.iter().filter(|(field, _)| is_text(field)).flat_map(|(_, tokens)| tokens).copied(),
            cx,
        )?;
        let levels = BTreeMap::from_iter(by_field.keys().map(|field| (field.path(), field.level())));
        let (mut strings, memory) = (BTreeMap::<_, Vec<_>>::new(), cx.memory.clone());
        cx.read_document(document)?;
        visit_strings(Value::Document(document), &mut String::new(), &mut |path, text| {
            cx.step(self.paths.len())?;
            if self.wants(path, None) {
                memory.grow(
                    2 * size_of::<&str>()
                        + if strings.contains_key(path) { 0 } else { PART_BYTES + path.len() },
                )?;
                strings.entry(path.to_owned()).or_default().push(text);
            }
            Ok(())
        })?;
        let (mut highlights, mut room) = (Vec::new(), BYTES_MAX);
        for (path, values) in &strings {
            let is_searched = |level| levels.get(path.as_str()).is_none_or(|searched| *searched == level);
            let Some((level, types)) =
                definition.types_anywhere(path).find(|(level, _)| room > 0 && is_searched(*level))
            else {
                continue;
            };
            let sought = |content| by_field.get(&FieldName::new(level, path, content));
            let mut found = Vec::new();
            let wanted = || {
                types
                    .strings
                    .iter()
                    .filter(|(multi, string)| string.can_highlight && self.wants(path, Some(multi)))
            };
            for (_, string) in wanted() {
                found
                    .extend(words.passages(values, &self.options, &|text, emit| {
                        string.analyzer.analyze(text, emit)
                    })?);
            }
            // Words that were sought in other fields must not hide what was completed in this one.
            if let (Some((autocomplete, _)), Some(grams)) =
                (&types.autocomplete, sought(Content::Autocomplete))
                && self.wants(path, Some(""))
                && (found.is_empty() || wanted().all(|(multi, _)| sought(Content::Text(multi)).is_none()))
            {
                let completed = Sought::new(grams.iter().copied(), cx)?.passages(
                    values,
                    &self.options,
                    &|text, emit| autocomplete.analyze(text, Revision::Second, &Cell::new(false), emit),
                )?;
                found = if completed.is_empty() { found } else { completed };
            }
            highlights.extend(
                found
                    .into_iter()
                    .filter_map(|passage| Some(fitted(passage, path, &mut room)?.to_document(path))),
            );
        }
        Ok(highlights)
    }
}

/// As much of a passage as there is room for.
fn fitted<'a>(mut passage: Passage<'a>, path: &str, room: &mut usize) -> Option<Passage<'a>> {
    *room = room.saturating_sub(PART_BYTES + path.len());
    passage.parts.retain_mut(|part| {
        let bytes = PART_BYTES + part.value.len();
        if bytes > *room {
            part.value = first_chars(part.value, *room / size_of::<char>());
        }
        *room = room.saturating_sub(bytes);
        !part.value.is_empty()
    });
    (!passage.parts.is_empty()).then_some(passage)
}
