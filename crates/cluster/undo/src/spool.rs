//! Sorts the work of an undo by keys, in temporary files if it is large.

use std::cmp::Ordering;

use base::{Code, Error, Result};
use cluster::command::ReadSpec;
use cluster::{Cluster, OperationContext};
use document::EvalContext;
use document::batch::Flow;
use document::external_sort::{ExternalSort, SortItem, read_part, write_part};
use minicbor::{Decode, Encode};

/// What a spool can have.
pub(crate) trait Spooled: Clone + Encode<()> + for<'b> Decode<'b, ()> {
    /// About the memory that it takes besides its own size.
    fn size_bytes(&self) -> usize;
}

/// A value with its key. No two have the same key.
#[derive(Clone)]
pub(crate) struct Keyed<T> {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Box<T>,
}

/// An external sort of values by their keys.
pub(crate) struct Spool<T> {
    sort: ExternalSort<Keyed<T>>,
    /// The values that were read since [`Spool::keep`].
    kept: Option<ExternalSort<Keyed<T>>>,
    pub(crate) context: EvalContext,
    /// The number of values that were added.
    pub(crate) count: u64,
}

impl<T: Spooled> Spool<T> {
    pub(crate) fn new(cluster: &Cluster, cx: &OperationContext) -> Spool<T> {
        let context = cluster.contexts.for_read(cx, None, &ReadSpec::default());
        Spool { sort: ExternalSort::new("psdbUndo", None), kept: None, context, count: 0 }
    }

    pub(crate) fn add(&mut self, key: Vec<u8>, value: T) -> Result<()> {
        self.count += 1;
        self.sort.add(Keyed { key, value: Box::new(value) }, &self.context)
    }

    /// Ends the input.
    pub(crate) async fn finish(&mut self, cluster: &Cluster, cx: &OperationContext) -> Result<()> {
        while self.sort.finish(&self.context)? != Flow::Done {
            cluster.threads.yield_and_check_deadline(cx).await?;
        }
        Ok(())
    }

    pub(crate) fn next(&mut self) -> Result<Option<Keyed<T>>> {
        let next = self.sort.next_item()?;
        if let (Some(kept), Some(next)) = (&mut self.kept, &next) {
            kept.add(next.clone(), &self.context)?;
        }
        Ok(next)
    }

    /// Keeps the values that are read from now on.
    pub(crate) fn keep(&mut self) {
        self.kept = Some(ExternalSort::new("psdbUndo", None));
    }

    /// Begins again with the kept values, after all have been read.
    pub(crate) async fn rewind(&mut self, cluster: &Cluster, cx: &OperationContext) -> Result<()> {
        self.sort = self.kept.take().expect("the values were kept");
        self.finish(cluster, cx).await
    }
}

impl<T: Spooled> SortItem for Keyed<T> {
    fn memory_bytes(&self) -> usize {
        // The heap of the sort may be half empty.
        2 * size_of::<Self>() + size_of::<T>() + self.key.capacity() + self.value.size_bytes()
    }

    /// Events and steps own their documents.
    fn unshare(&mut self) {}

    fn write(&self, record: &mut Vec<u8>) -> Result<()> {
        write_part(&self.key, record);
        minicbor::encode(&self.value, record)
            .map_err(|error| Error::new(Code::INTERNAL_ERROR, error.to_string()))
    }

    fn read(record: &[u8]) -> Option<Keyed<T>> {
        let (key, value) = read_part(record)?;
        Some(Keyed { key: key.to_vec(), value: minicbor::decode(value).ok()? })
    }
}

impl<T> Ord for Keyed<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key.cmp(&other.key)
    }
}

impl<T> PartialOrd for Keyed<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Keyed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl<T> Eq for Keyed<T> {}
