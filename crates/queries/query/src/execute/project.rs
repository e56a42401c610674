//! Operators that make one row of each document: they add what is known about it, or apply the options of a find.

use std::sync::Arc;

use base::Result;
use document::batch::Batch;
use document::filter::Filter;
use document::metadata::{Metadata, MetadataField};
use document::pipeline::operator::{Apply, Context, Flow, Input, NextBatch, Operator, Tree};
use document::pipeline::{Row, Stage};
use document::projection::Projection;
use document::{DocBuf, DocRef, Value};

use super::context::{KeyedRows, ShardContext};
use super::keys::RowKeys;
use crate::plan::Access;
use crate::read::ReadRequest;
use crate::series::place;

/// Gives rows the metadata of a search, and sort keys if an index has provided their order.
pub(super) struct Annotate {
    input: Input<ShardContext>,
    rows: KeyedRows,
    search: Option<Arc<Filter>>,
    ranks: bool,
}

impl Annotate {
    pub(super) fn tree(
        input: Tree<ShardContext>,
        request: &ReadRequest,
        adds_metadata: bool,
        ranks: bool,
    ) -> Tree<ShardContext> {
        let search = adds_metadata.then(|| Arc::clone(&request.filter).for_recheck());
        Box::new(Annotate { input: Input::new(input), rows: KeyedRows::default(), search, ranks })
    }
}

impl Operator<ShardContext> for Annotate {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            // The filter must not see that of the last row.
            cx.eval().set_metadata(None);
            self.rows.refill(&mut self.input, cx, wanted).await?;
            let mut batch = Batch::default();
            while let Some((row, keys)) = self.rows.pop() {
                match cx.request.sort.as_ref().filter(|_| self.ranks && keys.sort.is_empty()) {
                    Some(sort) => {
                        let mut sort = sort.key_by(row.as_doc(), cx.request.collation())?;
                        cx.request.extend_for_ties(&mut sort, row.as_doc(), keys.document);
                        cx.keys.push(RowKeys { sort: &sort, ..keys });
                    }
                    None => cx.keys.push(keys),
                }
                let metadata = self.search.as_ref().map(|search| search.metadata(row.as_doc(), cx.eval()));
                batch.push(row.with_metadata(metadata.transpose()?.flatten().as_ref()));
            }
            Ok((batch, Flow::done_if(self.input.is_done())))
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

/// What a find returns of a document.
#[derive(Clone, Debug, Default)]
pub struct Shown {
    /// `None` for all fields.
    pub projection: Option<Projection>,
    /// Whether the fields of the index are returned instead (`returnKey`).
    pub index_key: bool,
    /// Whether it gets a field `$recordId`: a number that stays the same as long as the document exists.
    pub record_id: bool,
}

impl Shown {
    pub(super) fn is_document(&self) -> bool {
        self.projection.is_none() && !self.index_key && !self.record_id
    }
}

/// Applies a [`Shown`]. A small document may have a large result, so one batch may become several.
pub(super) struct Project {
    input: Input<ShardContext>,
    rows: KeyedRows,
    shown: Shown,
    /// Finds the element of a positional projection.
    filter: Arc<Filter>,
    /// The fields of a projection that only includes whole top-level fields. A document of an index entry often has no others.
    whole_fields: Option<Vec<String>>,
    /// Whether the projection reads `sortKey`, `indexKey` and `recordId` with `$meta`.
    reads_keys: [bool; 3],
}

impl Project {
    pub(super) fn tree(input: Tree<ShardContext>, request: &ReadRequest, shown: Shown) -> Tree<ShardContext> {
        let filter = Arc::clone(&request.filter).for_recheck();
        let whole_fields = whole_fields(request, &shown);
        let reads = |field| shown.projection.as_ref().is_some_and(|parsed| request.projects(parsed, field));
        let reads_keys =
            [MetadataField::SortKey, MetadataField::IndexKey, MetadataField::RecordId].map(reads);
        // The stage calls a script for a whole batch, but knows no keys.
        if let Shown { projection: Some(projection), index_key: false, record_id: false } = &shown
            && projection.is_scripted_stage()
            && !reads_keys.contains(&true)
            && !request.filter.is_search()
        {
            return Apply::tree(input, &[Stage::Project(projection.clone())]);
        }
        Box::new(Project {
            input: Input::new(input),
            rows: KeyedRows::default(),
            shown,
            filter,
            whole_fields,
            reads_keys,
        })
    }

    /// The metadata of a row, with the keys that the projection reads.
    fn metadata(&self, row: &Row, key: &[u8], cx: &ShardContext) -> Arc<Metadata> {
        let mut metadata = row.metadata().map(|metadata| Metadata::clone(metadata)).unwrap_or_default();
        let [reads_sort_key, reads_index_key, reads_record_id] = self.reads_keys;
        if let Some(sort) = cx.request.sort.as_ref().filter(|_| reads_sort_key) {
            let values = sort.values(row.as_doc(), Some(&metadata), cx.request.collation());
            metadata = metadata.with(MetadataField::SortKey, values);
        }
        let index_key = reads_index_key.then(|| index_key(&cx.plan.access, key, row.as_doc()));
        if let Some(index_key) = index_key.filter(|index_key| !index_key.is_empty()) {
            metadata = metadata.with(MetadataField::IndexKey, index_key);
        }
        if reads_record_id {
            metadata = metadata.with(MetadataField::RecordId, record_id(key));
        }
        Arc::new(metadata)
    }

    #[inline]
    fn is_projected(&self, row: &Row) -> bool {
        let (Some(kept), DocRef::Raw(raw)) = (&self.whole_fields, row.as_doc()) else { return false };
        let mut fields = raw.iter();
        std::iter::from_fn(|| fields.next_element())
            .all(|field| kept.iter().any(|kept| kept.as_bytes() == field.name))
    }

    fn show(&self, row: &Row, key: &[u8], cx: &ShardContext) -> Result<DocBuf> {
        let (document, eval) = (row.as_doc(), cx.eval());
        let shown = match &self.shown.projection {
            _ if self.shown.index_key => DocBuf::encode(&index_key(&cx.plan.access, key, document))?,
            Some(projection) => {
                let with_keys = self.reads_keys.contains(&true).then(|| self.metadata(row, key, cx));
                eval.set_metadata(with_keys.as_ref().or(row.metadata()));
                let details = if projection.is_positional() {
                    self.filter.matches_positional(document, eval)?
                } else {
                    None
                };
                projection.apply(document, details.as_ref(), eval)?
            }
            None => row.clone().into_docbuf()?,
        };
        if !self.shown.record_id {
            return Ok(shown);
        }
        let mut shown = shown.to_document();
        shown.insert("$recordId", record_id(key));
        DocBuf::encode(&shown)
    }
}

/// MongoDB's record ids are positive.
fn record_id(key: &[u8]) -> i64 {
    (document::key::hash(place::document_key(key)) >> 1).cast_signed()
}

impl Operator<ShardContext> for Project {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            if self.rows.is_empty() {
                let batch = self.input.next(cx, wanted).await?;
                if (0..batch.len()).all(|row| self.is_projected(&batch.row(row))) {
                    return Ok((batch, Flow::done_if(self.input.is_done())));
                }
                self.rows.replace(batch, cx);
            }
            cx.keys.clear();
            let mut batch = Batch::default();
            while let Some((row, keys)) =
                self.rows.peek().filter(|_| batch.len() < wanted && !batch.is_full() && !cx.is_paused)
            {
                let Some(shown) = cx.within_steps(self.show(row, keys.document, cx))? else { break };
                cx.keys.push(keys);
                batch.push(Row::Raw(shown));
                self.rows.pop();
            }
            Ok((batch, Flow::done_if(self.input.is_done() && self.rows.is_empty())))
        })
    }

    fn suspend(&mut self) {
        self.input.suspend();
    }
}

fn whole_fields(request: &ReadRequest, shown: &Shown) -> Option<Vec<String>> {
    let is_flag = |(name, value): (&str, Value<'_>)| {
        !name.contains('.')
            && matches!(value, Value::Int32(_) | Value::Int64(_) | Value::Double(_) | Value::Boolean(_))
    };
    let is_plain =
        !shown.index_key && !shown.record_id && request.projection.as_ref()?.as_doc().iter().all(is_flag);
    Some(shown.projection.as_ref().filter(|_| is_plain)?.included()?.map(str::to_owned).collect())
}

/// The fields of the index by which an access path finds a document. Empty if it uses no index.
fn index_key(access: &Access, key: &[u8], document: DocRef<'_>) -> bson::Document {
    let scan = match access {
        Access::Index(scan) => Some(scan),
        Access::Document { id, .. } => return bson::doc! { "_id": id.clone() },
        other => other.scans().iter().find(|scan| scan.visits(key, document, None)),
    };
    scan.map(|scan| scan.index_key(key, document)).unwrap_or_default()
}
