//! Two rows that stand for a whole bucket in `$min` and `$max`: its source with the least value at each path, and with the greatest.

use std::collections::BTreeSet;

use columns::Head;
use document::path::Path;
use document::{Collation, DocBuf, DocWriter, RawDoc, Value};

/// The paths in their order. None is within another, or within the source.
#[derive(Clone)]
pub(super) struct Extremes(Vec<Path>);

impl Extremes {
    /// `None` if one document cannot have a scalar at each path.
    pub(super) fn at(paths: BTreeSet<Path>) -> Option<Extremes> {
        let paths = Vec::from_iter(paths);
        paths.windows(2).all(|pair| !pair[0].is_prefix_of(&pair[1])).then_some(Extremes(paths))
    }

    /// `None` if the head does not tell what the accumulators would find.
    pub(super) fn rows(&self, source: RawDoc<'_>, head: &Head, collation: &Collation) -> Option<[DocBuf; 2]> {
        let mut bounds = Vec::with_capacity(self.0.len());
        for path in &self.0 {
            // Like the summary, the accumulators ignore nulls. Unlike it, they take an array as one value.
            let Some((least, greatest)) =
                head.summary(path.parts()).filter(|summary| !summary.has_arrays)?.bounds
            else {
                continue;
            };
            if !(collation.is_simple()
                || greatest.is_number()
                || matches!((least, greatest), (Value::DateTime(_), Value::DateTime(_))))
            {
                return None;
            }
            bounds.push((path, [least, greatest]));
        }
        let row = |end| {
            let mut row = DocWriter::with_capacity(source.bytes().len() + 32 * bounds.len());
            source.iter().next_element().inspect(|source| row.element(source));
            write(&bounds, 0, end, &mut row);
            row.finish()
        };
        Some([row(0)?, row(1)?])
    }
}

/// Writes one end of bounds whose paths are equal before `depth`.
fn write(bounds: &[(&Path, [Value<'_>; 2])], depth: usize, end: usize, out: &mut DocWriter) {
    for same in bounds.chunk_by(|(a, _), (b, _)| a.parts()[depth] == b.parts()[depth]) {
        let (parts, value) = (same[0].0.parts(), &same[0].1[end]);
        match parts.len() == depth + 1 {
            true => out.field(&parts[depth].name, value),
            false => {
                out.nested(parts[depth].name.as_bytes(), false, |inner| write(same, depth + 1, end, inner))
            }
        }
    }
}
