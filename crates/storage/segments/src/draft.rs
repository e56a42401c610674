//! Changes a list of segments until it fits a view of the store, which may be newer or older.
//!
//! Invariant: after each step, no key has two live rows. So an unfinished draft is a valid start for a scan.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use document::DocBuf;
use storage::Direction;

use crate::build::{Job, Lane, MEDIUM_BYTES_MAX, SMALL_BYTES_MAX};
use crate::kind::fingerprint;
use crate::policy::take_absorbed;
use crate::sorted_rows::{Finder, SortedRows};
use crate::{Bitmap, Result, Segment};

pub(crate) struct Draft {
    segments: Vec<Segment>,
}

impl Draft {
    pub(crate) fn new(segments: Vec<Segment>) -> Draft {
        Draft { segments }
    }

    /// The segments with live rows, the largest first.
    pub(crate) fn segments(&self) -> Arc<[Segment]> {
        let mut segments =
            Vec::from_iter(self.segments.iter().filter(|segment| segment.live().count() > 0).cloned());
        segments.sort_by_key(|segment| Reverse(segment.live().count()));
        segments.into()
    }

    /// For a view in which no other documents than these may differ.
    pub(crate) async fn update(&mut self, job: &Job<'_>, mut changed: Vec<Bytes>) -> Result<()> {
        changed.sort();
        changed.dedup();
        let (mut finder, mut cursor) = (Finder::new(&self.segments)?, Arc::clone(job.view).cursor());
        let (mut missing, mut bytes, memory) = (Vec::new(), 0, job.node.files.memory.reservation());
        for key in changed {
            let document = job.fetch(cursor.as_mut(), &key)?;
            if let Some(row) = finder.find(&key)? {
                if document
                    .as_ref()
                    .is_some_and(|document| fingerprint(job.kind, document.as_doc()) == row.fingerprint)
                {
                    continue;
                }
                self.segments[row.segment].kill(row.number);
            }
            if let Some(document) = document {
                bytes += document.bytes().len() as u64;
                // A reader is waiting, so it is spared a second fetch. The original would keep its block in memory.
                let stored = document.bytes();
                let is_kept =
                    !job.needs_files && bytes <= MEDIUM_BYTES_MAX && memory.grow(stored.len()).is_ok();
                missing.push((key, is_kept.then(|| DocBuf::from_validated(Bytes::copy_from_slice(stored)))));
            }
        }
        // Much work that a reader has left in memory is not done again.
        for segment in self.segments.iter_mut().filter(|_| job.needs_files) {
            if segment.is_resident() && segment.live_bytes() >= SMALL_BYTES_MAX {
                *segment = job.copy_to_file(segment)?;
            }
        }
        let absorbed = take_absorbed(&mut self.segments, bytes, job.needs_files);
        bytes += absorbed.iter().map(Segment::live_bytes).sum::<u64>();
        let mut rows = SortedRows::new(&absorbed)?;
        while let Some(row) = rows.next_until(None)? {
            missing.push((row.key, None));
        }
        missing.sort_by(|a, b| a.0.cmp(&b.0));
        let (lane, mut missing) =
            (if bytes <= SMALL_BYTES_MAX { Lane::Small } else { Lane::Medium }, missing.into_iter());
        self.segments.extend(job.segments_of(lane, &mut || Ok(missing.next())).await?);
        Ok(())
    }

    /// For any view: compares all documents with the rows. `checkpoint` gets the draft after each large segment.
    pub(crate) async fn compare(
        &mut self,
        job: &Job<'_>,
        checkpoint: &(dyn Fn(&Draft) -> Result<()> + Sync),
    ) -> Result<()> {
        // Each damaged segment that is found later would cost another scan.
        if self.segments.iter().any(Segment::is_damaged) {
            self.segments.iter().try_for_each(|segment| segment.stored.verify(&|| job.check()))?;
        }
        self.segments.retain(|segment| !(segment.is_damaged() || job.needs_files && segment.is_resident()));
        let documents = &job.node.documents;
        let indexed_bytes = self.segments.iter().map(Segment::live_bytes).sum();
        let is_large =
            job.view.size_bytes(&documents.range)?.saturating_sub(indexed_bytes) > MEDIUM_BYTES_MAX / 2;
        let mut rows = SortedRows::new(&self.segments)?;
        let mut stored = job.view.scan(documents.range.clone(), Direction::Forward).fuse();
        job.scanned.store(0, Ordering::Relaxed);
        loop {
            let mut next_missing = || loop {
                job.check()?;
                let pair = stored.next().transpose()?;
                let next = pair
                    .map(|(key, value)| (documents.decode)(&key, &value).map(|document| (key, document)))
                    .transpose()?;
                job.scanned.fetch_add(next.is_some().into(), Ordering::Relaxed);
                let mut has_row = false;
                while let Some(row) = rows.next_until(next.as_ref().map(|(key, _)| &key[..]))? {
                    has_row = next.as_ref().is_some_and(|(key, document)| {
                        *key == row.key && fingerprint(job.kind, document.as_doc()) == row.fingerprint
                    });
                    if !has_row {
                        self.segments[row.segment].kill(row.number);
                    }
                }
                if !has_row {
                    return Ok(next);
                }
            };
            let Some(segment) = job
                .next_segment(if is_large { Lane::Large } else { Lane::Medium }, &mut next_missing)
                .await?
            else {
                return Ok(());
            };
            let is_full = segment.facts.is_full;
            self.segments.push(segment);
            if is_full {
                checkpoint(self)?;
            }
        }
    }

    /// Puts the outputs of a merge in the place of its inputs. Rows that have died during the merge die in the outputs too.
    pub(crate) fn replace(&mut self, inputs: &[Segment], mut outputs: Vec<Segment>) -> Result<()> {
        let mut died = inputs.to_vec();
        for input in &mut died {
            if let Some(position) = self.segments.iter().position(|segment| segment.is_same(input)) {
                let now = self.segments.remove(position);
                let words = input.live().words().iter().zip(now.live().words());
                input.live = Arc::new(Bitmap::from_words(words.map(|(then, now)| then & !now).collect()));
            }
        }
        let (mut died, mut finder) = (SortedRows::new(&died)?, Finder::new(&outputs)?);
        while let Some(old) = died.next_until(None)? {
            if let Some(new) = finder.find(&old.key)? {
                outputs[new.segment].kill(new.number);
            }
        }
        self.segments.extend(outputs);
        Ok(())
    }
}
