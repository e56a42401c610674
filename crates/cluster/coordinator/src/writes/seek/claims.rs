//! Lets the members of a write queue take different documents at the same time (`docs/decisions/073-ordered-runs-and-queues.md`).
//!
//! Always holds: a statement passes over a version of a document only if another statement is replacing that version by one which does not
//! match. It replies after that one, unless that takes long. A claim decides nothing: the shard checks the document again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::{CollectionId, MonoTime, Result, SessionId, Timestamp};
use bytes::Bytes;
use cluster::command::{Choice, Choices, WriteStatement};
use cluster::peer::OperationReply;
use cluster::{Cluster, OperationContext};
use document::DocBuf;
use parking_lot::Mutex;
use replica::bugs::Bug;
use tokio::sync::Notify;

/// Most claims that are kept after their writes, for the searches that have seen the old versions.
const SUCCEEDED_MAX: usize = 1_024;
/// For how long after the claim was made. A write that depends on the time may have left its document as it was.
const SUCCEEDED_KEPT: Duration = Duration::from_secs(1);
/// Most bytes of the new versions in all claims.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long a statement without a free document waits for the end of a claim, before it searches again.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// How long a reply waits for the writes of the documents that its statement has passed over. Their shard may have no primary.
const OVERTAKE_AFTER: Duration = Duration::from_millis(500);

/// A version of a document.
type Version = (CollectionId, Bytes, Timestamp);
/// A statement, by the identity of its command and its id.
type Claimant = (Option<(SessionId, i64)>, i32);

/// The claims of the statements that this node coordinates.
#[derive(Default)]
pub(super) struct Claims {
    held: Mutex<Held>,
    ended: Notify,
}

#[derive(Default)]
struct Held {
    claims: BTreeMap<Version, Claimed>,
    /// In the order in which their writes have ended, each with the time of its claim.
    succeeded: VecDeque<(MonoTime, Version)>,
    bytes: usize,
}

struct Claimed {
    claimant: Claimant,
    /// The next version, unless the document is deleted.
    next: Option<DocBuf>,
    is_written: bool,
}

/// The claims that a statement has passed over while their writes were under way.
#[derive(Default)]
pub(super) struct Passed(Vec<Version>);

/// A claim whose write is under way.
pub(super) struct Claim<'a> {
    claims: &'a Claims,
    version: Version,
    since: MonoTime,
    has_succeeded: bool,
}

/// The matches that the shards have sent for a statement.
#[derive(Default)]
pub(super) struct Offered {
    documents: Vec<Choice>,
    /// The lowest sort key behind which a shard may have further matches.
    cut: Option<Bytes>,
    /// Whether a shard has sent only its best match, without its document.
    is_incomplete: bool,
}

/// What a statement does after its search.
#[expect(clippy::large_enum_variant, reason = "it is taken apart at once")]
pub(super) enum Pick<'a> {
    /// It takes the best match, as if it were in no queue.
    Best,
    /// It takes this document.
    Document(Choice, Option<Claim<'a>>, Passed),
    /// It searches again, because others are taking all its documents.
    Nothing,
}

impl Offered {
    /// Adds the reply of shards that have a match.
    pub(super) fn add(&mut self, choices: Option<Choices>) {
        let Some(Choices { documents, is_all }) = choices else {
            self.is_incomplete = true;
            return;
        };
        let last = documents.last().filter(|_| !is_all).map(|last| last.sort_key.clone());
        self.cut = self.cut.take().into_iter().chain(last).min();
        self.documents.extend(documents);
    }
}

impl Claims {
    /// Chooses the first match that no other statement is taking away, and claims it if this statement takes it away.
    pub(super) fn choose(
        &self,
        (cluster, cx): (&Cluster, &OperationContext),
        (collection, id, statement): (CollectionId, i32, &WriteStatement),
        Offered { mut documents, cut, is_incomplete }: Offered,
    ) -> Pick<'_> {
        let Some(target) = statement.target().filter(|_| !is_incomplete && !documents.is_empty()) else {
            return Pick::Best;
        };
        let context = cluster.contexts.for_eval(cx, target.parse_variables());
        let Some(filter) =
            target.parse_filter(&context.variables).ok().filter(|filter| !filter.has_expression())
        else {
            return Pick::Best;
        };
        context.steps.set_limit(cx.offload.steps_allowed());
        let (filter, own) = (Arc::new(filter).for_recheck(), (cx.retry_identity(), id));
        let is_taken_away = |next: &Option<DocBuf>| {
            next.as_ref().is_none_or(|next| filter.matches(next.as_doc(), &context) == Ok(false))
                || cluster.host.has_bug(Bug::ClaimHidesMatch)
        };
        let next_version = |old: &DocBuf| -> Result<Option<DocBuf>> {
            let WriteStatement::Update(update) = statement else { return Ok(None) };
            let (update, details) = (
                update.parse_update(&context.variables)?,
                filter.matches_positional(old.as_doc(), &context)?,
            );
            Ok(update.apply(old.as_doc(), details.as_ref(), &context)?.or_else(|| Some(old.clone())))
        };
        documents.retain(|choice| {
            cut.as_ref().is_none_or(|cut| choice.sort_key <= cut) || cluster.host.has_bug(Bug::ClaimPastCut)
        });
        documents
            .sort_unstable_by(|one, other| (&one.sort_key, &one.key).cmp(&(&other.sort_key, &other.key)));
        let (mut held, since) = (self.held.lock(), cluster.clock.monotonic());
        while let Some((_, old)) =
            held.succeeded.pop_front_if(|(claimed, _)| since.since(*claimed) > SUCCEEDED_KEPT)
        {
            held.remove(&old);
        }
        let mut passed = Passed::default();
        for choice in documents {
            let version = (collection, choice.key.clone(), choice.version);
            match held.claims.get(&version) {
                Some(Claimed { claimant, next, is_written }) if *claimant != own && is_taken_away(next) => {
                    passed.0.extend((!is_written).then_some(version));
                    continue;
                }
                Some(_) => return Pick::Document(choice, None, passed),
                None => {}
            }
            let next = next_version(&choice.document).ok().filter(is_taken_away);
            let claim = next.filter(|next| held.add(&version, own, next)).map(|_| Claim {
                claims: self,
                since,
                version,
                has_succeeded: false,
            });
            return Pick::Document(choice, claim, passed);
        }
        Pick::Nothing
    }

    /// Waits until these claims have ended. So a worker that has a job sees no earlier one waiting.
    pub(super) async fn await_passed(&self, Passed(mut versions): Passed) {
        let until = tokio::time::Instant::now() + OVERTAKE_AFTER;
        while !versions.is_empty() {
            let mut ended = std::pin::pin!(self.ended.notified());
            ended.as_mut().enable();
            versions.retain(|version| {
                self.held.lock().claims.get(version).is_some_and(|claimed| !claimed.is_written)
            });
            if !versions.is_empty() && tokio::time::timeout_at(until, ended).await.is_err() {
                return;
            }
        }
    }

    /// Waits until a claim has ended, or for a moment.
    pub(super) async fn await_change(&self) {
        let _ = tokio::time::timeout(WAIT_MAX, self.ended.notified()).await;
    }
}

impl Held {
    /// Returns whether there is room for the claim.
    fn add(&mut self, (collection, key, time): &Version, claimant: Claimant, next: &Option<DocBuf>) -> bool {
        let bytes = size_bytes(key, next);
        if bytes > BYTES_MAX {
            return false;
        }
        while self.succeeded.len() > SUCCEEDED_MAX || self.bytes + bytes > BYTES_MAX {
            let Some((_, oldest)) = self.succeeded.pop_front() else { return false };
            self.remove(&oldest);
        }
        self.bytes += bytes;
        // The key may be a part of a large message.
        self.claims.insert(
            (*collection, Bytes::copy_from_slice(key), *time),
            Claimed { claimant, next: next.clone(), is_written: false },
        );
        true
    }

    fn remove(&mut self, version: &Version) {
        self.bytes -= self.claims.remove(version).map_or(0, |claimed| size_bytes(&version.1, &claimed.next));
    }
}

impl Claim<'_> {
    /// Ends the claim with the outcome of its write.
    pub(super) fn end(mut self, outcome: &Result<OperationReply>) {
        self.has_succeeded = match outcome {
            Ok(OperationReply::Write(reply)) => {
                reply.n == 1 && reply.upserted.is_empty() && reply.retried_statement_ids.is_empty()
            }
            Ok(OperationReply::FindAndModify(reply)) => {
                reply.n == 1 && reply.upserted.is_none() && !reply.retried
            }
            _ => false,
        };
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let (mut held, (collection, key, time)) = (self.claims.held.lock(), &self.version);
        held.claims.entry(self.version.clone()).and_modify(|claimed| claimed.is_written = true);
        match self.has_succeeded {
            true => held.succeeded.push_back((self.since, (*collection, Bytes::copy_from_slice(key), *time))),
            false => held.remove(&self.version),
        }
        self.claims.ended.notify_waiters();
    }
}

fn size_bytes(key: &Bytes, next: &Option<DocBuf>) -> usize {
    key.len() + next.as_ref().map_or(0, |next| next.bytes().len())
}
