//! What users run. Each command takes the lease, and begins a new run from the stored state after each failure that may pass.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use client::ConnectionString;
use futures::future::{Either, LocalBoxFuture, select};
use job::{Progress, Selection};
use tokio::time::{Instant, sleep, timeout};

use crate::check::{
    Findings, check, check_origin, check_restart, check_same_source, check_selection, check_servers,
    check_target,
};
use crate::lease::{Claim, Lease};
use crate::run::Migrator;
use crate::server::Server;
use crate::source::Source;
use crate::state::{State, Status};
use crate::target::{TargetServer, WRITE_TIME_MAX};
use crate::{Error, Result, ending};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For how long a cutover tries again. The application is stopped meanwhile.
const CUTOVER_FAILING_MAX: Duration = Duration::from_secs(60);
/// How often in a row a run may fail in the same way although both servers answer.
const REPEATS_MAX: u32 = 10;
/// How long a command that is stopped may take to store its state.
const STOPPING_MAX: Duration = Duration::from_secs(10);

/// What is migrated.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The collections and views.
    pub selection: Selection,
    /// Whether the users and roles are.
    pub has_users: bool,
    /// Whether what an earlier migration has left is thrown away. After its cutover, its collections stay.
    pub restarts: bool,
}

/// A source and a target.
pub struct Migration<'p> {
    source: Source,
    target: TargetServer,
    progress: &'p Progress,
    lease: Lease,
    is_stopped: Cell<bool>,
    /// The last failure of a run, and how often it has happened in a row.
    failure: Cell<Option<(String, u32)>>,
}

/// The commands that need no source.
pub struct Target<'p> {
    target: TargetServer,
    progress: &'p Progress,
}

impl<'p> Target<'p> {
    /// Connects to nothing yet.
    pub fn new(target: ConnectionString, progress: &'p Progress) -> Target<'p> {
        Target { target: TargetServer::new(target), progress }
    }

    /// How far the migration is.
    pub async fn status(&self) -> Result<Status> {
        Ok(begun(&self.target.server).await?.status())
    }

    /// Ends the migration with what the target has. Unless that `is_confirmed`, it only finds out what would be missing.
    pub async fn finish(&self, is_confirmed: bool) -> Result<Status> {
        let mut state = begun(&self.target.server).await?;
        if !is_confirmed && state.cutover.is_none() {
            state.missing = Some(ending::missing(&self.target, &state).await?);
            return Ok(state.status());
        }
        self.with_lease(Box::pin(async {
            let mut state = begun(&self.target.server).await?;
            ending::finish(&self.target, &mut state).await.map(|()| state.status())
        }))
        .await
    }

    /// Drops the copies that match the patterns, or all. Returns their names. Unless that `is_confirmed`, it changes nothing.
    pub async fn abandon(&self, patterns: &[String], is_confirmed: bool) -> Result<Vec<String>> {
        check_target(&self.target).await?;
        // Somebody may have removed the state, and the target still refuses writes.
        let load = async || State::load(&self.target.server).await.map(Option::unwrap_or_default);
        let names = ending::abandoned(&load().await?, patterns)?;
        if !is_confirmed {
            return Ok(names);
        }
        self.with_lease(Box::pin(async { ending::abandon(&self.target, load().await?, patterns).await }))
            .await
    }

    async fn with_lease<T>(&self, work: LocalBoxFuture<'_, Result<T>>) -> Result<T> {
        let (lease, server) = (Lease::new(), &self.target.server);
        lease.acquire(server, Claim::Ask, self.progress).await?;
        let done = lease.during(server, work).await?;
        // If this fails, the lease runs out.
        drop(lease.release(server).await);
        Ok(done)
    }
}

async fn begun(target: &Server) -> Result<State> {
    State::load(target)
        .await?
        .ok_or_else(|| Error::Refused("no migration into this target has begun".to_owned()))
}

impl<'p> Migration<'p> {
    /// Connects to nothing yet.
    pub fn new(source: ConnectionString, target: ConnectionString, progress: &'p Progress) -> Migration<'p> {
        let (source, target) = (Source::new(source), TargetServer::new(target));
        Migration {
            source,
            target,
            progress,
            lease: Lease::new(),
            is_stopped: Cell::new(false),
            failure: Cell::new(None),
        }
    }

    /// Finds what would keep a migration from beginning or continuing. It leaves nothing in the target.
    pub async fn check(&self, options: &Options) -> Result<Findings> {
        check_servers(&self.source, &self.target).await?;
        let mut state = State::load(&self.target.server).await?.unwrap_or_default();
        match (state.cutover, options.restarts) {
            (Some(_), true) => state.entries.clear(),
            (Some(_), false) => {
                let message = "a migration into this target is complete. --restart begins another one, and keeps its collections";
                return Err(Error::Refused(message.to_owned()));
            }
            (None, true) => check_restart(&state, &self.source.definitions(&state.selection).await?)?,
            (None, false) => {
                check_same_source(&state, &self.source.definitions(&state.selection).await?)?;
                check_origin(&self.source, &state).await?;
                check_selection(&self.target, &state, &options.selection).await?;
            }
        }
        let state = State { selection: options.selection.clone(), has_users: options.has_users, ..state };
        check(&self.source, &self.target, &state, self.progress).await
    }

    /// After a [check](Migration::check) without problems: copies and follows, until another command has cut over, or until `stop`.
    pub async fn follow(&self, options: &Options, stop: LocalBoxFuture<'_, ()>) -> Result<Status> {
        let work = pin!(async {
            self.lease.acquire(&self.target.server, Claim::Fail, self.progress).await?;
            self.lease.during(&self.target.server, Box::pin(self.begin(options))).await?;
            loop {
                match self.follow_until_paused().await {
                    Ok(state) if state.cutover.is_some() || self.is_stopped.get() => {
                        return Ok(state.status());
                    }
                    Ok(_) => self.progress.say("pausing for another command"),
                    Err(error) => self.bear(error).await?,
                }
            }
        });
        match select(work, stop).await {
            Either::Left((done, _)) => done,
            Either::Right(((), work)) => {
                self.is_stopped.set(true);
                let stopped = || {
                    Error::Refused(
                        "the migration was stopped; the same command, without --restart, continues it"
                            .to_owned(),
                    )
                };
                timeout(STOPPING_MAX, work).await.unwrap_or_else(|_| Err(stopped()))
            }
        }
    }

    /// Cuts over. If that has happened already, it checks that the source was not written since.
    pub async fn cut_over(&self) -> Result<Status> {
        check_servers(&self.source, &self.target).await?;
        let state = begun(&self.target.server).await?;
        if !state.is_ready && state.cutover.is_none() {
            let message =
                "the copy is not complete. 'psdb migrate' says when it is, and so does 'psdb migrate status'";
            return Err(Error::Refused(message.to_owned()));
        }
        check_origin(&self.source, &state).await?;
        if state.origin.is_none() {
            check_same_source(&state, &self.source.definitions(&state.selection).await?)?;
        }
        let mut failing = None;
        loop {
            let work = async |run: &mut Migrator<'_>| match run.state.cutover {
                Some(last) => {
                    self.open_target().await?;
                    run.check_unwritten(last).await
                }
                None => {
                    run.cut_over().await?;
                    self.open_target().await
                }
            };
            match self.run(Claim::Ask, &|| false, work).await {
                // If it was finished without the source, that has now shown that nothing is missing.
                Ok(state) => return Ok(Status { missing: Vec::new(), ..state.status() }),
                Err(error) if failing.get_or_insert_with(Instant::now).elapsed() > CUTOVER_FAILING_MAX => {
                    return Err(error);
                }
                Err(error) => self.bear(error).await?,
            }
        }
    }

    async fn begin(&self, options: &Options) -> Result<()> {
        let server = &self.target.server;
        let mut state = State::load(server).await?.unwrap_or_default();
        if options.restarts {
            std::mem::take(&mut state).discard(&self.target).await?;
        }
        // Another command may have run since the check.
        check_selection(&self.target, &state, &options.selection).await?;
        state.origin = check_origin(&self.source, &state).await?;
        state.is_ready &= state.selection == options.selection;
        State { selection: options.selection.clone(), has_users: options.has_users, ..state }
            .save(server)
            .await
    }

    async fn follow_until_paused(&self) -> Result<State> {
        let pauses = || self.is_stopped.get() || self.lease.is_wanted.get();
        let work = async |run: &mut Migrator<'_>| {
            if run.state.cutover.is_some() { self.open_target().await } else { run.follow().await }
        };
        self.run(Claim::Wait, &pauses, work).await
    }

    /// Lets all clients write. Each command does so after the cutover, which may have been interrupted just before.
    async fn open_target(&self) -> Result<()> {
        self.target.reserve(&BTreeSet::new()).await
    }

    /// One run, with the lease. Returns its last state.
    async fn run(
        &self,
        claim: Claim,
        pauses: &dyn Fn() -> bool,
        work: impl AsyncFnOnce(&mut Migrator<'_>) -> Result<()>,
    ) -> Result<State> {
        let server = &self.target.server;
        self.lease.acquire(server, claim, self.progress).await?;
        let ran = self.lease.during(
            server,
            Box::pin(async {
                let mut run =
                    Migrator::new(&self.source, &self.target, self.progress, pauses, begun(server).await?);
                let worked = work(&mut run).await;
                if run.has_advanced {
                    self.failure.set(None);
                }
                worked.map(|()| run.state).map_err(|error| self.limit_repeats(error))
            }),
        );
        let ran = ran.await;
        if self.target.unanswered.get() == 0 && !ran.as_ref().is_err_and(Error::may_pass) {
            // If this fails, the lease runs out.
            drop(self.lease.release(server).await);
        }
        ran
    }

    /// Makes a failure a lasting one if it keeps coming back. An outage may take any time.
    fn limit_repeats(&self, error: Error) -> Error {
        if !error.may_pass() || error.is_outage() {
            return error;
        }
        let text = error.to_string();
        let earlier = self.failure.take().filter(|(earlier, _)| *earlier == text);
        let count = earlier.map_or(1, |(_, count)| count + 1);
        if count >= REPEATS_MAX {
            return Error::Refused(format!("{text}. That has happened {count} times in a row"));
        }
        self.failure.set(Some((text, count)));
        error
    }

    /// Pauses before the next run, or returns the error if there should be none.
    async fn bear(&self, error: Error) -> Result<()> {
        if !error.may_pass() {
            return Err(error);
        }
        self.progress.say(format!("{error}; trying again"));
        sleep(if self.target.unanswered.take() > 0 { WRITE_TIME_MAX } else { RETRY_PAUSE }).await;
        // A cutover may be waiting.
        drop(self.lease.release(&self.target.server).await);
        Ok(())
    }
}
