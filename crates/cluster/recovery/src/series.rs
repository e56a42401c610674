//! Salvages a damaged copy of a time series that is stored in buckets.
//!
//! Invariant: what is salvaged keeps the invariants of `query::series`, although damage may uncover buckets that were replaced.

use std::sync::Arc;

use base::StepCounter;
use bytes::Bytes;
use query::encoding::{self, Count, StoredDocument, TAG_BUCKET, TAG_COLUMNS, TAG_LOOSE};
use query::layered::LayeredView;
use query::series::{Span, measurements, place, unusable_keys};
use query::state::{Layout, ShardState};
use replica::offline;
use storage::{Direction, KeyRange, View};

/// The keys that have the measurements, in ascending order.
pub(crate) fn ranges() -> [KeyRange; 3] {
    [TAG_BUCKET, TAG_LOOSE, TAG_COLUMNS].map(|tag| KeyRange::prefix(vec![tag]))
}

/// Whether a view has any of them.
pub(crate) fn has_any(view: &dyn View) -> bool {
    ranges().into_iter().any(|range| has_keys(view, range))
}

fn has_keys(view: &dyn View, range: KeyRange) -> bool {
    matches!(view.scan(range, Direction::Forward).next(), Some(Ok(_)))
}

/// The view without unusable buckets, or without any if a conversion had not ended. `state` is `None` if it is damaged too.
pub(crate) fn usable(view: Arc<dyn View>, state: Option<&ShardState>) -> Arc<dyn View> {
    if !has_any(view.as_ref()) {
        return view;
    }
    if state.map_or_else(|| has_keys(view.as_ref(), encoding::document_range()), |state| !state.has_buckets())
    {
        return offline::without(view, ranges().into());
    }
    let unusable = unusable_keys(view.as_ref(), &StepCounter::default()).unwrap_or_default();
    let view = offline::without(view, vec![encoding::document_range()]);
    Arc::new(LayeredView::new(view, Arc::new(unusable.into_iter().map(|key| (key, None)).collect())))
}

/// The measurements of such a view, each with the key and the value that it would have in a plain collection.
pub(crate) fn as_documents(view: &dyn View) -> impl Iterator<Item = (Bytes, Bytes, StoredDocument)> {
    measurements(view, Span::ALL).flatten().map(|row| {
        let (address, value) = row.to_pair();
        let key = address.slice_ref(place::document_key(&address));
        (key, value, StoredDocument { document: row.document, commit: row.commit })
    })
}

/// Lets a shard keep the buckets of such a view, and counts their measurements. `None` if it has none, or if nothing says any more
/// that its collection is a time series.
pub(crate) fn keep_buckets(view: &dyn View, state: &mut ShardState) -> Option<Count> {
    state.options.time_series.as_ref().filter(|_| has_any(view))?;
    state.layout = Layout::Buckets;
    Some(measurements(view, Span::ALL).flatten().fold(Count::default(), |count, row| Count {
        documents: count.documents + 1,
        bytes: count.bytes + row.document.bytes().len() as u64,
    }))
}
