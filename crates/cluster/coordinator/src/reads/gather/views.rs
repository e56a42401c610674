//! Makes the views of an exchange agree (`docs/decisions/160-whole-reads.md`).
//!
//! The first replies are watched, and are replaced by those of a snapshot if they may show a part of a transaction. After that, a part
//! that has lost its view gets a newer one. Always holds: the read fails if that view may have another transaction, or may make it miss or
//! repeat a document.

use std::sync::Arc;

use base::{Code, Error, MonoTime, Result};
use cluster::OperationContext;
use cluster::command::ReadMode;
use cluster::context::overlap::{Overlap, Shape};
use cluster::context::read_time::ReadAt;
use cluster::retry::{Attempt, Retries};
use futures::FutureExt;
use futures::future::BoxFuture;
use replica::bugs::Bug;

use super::Gather;
use crate::dispatch::whole::{Readers, is_unwatched, needed_reserve};
use crate::dispatch::{Dispatcher, Routed, without_snapshot};
use crate::reads::part::Source;
use crate::route::Request;

const CHANGED: &str = "The cursor has ended, because its data may have changed, and a failed node or a lack of disk space has ended its \
                       view. It might miss or repeat a document, or show a part of a transaction. Repeat the query";

/// Whether the first replies are tested for a transaction that only some of them have (`dispatch::whole`).
pub(super) enum Watch {
    /// They need no test, or the read is part of a join, which has its own.
    Off,
    /// From when on several shards are asked, or a secondary.
    Ready,
    /// They were asked, or the key directory.
    On(Arc<Overlap>),
}

impl Watch {
    #[inline]
    pub(super) fn of(dispatcher: &Dispatcher, cx: &OperationContext, routed: &Routed) -> Watch {
        if !is_unwatched(cx) || routed.route.keys.as_ref().is_some_and(|keys| keys.keys.len() <= 1) {
            return Watch::Off;
        }
        if routed.located.is_none() {
            return Watch::Ready;
        }
        let overlap = dispatcher.watch(routed.since, Shape::Exchange);
        overlap.note_lookup();
        Watch::On(overlap)
    }
}

impl Gather {
    fn readers(&self) -> Readers {
        (self.record.id, Shape::Exchange)
    }

    /// Whether the first replies are still to come, and to be watched.
    #[inline]
    fn awaits_watch(&self) -> bool {
        matches!(self.watch, Watch::Ready) && !self.has_replies
    }

    #[inline]
    fn is_wide(&self) -> bool {
        self.parts.len() > 1 || self.parts.iter().any(|part| !part.target.others.is_empty())
    }

    /// Whether the first replies should come from a snapshot at once.
    #[inline]
    pub(super) fn expects_overlap(&self) -> bool {
        self.awaits_watch() && self.is_wide() && self.dispatcher.expects_overlap(self.readers())
    }

    /// Whether one of these parts is about to continue without its first view.
    #[inline]
    pub(super) fn opens_newer_views(&self, asked: &[usize]) -> bool {
        let is_new = |at: &usize| self.parts.get(*at).is_some_and(|part| matches!(part.source, Source::Scan));
        self.has_replies
            && matches!(self.at, ReadAt::Now)
            && asked.iter().any(is_new)
            && !self.dispatcher.cluster().host.has_bug(Bug::NewerViewNotChecked)
    }

    /// The context for the next calls, if their views must be noted.
    #[inline]
    pub(super) fn watched(
        &mut self,
        cx: &OperationContext,
        is_resumed: bool,
    ) -> Option<Box<OperationContext>> {
        let may_lag = self.reads.mode != ReadMode::Primary;
        if self.awaits_watch() && (self.is_wide() || may_lag) {
            self.watch = Watch::On(self.dispatcher.watch(self.began, Shape::Exchange));
        }
        let overlap = match &self.watch {
            // Only a watch tells how old the first view of a secondary was.
            Watch::Off if is_resumed && may_lag => self.dispatcher.watch(MonoTime::default(), Shape::Join),
            _ if is_resumed => self.dispatcher.watch(self.began, Shape::Join),
            Watch::On(overlap) => Arc::clone(overlap),
            Watch::Off | Watch::Ready => return None,
        };
        Some(Box::new(OperationContext { overlap: Some(overlap), ..cx.clone() }))
    }

    /// Ends the watch of the first replies.
    #[inline]
    pub(super) fn may_be_torn(&mut self) -> bool {
        let Watch::On(overlap) = &self.watch else { return false };
        let has_overlapped = overlap.may_be_torn();
        (self.began, self.watch) = (self.began.min(overlap.began()), Watch::Ready);
        self.dispatcher.judge(self.readers(), has_overlapped)
    }

    /// In a long join that has met a later transaction, replaces the first replies by those of its reserve (`whole_join`).
    pub(super) async fn follow_reserve(&mut self, cx: &OperationContext, wanted: usize) -> Result<()> {
        let Some(at) = needed_reserve(&self.own_context(cx)) else { return Ok(()) };
        self.at = at;
        self.ask_again(&self.own_context(cx), wanted, false).await
    }

    /// Replaces the first replies.
    pub(super) fn ask_again<'a>(
        &'a mut self,
        cx: &'a OperationContext,
        wanted: usize,
        in_snapshot: bool,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (dispatcher, again) =
                (Arc::clone(&self.dispatcher), Again { gather: self, cx, wanted, in_snapshot });
            Retries::of_read().run(&dispatcher.cluster().catalog, cx, again).await?;
            if in_snapshot {
                // This shows whether the next read needs one.
                self.may_be_torn();
                // The cursors of the parts keep their views for longer than the nodes keep the snapshot.
                self.at = cx.at.clone();
            }
            Ok(())
        })
    }
}

/// Fails with `QueryPlanKilled` (175) if the newer views that this context has noted do not fit the earlier ones.
pub(super) fn check_unchanged(watched: Option<&OperationContext>) -> Result<()> {
    match watched.and_then(|cx| cx.overlap.as_ref()).is_some_and(|overlap| overlap.has_changed()) {
        true => Err(Error::new(Code::QUERY_PLAN_KILLED, CHANGED)),
        false => Ok(()),
    }
}

/// Whether that is the error.
pub(super) fn has_changed(error: &Error) -> bool {
    error.message == CHANGED
}

/// The attempts at a read whose first replies do not count.
struct Again<'a> {
    gather: &'a mut Gather,
    cx: &'a OperationContext,
    wanted: usize,
    in_snapshot: bool,
}

impl Attempt for Again<'_> {
    type Output = ();

    async fn attempt(&mut self) -> Result<()> {
        let Again { gather, cx, wanted, in_snapshot } = self;
        (gather.has_begun, gather.skip, gather.at) = (false, gather.scan.read.skip, cx.at.clone());
        (gather.has_replies, gather.began) = (false, gather.dispatcher.cluster().clock.monotonic());
        let record = gather.dispatcher.cluster().names.collection_for(cx, &gather.record.namespace).await?;
        gather.restart(record.as_ref())?;
        if *in_snapshot {
            gather.at = gather.dispatcher.snapshot(cx, &gather.record).await?;
        }
        if record.is_some() && !matches!(gather.watch, Watch::Off) {
            gather.watch = Watch::Ready;
            let request = Request::of_read(gather.kind, &gather.record, &gather.scan.read, None)?;
            // A key alone does not tell its shard.
            if request.keys.is_none() {
                let request = Request { may_lease: false, ..request };
                gather.begin_again(gather.dispatcher.plan(&gather.own_context(cx), request).targets);
            }
        }
        let refilled = gather.refill(&gather.own_context(cx), *wanted).boxed().await;
        if *in_snapshot { refilled.map_err(without_snapshot) } else { refilled }
    }
}
