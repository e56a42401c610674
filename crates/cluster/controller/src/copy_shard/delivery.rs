//! Sends the pieces of a copy to its targets, in batches that fit.
//!
//! Always holds: a batch tells its target no more progress than the target has once it is committed.

use std::sync::atomic::Ordering;

use base::{Code, Error, Result};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::peer::{Operation, OperationReply};
use cluster::retry::{Attempt, Retries};
use query::copy::Pairs;
use query::encoding::TAG_RETRY;
use query::evaluate::{BATCH_TOO_LARGE, Batch};
use query::state::{Reached, ShardState};
use replica::bugs::Bug;
use shard::client::{ShardCall, unexpected};

use super::Copier;

/// A piece with more bytes for one target is sent in several batches. One note may cover many documents, and they may
/// have grown.
const COPY_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

impl Copier<'_> {
    /// Registers this run with every target. Returns the progress of earlier ones.
    pub(super) async fn begin_run(&self, state: &ShardState) -> Result<Vec<Reached>> {
        let batches = self.batches(vec![Pairs::new(); self.targets.len()], Reached::default(), false);
        let first = batches.enumerate().map(|(at, batch)| Batch {
            number: 0,
            origins: self.copy.origins(state, at),
            ..batch
        });
        Ok(self.deliver(first.collect()).await?.into_iter().map(|(_, reached)| reached).collect())
    }

    /// Sends a piece after all earlier ones were committed.
    pub(super) async fn send(&mut self, mut pairs: Vec<Pairs>, reached: Reached) -> Result<()> {
        while let Some(part) = take_part(&mut pairs) {
            // If another primary continues from here, it sends the whole piece again, which does no harm.
            self.send_batch(part, self.reached.clone()).await?;
        }
        self.send_batch(pairs, reached).await
    }

    async fn send_batch(&mut self, pairs: Vec<Pairs>, reached: Reached) -> Result<()> {
        let arrived = self.deliver(self.batches(pairs, reached.clone(), false).collect()).await?;
        (self.numbers, self.reached) = (arrived.into_iter().map(|(number, _)| number).collect(), reached);
        Ok(())
    }

    /// Sends a piece of the scan while others are under way. All pieces up to `committed` have arrived.
    pub(super) async fn send_unordered(&self, mut pairs: Vec<Pairs>, committed: Reached) -> Result<()> {
        while let Some(part) = take_part(&mut pairs) {
            self.deliver(self.batches(part, committed.clone(), true).collect()).await?;
        }
        self.deliver(self.batches(pairs, committed, true).collect()).await.map(drop)
    }

    /// The next batch of each target.
    fn batches(
        &self,
        mut pairs: Vec<Pairs>,
        reached: Reached,
        is_unordered: bool,
    ) -> impl Iterator<Item = Batch> {
        self.copies.counts.bytes.fetch_add(bytes_of(&pairs), Ordering::Relaxed);
        if self.copies.cluster.host.has_bug(Bug::RetryRecordsNotCopied) {
            pairs.iter_mut().for_each(|pairs| pairs.retain(|(key, _)| key.first() != Some(&TAG_RETRY)));
        }
        pairs.into_iter().zip(&self.numbers).map(move |(pairs, number)| Batch {
            source: self.source.shard(),
            driver: self.driver,
            number: number + 1,
            pairs,
            reached: reached.clone(),
            origins: Vec::new(),
            is_unordered,
        })
    }

    /// Sends each target its batch, and repeats this until all have committed theirs. Returns the number of the last batch of each, and its
    /// progress. A batch that is too large for its target is sent in halves.
    async fn deliver(&self, batches: Vec<Batch>) -> Result<Vec<(u64, Reached)>> {
        let (waiting, targets) = (batches.into_iter().enumerate().collect(), self.targets.len());
        let (arrived, halves) = (vec![Default::default(); targets], vec![Vec::new(); targets]);
        let cx = &OperationContext::default();
        Retries::of_write()
            .run(&self.copies.cluster.catalog, cx, Delivery { copier: self, cx, waiting, arrived, halves })
            .await
    }
}

/// Takes out the first pairs of each target if some target has more than fit into one batch.
fn take_part(pairs: &mut [Pairs]) -> Option<Vec<Pairs>> {
    let take_first = |pairs: &mut Pairs| -> Pairs {
        let mut bytes = 0;
        let is_full = |pair: &Pair| {
            bytes += bytes_of_pair(pair);
            bytes > COPY_BATCH_BYTES_MAX
        };
        match pairs.iter().position(is_full) {
            Some(end) if pairs.len() > 1 => pairs.drain(..end.max(1)).collect(),
            _ => Pairs::new(),
        }
    };
    let part: Vec<Pairs> = pairs.iter_mut().map(take_first).collect();
    part.iter().any(|pairs| !pairs.is_empty()).then_some(part)
}

type Pair = (Bytes, Option<Bytes>);

fn bytes_of_pair((key, value): &Pair) -> usize {
    key.len() + value.as_ref().map_or(0, Bytes::len)
}

pub(super) fn bytes_of(pairs: &[Pairs]) -> u64 {
    pairs.iter().flatten().map(|pair| bytes_of_pair(pair) as u64).sum()
}

/// The batches that the targets of a copy have not committed yet.
struct Delivery<'a> {
    copier: &'a Copier<'a>,
    cx: &'a OperationContext,
    waiting: Vec<(usize, Batch)>,
    arrived: Vec<(u64, Reached)>,
    /// For each target: the later halves, of which the last one is sent next.
    halves: Vec<Vec<Batch>>,
}

impl Attempt for Delivery<'_> {
    type Output = Vec<(u64, Reached)>;

    async fn attempt(&mut self) -> Result<Self::Output> {
        let Delivery { copier, cx, waiting, arrived, halves } = self;
        while !waiting.is_empty() {
            let ask = |(at, batch): &(usize, Batch)| {
                let shard_ref = copier.targets.get(*at).cloned()?;
                Some(ShardCall::new(shard_ref, Operation::Receive(batch.clone())))
            };
            let asked = waiting.iter().filter_map(ask).collect();
            let answers = copier.copies.client.attempt_all(cx, asked).await;
            let (mut left, mut failed) = (Vec::new(), None);
            for ((at, mut batch), answer) in std::mem::take(waiting).into_iter().zip(answers) {
                match (answer, arrived.get_mut(at).zip(halves.get_mut(at))) {
                    (Ok((_, OperationReply::Received(source))), Some((slot, later))) => {
                        *slot = (batch.number, source.reached);
                        let number = batch.number + u64::from(!batch.is_unordered);
                        left.extend(later.pop().map(|next| (at, Batch { number, ..next })));
                    }
                    (Err(error), Some((_, later)))
                        if error.code == BATCH_TOO_LARGE && batch.pairs.len() > 1 =>
                    {
                        let mut first = std::mem::take(&mut batch.pairs);
                        later.push(Batch { pairs: first.split_off(first.len() / 2), ..batch.clone() });
                        left.push((at, Batch { pairs: first, reached: copier.reached.clone(), ..batch }));
                    }
                    (Ok((_, other)), _) => return Err(unexpected(&other)),
                    (Err(error), _) => {
                        left.push((at, batch));
                        failed = Some(error);
                    }
                }
            }
            *waiting = left;
            if let Some(error) = failed {
                if copier.phase().is_none() {
                    return Err(Error::new(Code::ILLEGAL_OPERATION, "the reshard is over"));
                }
                return Err(error);
            }
        }
        Ok(std::mem::take(arrived))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_that_is_too_large_for_one_batch_is_sent_in_several_in_order() {
        let pair = |number: u8, bytes: usize| (Bytes::from(vec![number]), Some(Bytes::from(vec![0; bytes])));
        let large = COPY_BATCH_BYTES_MAX - 1;
        let mut pairs = vec![vec![pair(1, large + 9), pair(2, 10), pair(3, large)], vec![pair(4, 10)]];
        let mut sent: Vec<Vec<u8>> = Vec::new();
        let keys =
            |pairs: &[Pairs]| pairs.iter().flatten().filter_map(|(key, _)| key.first().copied()).collect();
        while let Some(part) = take_part(&mut pairs) {
            sent.push(keys(&part));
        }
        sent.push(keys(&pairs));
        assert_eq!(sent, [vec![1], vec![2], vec![3, 4]]);
        assert_eq!(take_part(&mut [vec![pair(1, 3 * large)]]), None, "a document is never divided");
    }
}
