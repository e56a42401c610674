//! How the first revision of terms differs from the second.
//!
//! Invariant: if [`needs_new_row`] says no, both revisions have the same terms for the document. It walks as the builder does, but inverts nothing.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};

use base::StepCounter;
use document::geo::Location;
use document::{ArrayRef, DocRef, Value};

use crate::analysis::{Autocomplete, MAX_TOKEN_BYTES};
use crate::definition::Definition;
use crate::field::{Level, PATH_BYTES_MAX};
use crate::mapping::{GeoType, Mapping, Types};
use crate::revision::Revision;
use crate::{geo, omissions};

const VECTOR_LENGTH_MIN: usize = 128;

/// Whether the first revision takes an array for an embedding, and leaves it out.
fn omits(array: ArrayRef<'_>, types: &Types) -> bool {
    let add = |doubles, element: Value<'_>| {
        element.is_number().then(|| doubles + usize::from(matches!(element, Value::Double(_))))
    };
    types.is_dynamic
        && types.number.is_some()
        && array.iter().try_fold(0, add).is_some_and(|doubles| doubles >= VECTOR_LENGTH_MIN)
}

pub(crate) fn needs_new_row(definition: &Definition, document: DocRef<'_>) -> bool {
    let mut walk = Walk { definition, steps: StepCounter::default(), differs: false };
    walk.steps.set_limit(Some(geo::DOCUMENT_STEPS_MAX));
    walk.mapped(document, &definition.scope(Level::ROOT).mapping, 0);
    walk.differs || !omissions::of_whole(definition, document).is_empty()
}

struct Walk<'a> {
    definition: &'a Definition,
    steps: StepCounter,
    differs: bool,
}

impl<'a> Walk<'a> {
    /// `length` is that of the document's path.
    fn mapped(&mut self, document: DocRef<'_>, mapping: &'a Mapping, length: usize) {
        self.fields(document, &|name| mapping.stored_field(name), length);
    }

    fn fields(&mut self, document: DocRef<'_>, types: &dyn Fn(&str) -> Option<&'a Types>, length: usize) {
        for (name, value) in document.iter() {
            let Some(types) = types(name).filter(|_| !self.differs) else { continue };
            let length = length + usize::from(length > 0) + name.len();
            if length > PATH_BYTES_MAX || !self.value(value, types, length) {
                self.differs = true;
            }
        }
    }

    /// Returns whether the first revision knows that the field exists.
    fn value(&mut self, value: Value<'_>, types: &'a Types, length: usize) -> bool {
        match value {
            Value::Array(array) => {
                self.differs |= omits(array, types);
                array.iter().fold(false, |exists, element| self.value(element, types, length) | exists)
            }
            Value::Document(document) => self.document(document, types, length),
            Value::String(text) => {
                self.differs = self.differs || has_other_tokens(text, types);
                types.takes(text)
            }
            _ => types.scalar(&value).is_some(),
        }
    }

    fn document(&mut self, document: DocRef<'_>, types: &'a Types, length: usize) -> bool {
        let mut exists = types.embedded.is_some();
        if let Some(kind) = types.geo {
            self.differs |= !geo::member_points(document).is_empty();
            exists |= geo::has_type(document, kind == GeoType::Shapes)
                && Location::parse(document, &self.steps).is_ok();
        }
        if let Some(level) = types.embedded {
            self.mapped(document, &self.definition.scope(level).mapping, length);
        }
        match &types.document {
            Some(mapping) => self.mapped(document, mapping, length),
            None if types.is_dynamic => self.fields(document, &|_| Some(types), length),
            None => return exists,
        }
        true
    }
}

fn has_other_tokens(text: &str, types: &Types) -> bool {
    let is_cut = Cell::new(false);
    for (_, string) in types.strings.iter().filter(|(_, string)| string.indexes(text)) {
        // A built-in analyzer loses nothing of a short text.
        if text.len() > MAX_TOKEN_BYTES || !string.analyzer.name().starts_with("lucene.") {
            string.analyzer.analyze_noting(text, &is_cut, &mut |_| {});
        }
    }
    let digest = |autocomplete: &Autocomplete, revision| {
        let mut hasher = DefaultHasher::new();
        autocomplete.analyze(text, revision, &is_cut, &mut |token| token.text.hash(&mut hasher));
        hasher.finish()
    };
    let differs =
        |(field, _): &(Autocomplete, _)| digest(field, Revision::First) != digest(field, Revision::Second);
    types.autocomplete.as_ref().is_some_and(differs) || is_cut.get()
}
