//! Sends the statements of a command to their destinations, and merges the replies.
//!
//! This is one attempt, which fails as stale if a shard has moved or was replaced. In the next one, a shard that has already executed
//! its part recognises it by its identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Result, ShardId};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{WriteCommand, WriteReply, WriteStatement};
use cluster::peer::Operation;
use cluster::resolve::{ShardRef, shard_key};
use cluster::retry::ends_command;
use futures::FutureExt;
use shard::client::ShardCall;
use shard::writes::statements::upsert_collision;

use super::duplicates::Rivals;
use super::finished::FinishedStatements;
use super::placement_key::{may_change_value, send_home};
use super::reply::{UncountedWrites, merge, not_as_refused};
use super::seek::lost_upsert::LostUpserts;
use super::seek::{Queueing, Seeker};
use crate::conflicts::ConflictRetries;
use crate::dispatch::{Dispatcher, Routed};
use crate::route::placement_key::former_shard;
use crate::route::writes::{Destination, Destinations, after_reshard};
use crate::route::{Kind, Next, Request};

/// Most updates and deletes that are sent at a time. A request has copies of its statements, which are far larger than their BSON.
const SENT_CHANGES_MAX: usize = 10_000;

/// One attempt at a command on a collection with several shards.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) dispatcher: &'a Dispatcher,
    pub(super) seeker: &'a Seeker,
    pub(super) cx: &'a OperationContext,
    pub(super) command: &'a WriteCommand,
    /// The collection as it was when an earlier attempt may first have executed statements.
    pub(super) tried: Option<&'a CollectionRecord>,
    pub(super) finished: Option<&'a FinishedStatements>,
    pub(super) uncounted: &'a UncountedWrites,
    pub(super) queueing: Queueing,
}

impl Sender<'_> {
    /// Executes the statements on all shards at once. If one fails in a transaction, they are repeated in order, which tells the first error.
    pub(super) async fn run_at_once(
        &self,
        destinations: Destinations<'_>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let writes = self.cx.at.writes().filter(|_| self.command.tolerance.is_none());
        let savepoint = writes.map(|writes| (writes, writes.savepoint()));
        self.run_unordered(destinations.clone(), reply).await?;
        let Some((writes, savepoint)) = savepoint.filter(|_| !reply.write_errors.is_empty()) else {
            return Ok(());
        };
        writes.roll_back(savepoint);
        *reply = WriteReply::default();
        self.run_in_order(destinations, reply).await
    }

    /// Executes the statements in order. Consecutive statements for the same shard share a request.
    pub(super) async fn run_in_order(
        &self,
        destinations: Destinations<'_>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let mut together: Option<(ShardRef, Vec<usize>)> = None;
        for (at, destination) in self.in_place(destinations) {
            if let (Ok(Destination::One(shard_ref)), Some((shard, run))) = (&destination, &mut together)
                && shard_ref.shard == shard.shard
                && run.len() < self.sent_max()
            {
                run.push(at);
                continue;
            }
            if let Some((shard_ref, run)) = together.take() {
                self.send_runs(vec![(shard_ref, run)], reply).await?;
            }
            if !self.goes_on_at(at, reply) {
                return Ok(());
            }
            match destination {
                Ok(Destination::One(shard_ref)) => together = Some((shard_ref, vec![at])),
                Ok(Destination::Several(request)) => self.run_alone(at, request, reply).await?,
                Err(error) => reply.add_error(at, error),
            }
            if !reply.write_errors.is_empty() {
                return Ok(());
            }
        }
        match together {
            Some(run) => self.send_runs(vec![run], reply).await,
            None => Ok(()),
        }
    }

    /// Most statements that are sent at a time.
    fn sent_max(&self) -> usize {
        self.command
            .statements
            .first()
            .and_then(WriteStatement::target)
            .map_or(usize::MAX, |_| SENT_CHANGES_MAX)
    }

    /// Whether all statements before this position have succeeded. Later attempts may then begin there.
    pub(super) fn goes_on_at(&self, position: usize, reply: &mut WriteReply) -> bool {
        let has_succeeded = reply.write_errors.is_empty();
        if let Some(finished) = self.finished.filter(|_| has_succeeded) {
            finished.advance(position, reply);
        }
        has_succeeded
    }

    /// The destinations, with the inserts of a transaction where it has deleted their `_id`, and with the shards that have earlier counts.
    fn in_place(&self, destinations: Destinations<'_>) -> impl Iterator<Item = (usize, Result<Destination>)> {
        let record = destinations.record;
        destinations.map(move |(at, destination)| {
            match (self.cx.at.writes(), self.command.statements.get(at)) {
                (Some(writes), Some(WriteStatement::Insert(document))) => {
                    (at, former_shard(record, writes, document).map(Destination::One).map_or(destination, Ok))
                }
                (None, Some(statement)) if statement.is_multi() => {
                    (at, destination.map(|own| after_reshard(record, self.tried, own)))
                }
                _ => (at, destination),
            }
        })
    }

    /// Consecutive statements for one shard each are sent at once. Those that may affect several shards keep their place among them,
    /// because they may be about the same documents.
    async fn run_unordered(&self, destinations: Destinations<'_>, reply: &mut WriteReply) -> Result<()> {
        let (record, mut targeted, mut alone) = (destinations.record, Vec::new(), Vec::new());
        for (at, destination) in self.in_place(destinations) {
            match destination {
                Ok(Destination::One(shard)) => {
                    if !alone.is_empty() {
                        self.run_wide(std::mem::take(&mut alone), reply).boxed().await?;
                    }
                    targeted.push((at, shard));
                }
                Ok(Destination::Several(request)) => {
                    if !targeted.is_empty() {
                        self.run_targeted(record, std::mem::take(&mut targeted), reply).boxed().await?;
                    }
                    alone.push((at, request));
                }
                Err(error) => reply.add_error(at, error),
            }
        }
        match alone.is_empty() {
            true => self.run_targeted(record, targeted, reply).await,
            false => self.run_wide(alone, reply).boxed().await,
        }
    }

    /// Sends each shard its statements at once.
    async fn run_targeted(
        &self,
        record: &CollectionRecord,
        mut targeted: Vec<(usize, ShardRef)>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let is_plain = self.cx.at.writes().is_none();
        let mut rivals = match is_plain {
            true => {
                Rivals::among(self.dispatcher.cluster(), self.cx, record, self.command, &targeted).await?
            }
            false => Rivals::default(),
        };
        while !targeted.is_empty() && !rivals.lack_waves() {
            let (mut ready, errors) =
                (rivals.take_ready(&mut targeted).into_iter(), reply.write_errors.len());
            while ready.len() > 0 {
                let mut parts = BTreeMap::<ShardId, (ShardRef, Vec<usize>)>::new();
                for (at, shard) in ready.by_ref().take(self.sent_max()) {
                    parts.entry(shard.shard).or_insert_with(|| (shard, Vec::new())).1.push(at);
                }
                self.send_runs(parts.into_values().collect(), reply).await?;
            }
            rivals.note_results(record, reply.write_errors.get(errors..).unwrap_or_default());
        }
        for run in targeted.chunk_by(|one, next| one.1.shard == next.1.shard) {
            self.cx.check(self.dispatcher.cluster().clock.monotonic())?;
            self.send_runs(vec![(run[0].1.clone(), run.iter().map(|(at, _)| *at).collect())], reply).await?;
        }
        Ok(())
    }

    /// Executes unordered statements that may affect several shards. Consecutive ones with a placement key go to their homes at once,
    /// up to one that may give a document another value of that key.
    async fn run_wide(&self, statements: Vec<(usize, Request)>, reply: &mut WriteReply) -> Result<()> {
        if statements.len() == 1 || self.cx.at.writes().is_some() {
            for (at, request) in statements {
                self.run_alone(at, request, reply).await?;
            }
            return Ok(());
        }
        let mut statements = statements.into_iter().peekable();
        while let Some(has_home) = statements.peek().map(|(_, request)| request.home.is_some()) {
            let mut run = Vec::new();
            while let Some((at, request)) = statements.next_if(|(_, next)| next.home.is_some() == has_home) {
                let is_last = has_home && may_change_value(request.record(), &self.command.statements[at]);
                run.push((at, request));
                if is_last {
                    break;
                }
            }
            if has_home {
                send_home(self.dispatcher, self.cx, self.command, &mut run, reply).await?;
            }
            self.run_in_batches(run, reply).await?;
        }
        Ok(())
    }

    /// The same for statements that no home has executed. Consecutive ones share their search if they can (`seek::batch`).
    async fn run_in_batches(&self, statements: Vec<(usize, Request)>, reply: &mut WriteReply) -> Result<()> {
        self.dispatcher.cluster().threads.offload(self.cx).await;
        let mut statements = statements.into_iter().peekable();
        while let Some((at, request)) = statements.next() {
            self.cx.check(self.dispatcher.cluster().clock.monotonic())?;
            if request.kind != Kind::Probe {
                self.run_alone(at, request, reply).await?;
                continue;
            }
            let mut batch = self.seeker.begin_batch(self.cx, self.command, at);
            let mut joins = |(at, next): &(usize, Request)| {
                next.kind == Kind::Probe
                    && next.has_shards_of(&request)
                    && self.seeker.add_to_batch(self.cx, self.command, *at, &mut batch)
            };
            let mut requests = BTreeMap::from_iter(std::iter::from_fn(|| statements.next_if(&mut joins)));
            requests.insert(at, request);
            let Sender { seeker, cx, command, uncounted, .. } = *self;
            for at in seeker.seek_batch(cx, command, batch, &mut requests, reply, uncounted).await? {
                self.run_alone(at, requests.remove(&at).expect("the batch has the statement"), reply).await?;
            }
        }
        Ok(())
    }

    /// Sends statements to their shards concurrently. In a transaction with a global unique index, they go one after the other, so that
    /// each knows the keys that the others have added.
    async fn send_runs(&self, runs: Vec<(ShardRef, Vec<usize>)>, reply: &mut WriteReply) -> Result<()> {
        let is_global = |(shard_ref, _): &(ShardRef, _)| shard_ref.record.global_indexes().next().is_some();
        let is_serial = self.cx.at.writes().is_some() && runs.first().is_some_and(is_global);
        for runs in runs.chunks(if is_serial { 1 } else { usize::MAX }) {
            let call = |(shard_ref, run): &(ShardRef, Vec<usize>)| {
                ShardCall::new(shard_ref.clone(), Operation::Write(self.command.part(run)))
            };
            let mut take = |at: usize, part| merge(reply, part, &runs[at].1);
            let sent = self.dispatcher.write_all(self.cx, runs.iter().map(call).collect(), &mut take).await;
            sent.map_err(|error| not_as_refused(error, reply))?;
        }
        Ok(())
    }

    /// Executes a statement that may affect several shards.
    async fn run_alone(&self, at: usize, request: Request, reply: &mut WriteReply) -> Result<()> {
        let done = match request.kind {
            Kind::Probe => match self.try_home(at, request, reply).await? {
                Some(request) => {
                    self.seeker
                        .seek_statement(self.cx, self.command, at, (request, self.queueing), reply)
                        .boxed()
                        .await
                }
                None => Ok(()),
            },
            _ => self.run_everywhere(at, request, reply).boxed().await,
        };
        match done {
            Err(error) if !ends_command(&error) => {
                reply.add_error(at, error);
                Ok(())
            }
            done => done,
        }
    }

    /// Sends a statement to its home, if it has one. Returns its request if other shards must be asked.
    async fn try_home(&self, at: usize, request: Request, reply: &mut WriteReply) -> Result<Option<Request>> {
        if request.home.is_none() {
            return Ok(Some(request));
        }
        let mut left = vec![(at, request)];
        send_home(self.dispatcher, self.cx, self.command, &mut left, reply).boxed().await?;
        Ok(left.pop().map(|(_, request)| request))
    }

    /// Executes a multi-document statement on each shard. If nothing matches, one shard may insert. Begins again if
    /// another client has inserted a matching document before that.
    async fn run_everywhere(&self, at: usize, request: Request, reply: &mut WriteReply) -> Result<()> {
        let (mut lost, mut retries) = (LostUpserts::new(self.cx), ConflictRetries::UPSERT);
        while retries.has_attempts_left() {
            retries.begin_attempt(self.dispatcher.cluster()).await;
            match self.try_everywhere(at, request.clone(), &mut lost, reply).await {
                Err(error) if error.code == base::Code::WRITE_CONFLICT && self.cx.at.writes().is_none() => {
                    self.cx.check(self.dispatcher.cluster().clock.monotonic())?;
                }
                done => return done,
            }
        }
        reply.write_errors.push((at, upsert_collision()));
        Ok(())
    }

    /// Sends the only statement of the command to those of these shards that may have its documents. A later attempt asks all of them,
    /// because a shard that has executed it may no longer have its keys.
    async fn send_to_listed(&self, request: Request) -> Result<WriteReply> {
        let mut at_home = WriteReply::default();
        let Some(mut request) = self.try_home(0, request, &mut at_home).await? else { return Ok(at_home) };
        request.may_look_up &= self.cx.is_first_attempt || self.cx.at.writes().is_some();
        let shard_refs = request.shards.clone();
        let (earlier, is_done) = self.send_along(&self.dispatcher.route(self.cx, request).await).await?;
        if is_done {
            return Ok(earlier);
        }
        // The retry records of the named shards repeat their counts.
        let (runs, mut reply) =
            (shard_refs.into_iter().map(|shard| (shard, vec![0])).collect(), WriteReply::default());
        self.send_runs(runs, &mut reply).await.map_err(|error| not_as_refused(error, &earlier))?;
        reply.retried_statement_ids.clear();
        Ok(reply)
    }

    /// Sends the only statement of the command along a route. Also returns whether it has missed no document.
    async fn send_along(&self, routed: &Routed) -> Result<(WriteReply, bool)> {
        let (runs, mut reply) = (
            routed.route.shards().into_iter().map(|shard| (shard, vec![0])).collect(),
            WriteReply::default(),
        );
        self.send_runs(runs, &mut reply).await?;
        let is_done = !reply.write_errors.is_empty()
            || self.dispatcher.next(self.cx, routed, usize::try_from(reply.n).ok()).await == Next::Done;
        Ok((reply, is_done))
    }

    /// Executes the only statement of the command, which is for all matches of one unique key, in one shard. Several could miss the key
    /// or meet it twice. `None` if nothing was written, because the index may have been dropped.
    async fn send_by_unique_key(&self, request: Request, upserts: bool) -> Result<Option<WriteReply>> {
        let (record, routed) = (request.record(), self.dispatcher.route(self.cx, request.clone()).await);
        match &routed.located {
            Some(located) if located.shards.len() <= 1 && self.cx.is_first_attempt => {
                if let (reply, true) = self.send_along(&routed).await? {
                    return Ok(Some(reply));
                }
            }
            Some(_) => {}
            None => {
                let catalog = self.dispatcher.cluster().catalog.if_reachable().await;
                let current = catalog.as_ref().and_then(|catalog| catalog.collection(record.id));
                if current.is_none_or(|current| current.indexes != record.indexes) {
                    return Ok(None);
                }
            }
        }
        let (mut single, mut reply) = (self.command.clone(), WriteReply::default());
        single
            .statements
            .iter_mut()
            .filter_map(WriteStatement::target_mut)
            .for_each(|target| target.limit = Some(1));
        // The miss of a statement for one document is final, so no upsert could follow it.
        if let Some(WriteStatement::Update(update)) = single.statements.first_mut() {
            update.upsert = upserts;
        }
        self.seeker
            .seek_statement(
                self.cx,
                &single,
                0,
                (Request { kind: Kind::Probe, ..request }, Queueing::Never),
                &mut reply,
            )
            .await?;
        Ok(Some(reply))
    }

    /// Whether the only statement of the command names one unique key, and would do the same if it were for one document. Only
    /// such a statement may replace its document, or move it.
    fn is_for_one_key(&self, request: &Request) -> Result<bool> {
        if self.cx.at.writes().is_some() || request.keys.as_ref().is_none_or(|keys| keys.keys.len() != 1) {
            return Ok(false);
        }
        let Some(WriteStatement::Update(statement)) = self.command.statements.first() else {
            return Ok(true);
        };
        let variables =
            self.dispatcher.cluster().contexts.for_parse(self.cx, statement.target.parse_variables());
        let key = shard_key(request.record());
        match statement.parse_update(&variables) {
            Ok(update) => Ok(key.acts_as_id() || !key.paths().iter().any(|path| update.touches(path))),
            // The shards report what is wrong with the update itself.
            Err(error) if error.code == base::Code::EXCEEDED_MEMORY_LIMIT => Err(error),
            Err(_) => Ok(false),
        }
    }

    async fn try_everywhere(
        &self,
        at: usize,
        request: Request,
        lost: &mut LostUpserts,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let mut alone = self.command.part(&[at]);
        let upsert = match alone.statements.first_mut() {
            Some(WriteStatement::Update(update)) if update.upsert => {
                let whole = update.clone();
                update.upsert = false;
                Some((Arc::clone(request.record()), whole))
            }
            _ => None,
        };
        let (sender, mut all) = (Sender { command: &alone, ..*self }, None);
        if sender.is_for_one_key(&request)? {
            all = sender.send_by_unique_key(request.clone(), upsert.is_some()).boxed().await?;
        }
        let mut all = match all {
            Some(all) => all,
            None => sender.send_to_listed(request).await?,
        };
        all.write_errors.truncate(1);
        let nothing = all.n == 0 && all.write_errors.is_empty();
        merge(reply, all, &[at]);
        match upsert {
            Some((record, update)) if nothing => {
                alone.statements = vec![WriteStatement::Update(update)];
                self.seeker.upsert_somewhere(self.cx, &record, (alone, at), lost, reply).await
            }
            _ => Ok(()),
        }
    }
}
