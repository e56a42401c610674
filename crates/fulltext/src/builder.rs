//! Makes a segment: walks through each document along the mappings, and passes the terms of its values to the inverter.
//!
//! Invariant: no content of a document is a reason to fail. A value that does not fit the types of its field is not indexed.

use base::{Code, StepCounter};
use document::{ArrayRef, DocRef, Value};
use segments::{Builder, Failure, Kind, Output, Result};

use crate::definition::Definition;
use crate::field::{Content, FieldName, Level, PATH_BYTES_MAX, descend};
use crate::inverter::{Inverter, ValueWriter};
use crate::mapping::{Detail, GeoType, Mapping, Types};
use crate::reader::VECTOR_LENGTH_MIN;
use crate::runs::{Runs, SegmentSize};
use crate::{geo, scalar};

/// The rows of one level at which a segment ends.
const ROWS_MAX: u32 = 1 << 20;
/// Shapes are written at once. This keeps the offsets in a segment far below 32 bits.
const SHAPE_BYTES_MAX: u64 = 256 << 20;
/// The work for checking and covering the shapes of one document.
const SHAPE_STEPS_MAX: u64 = 200_000_000;

impl Kind for Definition {
    fn reads(&self, field: &str) -> bool {
        self.scope(Level::ROOT).mapping.field(field).is_some()
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        self.builder_of_size(SegmentSize::DEFAULT)
    }
}

impl Definition {
    /// Like [`Kind::builder`], with other limits.
    pub fn builder_of_size(&self, size: SegmentSize) -> Box<dyn Builder + '_> {
        Box::new(SegmentBuilder {
            definition: self,
            size,
            runs: Runs::new(self.levels()),
            inverter: Inverter::new(self.levels()),
            level: Level::ROOT,
            path: String::new(),
            name: FieldName::default(),
            shape_bytes: 0,
            shape_steps: StepCounter::default(),
        })
    }
}

struct SegmentBuilder<'a> {
    definition: &'a Definition,
    size: SegmentSize,
    runs: Runs,
    inverter: Inverter,
    /// Where the current value is.
    level: Level,
    path: String,
    name: FieldName,
    shape_bytes: u64,
    shape_steps: StepCounter,
}

impl Builder for SegmentBuilder<'_> {
    fn add(&mut self, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        if self.has_full_run() {
            self.runs
                .add(std::mem::replace(&mut self.inverter, Inverter::new(self.definition.levels())), out)?;
        }
        self.shape_steps.set_limit(Some(SHAPE_STEPS_MAX));
        self.row(Level::ROOT, document, out)?;
        self.shape_bytes = out.position();
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.has_full_run() && self.runs.count() + 1 >= self.size.runs_max
            || self.runs.rows.iter().zip(&self.inverter.rows).any(|(earlier, own)| earlier + own >= ROWS_MAX)
            || self.shape_bytes >= SHAPE_BYTES_MAX
    }

    fn finish(self: Box<Self>, out: &mut Output) -> Result<()> {
        self.runs.finish(self.inverter, out)
    }
}

impl<'a> SegmentBuilder<'a> {
    fn has_full_run(&self) -> bool {
        self.inverter.memory_bytes() >= self.size.run_bytes
    }

    fn row(&mut self, level: Level, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        let outer = std::mem::replace(&mut self.level, level);
        self.mapped(document, &self.definition.scope(level).mapping, out)?;
        self.inverter.end_row(level);
        self.level = outer;
        Ok(())
    }

    fn mapped(&mut self, document: DocRef<'_>, mapping: &'a Mapping, out: &mut Output) -> Result<()> {
        // A name with dots must not write to the fields of a static mapping, which have other options.
        let is_shadowed = |name: &str| {
            name.is_empty()
                || name.split_once('.').is_some_and(|(first, _)| mapping.fields.contains_key(first))
        };
        self.fields(
            document,
            &|name| mapping.field(name).filter(|_| mapping.fields.is_empty() || !is_shadowed(name)),
            out,
        )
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
            if self.path.len() <= PATH_BYTES_MAX {
                self.value(value, types, out)?;
            }
            self.path.truncate(length);
        }
        Ok(())
    }

    fn value(&mut self, value: Value<'_>, types: &'a Types, out: &mut Output) -> Result<()> {
        match value {
            Value::Array(array) if types.is_dynamic && types.number.is_some() && is_vector(array) => {
                self.omit(Content::Scalars)
            }
            Value::Array(array) => array.iter().try_for_each(|element| self.value(element, types, out))?,
            Value::Document(document) => self.document(document, types, out)?,
            Value::String(text) => {
                out.check()?;
                self.string(text, types);
            }
            _ => self.add_terms(Content::Scalars, types.scalar(&value).as_slice()),
        }
        Ok(())
    }

    fn document(&mut self, document: DocRef<'_>, types: &'a Types, out: &mut Output) -> Result<()> {
        if let Some(geo) = types.geo {
            out.check()?;
            match geo::terms(document, geo == GeoType::Shapes, &self.shape_steps, out) {
                Err(Failure::Error(error)) if error.code == Code::STEP_LIMIT_EXCEEDED => {
                    self.omit(Content::Locations)
                }
                terms => self.add_terms(Content::Locations, &terms?),
            }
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
            None => return Ok(()),
        }
        self.mark_presence();
        Ok(())
    }

    fn string(&mut self, text: &str, types: &Types) {
        let mut lacks_tokens = false;
        for (multi, string) in types.strings.iter().filter(|(_, string)| string.indexes(text)) {
            if let Some(mut writer) = self.writer(Content::Text(multi), string.detail, string.has_norms) {
                let positions = string
                    .analyzer
                    .analyze(text, &mut |token| writer.add(token.text.as_bytes(), token.position));
                lacks_tokens |= !writer.end_text(positions);
            }
        }
        if let Some((autocomplete, _)) = &types.autocomplete
            && let Some(mut writer) = self.writer(Content::Autocomplete, Detail::Frequencies, true)
        {
            let positions =
                autocomplete.analyze(text, &mut |token| writer.add(token.text.as_bytes(), token.position));
            lacks_tokens |= !writer.end_text(positions);
        }
        if lacks_tokens {
            self.mark_presence();
        }
        self.add_terms(Content::Scalars, types.scalar(&Value::String(text)).as_slice());
        if types.has_string_facet {
            self.add_terms(Content::Facet, scalar::term(&Value::String(text)).as_slice());
        }
    }

    fn writer(&mut self, content: Content<'_>, detail: Detail, has_norms: bool) -> Option<ValueWriter<'_>> {
        self.name.set(self.level, &self.path, content);
        self.inverter.value(&self.name, detail, has_norms)
    }

    fn add_terms(&mut self, content: Content<'_>, terms: &[Vec<u8>]) {
        if !terms.is_empty()
            && let Some(mut writer) = self.writer(content, Detail::Rows, false)
        {
            terms.iter().for_each(|term| writer.add(term, 0));
        }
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

/// Whether an array looks like an embedding. Its numbers would take many times the space of the document's text.
fn is_vector(array: ArrayRef<'_>) -> bool {
    let doubles = array.iter().try_fold(0, |doubles, element| {
        element.is_number().then(|| doubles + usize::from(matches!(element, Value::Double(_))))
    });
    doubles.is_some_and(|doubles| doubles >= VECTOR_LENGTH_MIN)
}
