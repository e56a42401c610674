//! Makes a segment: walks through each document along the mappings, and passes the terms of its values to the inverter.
//!
//! Invariant: no content of a document is a reason to fail. A value that does not fit the types of its field is not indexed, but
//! the field exists.

use std::cell::Cell;

use base::{Code, StepCounter};
use document::{DocRef, Value};
use segments::{Builder, Failure, Kind, Output, Result};

use crate::analysis::first_chars;
use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, Limit, PATH_BYTES_MAX, descend};
use crate::inverter::{Inverter, ValueWriter};
use crate::mapping::{Detail, GeoType, Mapping, Types};
use crate::revision::Revision;
use crate::runs::Runs;
use crate::{geo, legacy, omissions, scalar};

/// The rows of one level at which a segment ends.
const ROWS_MAX: u32 = 1 << 20;
/// Shapes are written at once. This keeps the offsets in a segment far below 32 bits.
const SHAPE_BYTES_MAX: u64 = 256 << 20;

impl Kind for Definition {
    fn reads(&self, field: &str) -> bool {
        self.scope(Level::ROOT).mapping.field(field).is_some()
    }

    fn revision(&self) -> u32 {
        Revision::Second as u32
    }

    fn needs_new_row(&self, document: DocRef<'_>) -> bool {
        legacy::needs_new_row(self, document)
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(SegmentBuilder {
            definition: self,
            runs: Runs::new(self.levels()),
            inverter: Inverter::new(self.levels()),
            level: Level::ROOT,
            path: String::new(),
            name: FieldName::default(),
            shape_bytes: 0,
            shape_steps: StepCounter::default(),
            exceeded: Vec::new(),
        })
    }
}

struct SegmentBuilder<'a> {
    definition: &'a Definition,
    runs: Runs,
    inverter: Inverter,
    /// Where the current value is.
    level: Level,
    path: String,
    name: FieldName,
    shape_bytes: u64,
    shape_steps: StepCounter,
    /// The limits that the current document has exceeded.
    exceeded: Vec<Limit>,
}

impl Builder for SegmentBuilder<'_> {
    fn add(&mut self, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        if self.has_full_run() {
            self.runs
                .add(std::mem::replace(&mut self.inverter, Inverter::new(self.definition.levels())), out)?;
        }
        self.shape_steps.set_limit(Some(geo::DOCUMENT_STEPS_MAX));
        self.exceeded.clear();
        omissions::of_whole(self.definition, document)
            .iter()
            .for_each(|name| self.inverter.note_omission(name));
        self.row(Level::ROOT, document, out)?;
        self.shape_bytes = out.position();
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.has_full_run() && self.runs.count() + 1 >= self.definition.size.runs_max
            || self.runs.rows.iter().zip(&self.inverter.rows).any(|(earlier, own)| earlier + own >= ROWS_MAX)
            || self.shape_bytes >= SHAPE_BYTES_MAX
    }

    fn finish(self: Box<Self>, out: &mut Output) -> Result<()> {
        self.runs.finish(self.inverter, out)
    }
}

impl<'a> SegmentBuilder<'a> {
    fn has_full_run(&self) -> bool {
        self.inverter.memory_bytes() >= self.definition.size.run_bytes
    }

    fn row(&mut self, level: Level, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        let outer = std::mem::replace(&mut self.level, level);
        self.mapped(document, &self.definition.scope(level).mapping, out)?;
        self.inverter.end_row(level);
        self.level = outer;
        Ok(())
    }

    fn mapped(&mut self, document: DocRef<'_>, mapping: &'a Mapping, out: &mut Output) -> Result<()> {
        self.fields(document, &|name| mapping.stored_field(name), out)
    }

    fn fields(
        &mut self,
        document: DocRef<'_>,
        types: &dyn Fn(&str) -> Option<&'a Types>,
        out: &mut Output,
    ) -> Result<()> {
        for (name, value) in document.iter() {
            let Some(types) = types(name) else { continue };
            let length = descend(&mut self.path, name);
            if self.path.len() > PATH_BYTES_MAX {
                self.note(Limit::PathBytes);
            } else if !self.value(value, types, out)? {
                self.mark_presence();
            }
            self.path.truncate(length);
        }
        Ok(())
    }

    /// Returns whether a field of the path has the row now.
    fn value(&mut self, value: Value<'_>, types: &'a Types, out: &mut Output) -> Result<bool> {
        match value {
            Value::Array(array) => array
                .iter()
                .try_fold(false, |has_row, element| Ok(self.value(element, types, out)? | has_row)),
            Value::Document(document) => self.document(document, types, out),
            Value::String(text) => {
                out.check()?;
                self.string(text, types);
                Ok(types.takes(text))
            }
            _ => Ok(self.add_terms(Content::Scalars, types.scalar(&value).as_slice())),
        }
    }

    fn document(&mut self, document: DocRef<'_>, types: &'a Types, out: &mut Output) -> Result<bool> {
        let mut has_row = types.embedded.is_some();
        if let Some(geo) = types.geo {
            out.check()?;
            has_row |= match geo::terms(document, geo == GeoType::Shapes, &self.shape_steps, out) {
                Err(Failure::Error(error)) if error.code == Code::STEP_LIMIT_EXCEEDED => {
                    self.omit(Content::Locations);
                    true
                }
                terms => self.add_terms(Content::Locations, &terms?),
            };
        }
        if let Some(level) = types.embedded {
            self.name.set(self.level, &self.path, Content::Children);
            if self.inverter.add_child(&self.name) {
                self.row(level, document, out)?;
            }
        }
        match &types.document {
            Some(mapping) => self.mapped(document, mapping, out)?,
            None if types.is_dynamic => self.fields(document, &|_| Some(types), out)?,
            None => return Ok(has_row),
        }
        self.mark_presence();
        Ok(true)
    }

    fn string(&mut self, text: &str, types: &Types) {
        let (mut lacks_tokens, is_cut) = (false, Cell::new(false));
        for (multi, string) in types.strings.iter().filter(|(_, string)| string.indexes(text)) {
            if let Some(mut writer) = self.writer(Content::Text(multi), string.detail, string.has_norms) {
                let positions = string.analyzer.analyze_noting(text, &is_cut, &mut |token| {
                    writer.add(token.text.as_bytes(), token.position)
                });
                lacks_tokens |= !writer.end_text(positions);
            }
        }
        if let Some((autocomplete, _)) = &types.autocomplete
            && let Some(mut writer) = self.writer(Content::Autocomplete, Detail::Frequencies, true)
        {
            let positions = autocomplete.analyze(text, Revision::Second, &is_cut, &mut |token| {
                writer.add(token.text.as_bytes(), token.position)
            });
            lacks_tokens |= !writer.end_text(positions);
        }
        if lacks_tokens {
            self.mark_presence();
        }
        if is_cut.get() {
            self.note(Limit::Tokens);
        }
        self.add_terms(Content::Scalars, types.scalar(&Value::String(text)).as_slice());
        if types.has_string_facet {
            self.add_terms(Content::Facet, scalar::term(&Value::String(text)).as_slice());
        }
    }

    /// Records the first path at which the document exceeds a limit.
    #[cold]
    fn note(&mut self, limit: Limit) {
        if !self.exceeded.contains(&limit) {
            self.exceeded.push(limit);
            self.name.set(self.level, first_chars(&self.path, PATH_BYTES_MAX), Content::Beyond(limit));
            self.inverter.note_omission(&self.name);
        }
    }

    fn writer(&mut self, content: Content<'_>, detail: Detail, has_norms: bool) -> Option<ValueWriter<'_>> {
        self.name.set(self.level, &self.path, content);
        self.inverter.value(&self.name, detail, has_norms)
    }

    /// Returns whether there are any.
    fn add_terms(&mut self, content: Content<'_>, terms: &[Vec<u8>]) -> bool {
        if !terms.is_empty()
            && let Some(mut writer) = self.writer(content, Detail::Rows, false)
        {
            terms.iter().for_each(|term| writer.add(term, 0));
        }
        !terms.is_empty()
    }

    fn mark_presence(&mut self) {
        if let Some(writer) = self.writer(Content::Presence, Detail::Rows, false) {
            writer.mark();
        }
    }

    fn omit(&mut self, content: Content<'_>) {
        if let Some(mut writer) = self.writer(content, Detail::Rows, false) {
            writer.omit();
        }
    }
}
