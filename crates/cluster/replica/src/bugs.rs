//! Known bugs that a simulation injects, one at a time, to show that its checks find them.
//!
//! Each is a mistake that other implementations of consensus, storage or resharding have made. The code calls
//! [`InjectedBug::is`] where it would make the mistake. Always holds: release builds contain no bug, because the result
//! is always `false` there.

/// The injected bug, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBug(pub Option<Bug>);

impl InjectedBug {
    /// Whether this bug is injected.
    pub fn is(self, bug: Bug) -> bool {
        base::IS_DEBUG_BUILD && self.0 == Some(bug)
    }
}

/// The runs that it takes to find a bug.
enum Runs {
    Scenarios,
    Clusters,
}

/// Defines the bugs, each with its name on the simulator's command line, and with the [`Runs`] that it needs, if any.
macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal $(in $runs:ident)?,)*) => {
        /// A bug that the simulator must find.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        impl Bug {
            /// All bugs with their names.
            pub const ALL: [(&'static str, Bug); [$($name),*].len()] = [$(($name, Bug::$bug)),*];

            fn runs(self) -> Option<Runs> {
                match self {
                    $($(Bug::$bug => Some(Runs::$runs),)?)*
                    _ => None,
                }
            }
        }
    };
}

impl Bug {
    /// Whether it takes a scenario to find it.
    pub fn is_of_scenarios(self) -> bool {
        matches!(self.runs(), Some(Runs::Scenarios))
    }

    /// Whether only runs of a whole cluster can find it.
    pub fn is_of_clusters(self) -> bool {
        matches!(self.runs(), Some(Runs::Clusters))
    }
}

bugs! {
    /// Commands are answered when they are proposed, not when their entry is durable.
    AnswerBeforeFsync = "answer-before-fsync",
    /// The applied index reaches the store one batch before its changes.
    AppliedIndexBeforeBatch = "applied-index-before-batch",
    /// Commands are evaluated against the store alone, without the changes that are proposed and not applied.
    EvaluateWithoutOverlay = "evaluate-without-overlay",
    /// A delta is applied to the store as it is before the earlier entries of its batch.
    DeltaOnStaleBase = "delta-on-stale-base",
    /// Retry records are not written, so that a retried command is evaluated again.
    RetryRecordLost = "retry-record-lost",
    /// Votes are not written to the Raft log.
    VoteWithoutPersisting = "vote-without-persisting",
    /// A vote is durable before it is cast, but its term becomes durable only with the next write.
    TermAndVoteApart = "term-and-vote-apart",
    /// A leader commits an entry of an earlier term once a majority has it.
    CommitByCounting = "commit-by-counting",
    /// A follower truncates its log after the last appended entry, although it has acknowledged later ones.
    AppendTruncates = "append-truncates",
    /// A follower applies entries when it logs them, before they are committed.
    ApplyBeforeCommit = "apply-before-commit",
    /// A snapshot is installed without its applied index.
    SnapshotWithoutIndex = "snapshot-without-index",
    /// A lease runs for a whole election timeout.
    LeaseWithoutMargin = "lease-without-margin",
    /// A lease runs from the arrival of its acknowledgement.
    LeaseFromReceipt = "lease-from-receipt",
    /// A leader commits entries that the holder of a read lease lacks.
    CommitWithoutLeaseHolder = "commit-without-lease-holder",
    /// The holder of a read lease reads without entries that it has acknowledged.
    LeasedReadBeforeApply = "leased-read-before-apply",
    /// A leader reads without committed entries that are not on its own disk yet, although a holder of a read lease shows them.
    LeaderBehindLeaseHolder = "leader-behind-lease-holder",
    /// A leader hands over, and votes, while read leases run.
    TransferDuringReadLease = "transfer-during-read-lease",
    /// A replica that has just restarted grants votes.
    VoteAfterRestart = "vote-after-restart",
    /// A replica that has lost its disk returns empty with its old id. Done by the simulator.
    WipedReplicaKeepsItsId = "wiped-replica-keeps-its-id",
    /// A duplicate key is reported before the document that has the key is committed.
    DuplicateFromUncommitted = "duplicate-from-uncommitted",
    /// A leader answers reads before it has committed an entry of its own term.
    ReadBeforeFirstCommit = "read-before-first-commit",
    /// Snapshots lack the retry records.
    SnapshotWithoutRetryRecords = "snapshot-without-retry-records",
    /// A snapshot continues where an older one for the same replica was interrupted.
    SnapshotContinuesAnother = "snapshot-continues-another",
    /// The cache of the Raft log keeps entries that were overwritten.
    CacheKeepsTruncated = "cache-keeps-truncated",
    /// A new leader evaluates against proposals of its earlier term that were dropped.
    EvaluateAgainstDropped = "evaluate-against-dropped",
    /// A leader changes the membership before it has committed an entry of its own term, although an earlier leader's
    /// change may not be complete.
    ChangeBeforeFirstCommit = "change-before-first-commit",
    /// A quiesced replica ignores the loss of another node.
    SleepThroughLoss = "sleep-through-loss" in Clusters,
    /// A learner gets a vote before it has the shard's state.
    PromoteEmptyLearner = "promote-empty-learner" in Clusters,
    /// The source shard of a reshard is not sealed while its last changes are copied.
    ServeAfterSeal = "serve-after-seal" in Clusters,
    /// A shard counts as copied although its last changes are missing.
    TailNotSent = "tail-not-sent" in Clusters,
    /// Retry records are not copied to the target shards.
    RetryRecordsNotCopied = "retry-records-not-copied" in Clusters,
    /// A shard accepts writes that were routed by any version of the shard map, even if it does not serve.
    EpochNotChecked = "epoch-not-checked" in Clusters,
    /// A sealed shard answers reads, although others may have replaced it.
    ReadWhileSealed = "read-while-sealed" in Scenarios,
    /// Leaders judge the age of retry records by their wall clocks.
    ExpireByWallClock = "expire-by-wall-clock",
    /// A restarted node does not continue its clock from the stored bound.
    ClockLostByRestart = "clock-lost-by-restart",
    /// Nodes do not advance their clocks to the clocks of others. Done by the simulator.
    ClockNotInFrames = "clock-not-in-frames",
    /// The state that is kept for a snapshot read lacks the entries that are about to be applied with later ones.
    KeepPartOfState = "keep-part-of-state" in Clusters,
    /// A recovery takes the copy with the longest log, although another one has a later term.
    RecoverFromLongestLog = "recover-from-longest-log" in Scenarios,
    /// A router uses a read time that other nodes have refused, because their clocks had passed it.
    ReadTimeOfOneClock = "read-time-of-one-clock" in Scenarios,
    /// Reads do not wait for the outcome of transactions that a shard has prepared.
    ReadWithoutPrepared = "read-without-prepared" in Scenarios,
    /// A shard forgets a transaction that it has prepared, without asking whether it was committed.
    AbortPreparedAlone = "abort-prepared-alone" in Scenarios,
    /// The commit of a transaction compares no versions, so it overwrites what was written since its snapshot.
    VersionsNotCompared = "versions-not-compared" in Clusters,
    /// A node compares a read time with its clock, but opens it only when it is first used.
    ReadTimeOpenedLate = "read-time-opened-late" in Scenarios,
    /// A primary closes its shard at a read time that no majority has heard of.
    CloseWithoutMajority = "close-without-majority" in Scenarios,
    /// A node acknowledges an entry of the catalog while its clock is behind a read time that it has promised.
    CatalogChangedBeforePromise = "catalog-changed-before-promise" in Scenarios,
    /// A router takes the names of a transaction from a copy of the catalog that is shorter than the logs of its voters.
    NamesOfLaggingCopy = "names-of-lagging-copy" in Scenarios,
    /// A router does not send a read time to the nodes that it does not wait for.
    FarNodesNotAsked = "far-nodes-not-asked" in Scenarios,
    /// The catalog's leader proposes an entry before a time up to which it has closed the catalog.
    CatalogChangedWhileClosed = "catalog-changed-while-closed" in Scenarios,
    /// A transaction takes a name for unused, although no majority of the catalog's voters has confirmed its time.
    AbsentNameNotConfirmed = "absent-name-not-confirmed" in Scenarios,
    /// A slow node keeps the leadership of the catalog.
    SlowNodeLeadsCatalog = "slow-node-leads-catalog" in Scenarios,
    /// No third node relays a broken link.
    LinkNotRelayed = "link-not-relayed" in Scenarios,
    /// The losses that the cluster is said to survive rely on a voter whose disk is full.
    FullDiskCountsAsVoter = "full-disk-counts-as-voter",
    /// A document becomes a stray, and the shard of its value is not told.
    StrayNotNoted = "stray-not-noted" in Scenarios,
    /// The catalog's voters stay where they are, whatever their zones.
    VotersIgnoreZones = "voters-ignore-zones" in Scenarios,
    /// The log of an ended shard goes to the general archive, although its database must stay in an area.
    ArchivedOutsideArea = "archived-outside-area" in Scenarios,
    /// A shard that is made while nodes are dead has voters only on the live ones.
    DeadNodesLowerQuorum = "dead-nodes-lower-quorum",
    /// The catalog stores the whole error of a failed index build, with the duplicate key.
    FailureQuotesValue = "failure-quotes-value",
    /// A new primary writes before a read time that its node has promised.
    PromiseNotKept = "promise-not-kept" in Scenarios,
    /// A primary closes its shard alone at a promised time, although its lease has ended.
    CloseWithoutLease = "close-without-lease" in Scenarios,
    /// A snapshot is served although the voters that did not confirm its time were replaced since.
    VotersChangeIgnored = "voters-change-ignored" in Scenarios,
    /// A router reports a commit that the anchor has not confirmed.
    AnswerBeforeCommitRecord = "answer-before-commit-record" in Scenarios,
    /// A snapshot read takes a prepared transaction for aborted if it no longer waits for its decision.
    ResolvedTakenForAborted = "resolved-taken-for-aborted" in Scenarios,
    /// A shard does not recognise a prepare of a transaction that it has resolved.
    LatePrepareApplied = "late-prepare-applied" in Scenarios,
    /// An anchor forgets that it has aborted a transaction while the commit may still arrive.
    OutcomesExpireEarly = "outcomes-expire-early" in Scenarios,
    /// A source of a reshard is complete although it has open transactions.
    CompleteWithPrepared = "complete-with-prepared" in Scenarios,
    /// The replicas of a dropped anchor are removed before the other shards know what it has committed.
    RemoveWithCommitRecord = "remove-with-commit-record" in Scenarios,
    /// A router sends a statement of a transaction again, and keeps what some shards have answered to the first attempt.
    StatementEvaluatedTwice = "statement-evaluated-twice" in Scenarios,
    /// A primary that lacks the cached writes of a transaction goes on with only the newer ones.
    CacheMissIgnored = "cache-miss-ignored" in Scenarios,
    /// A transaction reads its router's replica before that has applied the entries of the snapshot.
    LaggingReplicaRead = "lagging-replica-read" in Scenarios,
    /// The commit of a transaction does not ask the other shards for its keys of global unique indexes.
    UniqueCheckedAtSnapshot = "unique-checked-at-snapshot" in Scenarios,
    /// A home of the key directory that leads again answers from the tables of its earlier term.
    TableOfEarlierTerm = "table-of-earlier-term" in Scenarios,
    /// A new primary inherits a table of the key directory from an older term than the one before its own.
    HeirSkipsTerm = "heir-skips-term" in Scenarios,
    /// It inherits the table without the marks of sessions.
    HeirWithoutSessions = "heir-without-sessions" in Scenarios,
    /// The key directory forgets the source of a reshard without scanning its targets.
    SourceForgottenUnscanned = "source-forgotten-unscanned" in Scenarios,
    /// The shard of a placement key executes a write alone, although it knows of strays.
    HomeIgnoresStrays = "home-ignores-strays" in Scenarios,
    /// The key directory answers for a snapshot that is older than its table.
    TableNewerThanSnapshot = "table-newer-than-snapshot" in Scenarios,
    /// A write that has registered its keys before a build of the key directory is committed after its scan.
    ReservationOutlivesBarrier = "reservation-outlives-barrier" in Scenarios,
    /// A build of the key directory does not wait for prepared transactions.
    BuildWithoutPrepared = "build-without-prepared" in Scenarios,
    /// A build of the key directory ignores retry records.
    BuildWithoutSessions = "build-without-sessions" in Scenarios,
    /// The key directory takes each attempt at a write for the first.
    FirstBallotForRetry = "first-ballot-for-retry" in Scenarios,
    /// A key that is not in the shards which the directory has named counts as absent.
    MissNotConfirmed = "miss-not-confirmed" in Scenarios,
    /// An operation by a unique key is not repeated in a snapshot, although the key may have changed its shard.
    MovingKeyNotRepeated = "moving-key-not-repeated" in Scenarios,
    /// A statement that changes nothing leaves no retry record.
    RefusalNotRecorded = "refusal-not-recorded" in Scenarios,
    /// A leader answers a refusal before a majority has received its record.
    RefusalOnLeaderAlone = "refusal-on-leader-alone" in Scenarios,
    /// A shard stops registering the keys of a dropped index while the directory still answers for it.
    DroppedIndexNotRevoked = "dropped-index-not-revoked" in Scenarios,
    /// Nodes accept one that runs on an old disk. Done by the simulator.
    OldDirectoryAdmitted = "old-directory-admitted" in Scenarios,
    /// Of two copies of a disk, the one with more writes counts as the newer one.
    ForkJudgedByCount = "fork-judged-by-count" in Scenarios,
    /// A node tells others of writes that are not fsynced, so that it looks old after a power failure.
    CountToldBeforeFsync = "count-told-before-fsync" in Scenarios,
    /// A fenced process replaces the one that runs as the same node.
    RunningNodeReplaced = "running-node-replaced" in Scenarios,
    /// A shard is reported as closed after the time of a transaction that it has only prepared.
    ClosedOverPrepared = "closed-over-prepared",
    /// A leader reports its clock without the entries that have a time and are not applied.
    ClosedOverProposed = "closed-over-proposed",
    /// A leader's report closes its shard, although no majority has confirmed its term.
    ClosedByLeaderAlone = "closed-by-leader-alone",
    /// The reports of a majority close a shard beyond the last report of its leader.
    ClosedByFollowers = "closed-by-followers",
    /// A leader reports the voters that it had when it was opened.
    VotersNotReported = "voters-not-reported",
    /// A stream reads shards beyond the time at which the catalog is closed.
    CatalogNotClosed = "catalog-not-closed",
    /// Other commands follow the commit of a transaction on several shards in the anchor's entry.
    CommitSharesEntry = "commit-shares-entry",
    /// The log of a dropped shard is archived before the shard has resolved its transactions.
    ArchivedWithPrepared = "archived-with-prepared",
    /// A stream does not read the logs of shards that have ended.
    EndedShardSkipped = "ended-shard-skipped",
    /// A reader does not check whether the events that it wants were removed.
    TrimmedUnnoticed = "trimmed-unnoticed",
    /// A stream is opened before all shards are closed at its start.
    StartNotClosed = "start-not-closed",
    /// A transaction's events are derived from its net changes.
    EventsOfNetChanges = "events-of-net-changes",
    /// A node reports the changes since the last report that it has made, although that was lost.
    LostReportIgnored = "lost-report-ignored",
    /// A write that is evaluated twice for a global unique index has its events twice.
    ReservationLogged = "reservation-logged",
    /// An upsert has an event in a shard that its document does not belong to.
    LeavingUpsertLogged = "leaving-upsert-logged",
    /// A statement is executed although another attempt at its command has prepared it in a run.
    PreparedRunIgnored = "prepared-run-ignored",
    /// A run is committed although another attempt at its command has a higher ballot.
    RunNotFenced = "run-not-fenced",
    /// Packing removes measurements and tombstones of a time series that were written after its view.
    PackedPairsNotCompared = "packed-pairs-not-compared",
    /// An index build commits the checkpoint of a run before the entries of that run.
    CheckpointBeforeEntries = "checkpoint-before-entries",
    /// A scan that continues that of an earlier primary skips the change notes which only its own views have seen.
    LaterScanSkipsNotes = "later-scan-skips-notes",
    /// A target that was built from tables takes writes before its group has its voters.
    BornWithOneVoter = "born-with-one-voter",
    /// A run does not check the documents that its statements have left as they were.
    RunReadsNotChecked = "run-reads-not-checked",
    /// A transaction that began before the log has no events.
    EarlierTransactionSkipped = "earlier-transaction-skipped",
    /// A stream shows a write that a shard has executed before it learned of its drop.
    WriteAfterDropShown = "write-after-drop-shown",
    /// `dropDatabase` drops the collections that it has listed, and then writes its event.
    DatabaseDroppedInSteps = "database-dropped-in-steps",
    /// An undo takes the name of a collection without looking for the writes since its plan.
    SwapUnchecked = "swap-unchecked",
    /// The age of a prepared transaction is measured by the hybrid clock.
    AgeByHybridClock = "age-by-hybrid-clock",
    /// A primary answers a causal read without closing its shard at the cutoff.
    CutoffNotClosed = "cutoff-not-closed",
    /// A read does not wait for a prepared transaction that only removes documents from its result.
    OldVersionNotMet = "old-version-not-met",
    /// Reads do not see a committed transaction before all that it has staged is copied.
    CommittedAreaNotRead = "committed-area-not-read",
    /// A search does not wait for prepared transactions.
    SearchWithoutPrepared = "search-without-prepared",
    /// A search expands its fuzzy terms without waiting for prepared transactions.
    TermsWithoutPrepared = "terms-without-prepared",
    /// A scan takes the columns of the replica's newest documents, whatever its view is.
    ColumnsOfNewestView = "columns-of-newest-view",
    /// A search continues after the last hit of all shards, though one shard has earlier hits left.
    PageEndsTooLate = "page-ends-too-late",
    /// A search returns a document again whose score has fallen since the last page.
    ChangedHitRepeated = "changed-hit-repeated",
    /// A read of several shards counts although a transaction was committed during it.
    OverlapIgnored = "overlap-ignored",
    /// A join counts although a transaction of one shard was committed between its views of that shard.
    JoinOverlapIgnored = "join-overlap-ignored",
    /// A cursor that has lost its view continues in a newer one, whatever has changed.
    NewerViewNotChecked = "newer-view-not-checked",
    /// A read counts as if its secondaries had all earlier transactions.
    LagIgnored = "lag-ignored",
    /// A witness that leads offers its empty keyspace as a snapshot.
    WitnessOffersSnapshot = "witness-offers-snapshot",
    /// While a witness leads, reads are answered for it by the copy that it is catching up.
    WitnessServesReads = "witness-serves-reads",
    /// A witness that has won an election does not hand over.
    WitnessKeepsLeading = "witness-keeps-leading",
    /// A witness that leads offers closed times, although it knows no prepared transaction.
    WitnessClosesTime = "witness-closes-time",
    /// A witness gets leases: as a leader, and for the reads of its node.
    WitnessHoldsLease = "witness-holds-lease",
    /// A witness removes committed entries that a copy lacks.
    WitnessCompactsEarly = "witness-compacts-early",
    /// A witness releases its log like a copy: on request, or beyond a budget.
    WitnessReleasesLog = "witness-releases-log",
    /// A witness gets its vote although a copy lacks entries from before its log.
    NewWitnessVotesEarly = "new-witness-votes-early",
    /// A write concern counts a witness as a copy.
    WitnessCountsAsCopy = "witness-counts-as-copy",
    /// A recovery does not continue a copy with the witness's log.
    RecoveryIgnoresWitness = "recovery-ignores-witness",
    /// A witness is on a node that the collection's placement excludes.
    WitnessOutsideArea = "witness-outside-area",
    /// A new shard with a witness begins with data that only one copy has.
    BornWithOneCopy = "born-with-one-copy",
    /// A repair takes a witness for an intact copy.
    RepairTrustsWitness = "repair-trusts-witness",
    /// A witness that has got its vote in its absence begins after that change, which a copy may lack.
    WitnessSkipsChange = "witness-skips-change",
    /// A write of a pair does not wait for the second copy while that copy's node is down.
    AbsentCopyNotAwaited = "absent-copy-not-awaited",
    /// A group shrinks to one voter without becoming a pair.
    ShrunkWithoutPair = "shrunk-without-pair",
    /// The paired targets of a reshard replace their sources while one disk has them.
    ReshardToOneDisk = "reshard-to-one-disk",
    /// A leader vouches for an entry that is not on its disk yet.
    VouchBeforeFsync = "vouch-before-fsync",
    /// A leader vouches although it and the router are no majority.
    VouchWithoutMajority = "vouch-without-majority",
    /// A leader vouches while its voters change.
    VouchDuringChange = "vouch-during-change",
    /// A leader vouches for an entry that the holder of a read lease may lack.
    VouchPastLeaseHolder = "vouch-past-lease-holder",
    /// A leader reads without an entry that it has vouched for.
    ReadBehindVouch = "read-behind-vouch",
    /// A router takes a vouch for a commit.
    VouchNotConfirmed = "vouch-not-confirmed",
    /// A report closes a shard although its leader has earlier entries that it has not applied.
    ReportSkipsUnapplied = "report-skips-unapplied",
    /// A transaction that has written on its router's copy asks for no lock.
    LockNotRequested = "lock-not-requested",
    /// A transaction with a counter commits although a document has changed that it has read.
    CounterWithoutReads = "counter-without-reads",
    /// A transaction keeps its counters after a scan.
    CounterAfterScan = "counter-after-scan",
    /// A document stays a counter although its transaction has read it.
    CounterWasRead = "counter-was-read",
    /// A counter is evaluated again without its filter.
    CounterWithoutFilter = "counter-without-filter",
    /// A counter is committed over a version that was written after a rename of one of its transaction's collections.
    CounterPastRename = "counter-past-rename",
    /// The shard of a counter becomes the anchor only at the commit.
    AnchorChangedAtCommit = "anchor-changed-at-commit",
    /// A write passes over a claimed document although it will still match.
    ClaimHidesMatch = "claim-hides-match",
    /// A write matches nothing because all its documents are claimed.
    ClaimedQueueIsEmpty = "claimed-queue-is-empty",
    /// A write claims a document although a shard may have an earlier one that it has not sent.
    ClaimPastCut = "claim-past-cut",
}
