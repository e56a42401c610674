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

/// A bug that the simulator must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Commands are answered when they are proposed, not when their entry is durable.
    AnswerBeforeFsync,
    /// The applied index reaches the store one batch before its changes.
    AppliedIndexBeforeBatch,
    /// Commands are evaluated against the store alone, without the changes that are proposed and not applied.
    EvaluateWithoutOverlay,
    /// A delta is applied to the store as it is before the earlier entries of its batch.
    DeltaOnStaleBase,
    /// Retry records are not written, so that a retried command is evaluated again.
    RetryRecordLost,
    /// Votes are not written to the Raft log.
    VoteWithoutPersisting,
    /// A vote is durable before it is cast, but its term becomes durable only with the next write.
    TermAndVoteApart,
    /// A leader commits an entry of an earlier term once a majority has it.
    CommitByCounting,
    /// A follower truncates its log after the last appended entry, although it has acknowledged later ones.
    AppendTruncates,
    /// A follower applies entries when it logs them, before they are committed.
    ApplyBeforeCommit,
    /// A snapshot is installed without its applied index.
    SnapshotWithoutIndex,
    /// A lease runs for a whole election timeout.
    LeaseWithoutMargin,
    /// A lease runs from the arrival of its acknowledgement.
    LeaseFromReceipt,
    /// A leader commits entries that the holder of a read lease lacks.
    CommitWithoutLeaseHolder,
    /// The holder of a read lease reads without entries that it has acknowledged.
    LeasedReadBeforeApply,
    /// A leader reads without committed entries that are not on its own disk yet, although a holder of a read lease shows them.
    LeaderBehindLeaseHolder,
    /// A leader hands over, and votes, while read leases run.
    TransferDuringReadLease,
    /// A replica that has just restarted grants votes.
    VoteAfterRestart,
    /// A replica that has lost its disk returns empty with its old id. Done by the simulator.
    WipedReplicaKeepsItsId,
    /// A duplicate key is reported before the document that has the key is committed.
    DuplicateFromUncommitted,
    /// A leader answers reads before it has committed an entry of its own term.
    ReadBeforeFirstCommit,
    /// Snapshots lack the retry records.
    SnapshotWithoutRetryRecords,
    /// A snapshot continues where an older one for the same replica was interrupted.
    SnapshotContinuesAnother,
    /// The cache of the Raft log keeps entries that were overwritten.
    CacheKeepsTruncated,
    /// A new leader evaluates against proposals of its earlier term that were dropped.
    EvaluateAgainstDropped,
    /// A leader changes the membership before it has committed an entry of its own term, although an earlier leader's
    /// change may not be complete.
    ChangeBeforeFirstCommit,
    /// A quiesced replica ignores the loss of another node.
    SleepThroughLoss,
    /// A learner gets a vote before it has the shard's state.
    PromoteEmptyLearner,
    /// The source shard of a reshard is not sealed while its last changes are copied.
    ServeAfterSeal,
    /// A shard counts as copied although its last changes are missing.
    TailNotSent,
    /// Retry records are not copied to the target shards.
    RetryRecordsNotCopied,
    /// A shard accepts writes that were routed by any version of the shard map, even if it does not serve.
    EpochNotChecked,
    /// A sealed shard answers reads, although others may have replaced it.
    ReadWhileSealed,
    /// Leaders judge the age of retry records by their wall clocks.
    ExpireByWallClock,
    /// A restarted node does not continue its clock from the stored bound.
    ClockLostByRestart,
    /// Nodes do not advance their clocks to the clocks of others. Done by the simulator.
    ClockNotInFrames,
    /// The state that is kept for a snapshot read lacks the entries that are about to be applied with later ones.
    KeepPartOfState,
    /// A recovery takes the copy with the longest log, although another one has a later term.
    RecoverFromLongestLog,
    /// A router uses a read time that other nodes have refused, because their clocks had passed it.
    ReadTimeOfOneClock,
    /// Reads do not wait for the outcome of transactions that a shard has prepared.
    ReadWithoutPrepared,
    /// A shard forgets a transaction that it has prepared, without asking whether it was committed.
    AbortPreparedAlone,
    /// The commit of a transaction compares no versions, so it overwrites what was written since its snapshot.
    VersionsNotCompared,
    /// A node compares a read time with its clock, but opens it only when it is first used.
    ReadTimeOpenedLate,
    /// A primary closes its shard at a read time that no majority has heard of.
    CloseWithoutMajority,
    /// A new primary writes before a read time that its node has promised.
    PromiseNotKept,
    /// A primary closes its shard alone at a promised time, although its lease has ended.
    CloseWithoutLease,
    /// A snapshot is served although the voters that did not confirm its time were replaced since.
    VotersChangeIgnored,
    /// A router reports a commit that the anchor has not confirmed.
    AnswerBeforeCommitRecord,
    /// A snapshot read takes a prepared transaction for aborted if it no longer waits for its decision.
    ResolvedTakenForAborted,
    /// A shard does not recognise a prepare of a transaction that it has resolved.
    LatePrepareApplied,
    /// An anchor forgets that it has aborted a transaction while the commit may still arrive.
    OutcomesExpireEarly,
    /// A source of a reshard is complete although it has open transactions.
    CompleteWithPrepared,
    /// The replicas of a dropped anchor are removed before the other shards know what it has committed.
    RemoveWithCommitRecord,
    /// A router sends a statement of a transaction again, and keeps what some shards have answered to the first attempt.
    StatementEvaluatedTwice,
    /// A primary that lacks the cached writes of a transaction goes on with only the newer ones.
    CacheMissIgnored,
    /// A transaction reads its router's replica before that has applied the entries of the snapshot.
    LaggingReplicaRead,
    /// The commit of a transaction does not ask the other shards for its keys of global unique indexes.
    UniqueCheckedAtSnapshot,
    /// A home of the key directory that leads again answers from the tables of its earlier term.
    TableOfEarlierTerm,
    /// A new primary inherits a table of the key directory from an older term than the one before its own.
    HeirSkipsTerm,
    /// It inherits the table without the marks of sessions.
    HeirWithoutSessions,
    /// The key directory forgets the source of a reshard without scanning its targets.
    SourceForgottenUnscanned,
    /// The shard of a placement key executes a write alone, although it knows of strays.
    HomeIgnoresStrays,
    /// The key directory answers for a snapshot that is older than its table.
    TableNewerThanSnapshot,
    /// A write that has registered its keys before a build of the key directory is committed after its scan.
    ReservationOutlivesBarrier,
    /// A build of the key directory does not wait for prepared transactions.
    BuildWithoutPrepared,
    /// A build of the key directory ignores retry records.
    BuildWithoutSessions,
    /// The key directory takes each attempt at a write for the first.
    FirstBallotForRetry,
    /// A key that is not in the shards which the directory has named counts as absent.
    MissNotConfirmed,
    /// An operation by a unique key is not repeated in a snapshot, although the key may have changed its shard.
    MovingKeyNotRepeated,
    /// A statement that changes nothing leaves no retry record.
    RefusalNotRecorded,
    /// A leader answers a refusal before a majority has received its record.
    RefusalOnLeaderAlone,
    /// A node acknowledges an entry of the catalog while its clock is behind a read time that it has promised.
    CatalogChangedBeforePromise,
    /// A router takes the names of a transaction from a copy of the catalog that is shorter than the logs of its voters.
    NamesOfLaggingCopy,
    /// A router does not send a read time to the nodes that it does not wait for.
    FarNodesNotAsked,
    /// The catalog's leader proposes an entry before a time up to which it has closed the catalog.
    CatalogChangedWhileClosed,
    /// A transaction takes a name for unused, although no majority of the catalog's voters has confirmed its time.
    AbsentNameNotConfirmed,
    /// A slow node keeps the leadership of the catalog.
    SlowNodeLeadsCatalog,
    /// No third node relays a broken link.
    LinkNotRelayed,
    /// The losses that the cluster is said to survive rely on a voter whose disk is full.
    FullDiskCountsAsVoter,
    /// A document becomes a stray, and the shard of its value is not told.
    StrayNotNoted,
    /// The catalog's voters stay where they are, whatever their zones.
    VotersIgnoreZones,
    /// The log of an ended shard goes to the general archive, although its database must stay in an area.
    ArchivedOutsideArea,
    /// A shard that is made while nodes are dead has voters only on the live ones.
    DeadNodesLowerQuorum,
    /// The catalog stores the whole error of a failed index build, with the duplicate key.
    FailureQuotesValue,
    /// A shard stops registering the keys of a dropped index while the directory still answers for it.
    DroppedIndexNotRevoked,
    /// Nodes accept one that runs on an old disk. Done by the simulator.
    OldDirectoryAdmitted,
    /// Of two copies of a disk, the one with more writes counts as the newer one.
    ForkJudgedByCount,
    /// A node tells others of writes that are not fsynced, so that it looks old after a power failure.
    CountToldBeforeFsync,
    /// A fenced process replaces the one that runs as the same node.
    RunningNodeReplaced,
    /// A shard is reported as closed after the time of a transaction that it has only prepared.
    ClosedOverPrepared,
    /// A leader reports its clock without the entries that have a time and are not applied.
    ClosedOverProposed,
    /// A leader's report closes its shard, although no majority has confirmed its term.
    ClosedByLeaderAlone,
    /// The reports of a majority close a shard beyond the last report of its leader.
    ClosedByFollowers,
    /// A leader reports the voters that it had when it was opened.
    VotersNotReported,
    /// A stream reads shards beyond the time at which the catalog is closed.
    CatalogNotClosed,
    /// Other commands follow the commit of a transaction on several shards in the anchor's entry.
    CommitSharesEntry,
    /// The log of a dropped shard is archived before the shard has resolved its transactions.
    ArchivedWithPrepared,
    /// A stream does not read the logs of shards that have ended.
    EndedShardSkipped,
    /// A reader does not check whether the events that it wants were removed.
    TrimmedUnnoticed,
    /// A stream is opened before all shards are closed at its start.
    StartNotClosed,
    /// A transaction's events are derived from its net changes.
    EventsOfNetChanges,
    /// A node reports the changes since the last report that it has made, although that was lost.
    LostReportIgnored,
    /// A write that is evaluated twice for a global unique index has its events twice.
    ReservationLogged,
    /// An upsert has an event in a shard that its document does not belong to.
    LeavingUpsertLogged,
    /// A statement is executed although another attempt at its command has prepared it in a run.
    PreparedRunIgnored,
    /// A run is committed although another attempt at its command has a higher ballot.
    RunNotFenced,
    /// Packing removes measurements and tombstones of a time series that were written after its view.
    PackedPairsNotCompared,
    /// An index build commits the checkpoint of a run before the entries of that run.
    CheckpointBeforeEntries,
    /// A scan that continues that of an earlier primary skips the change notes which only its own views have seen.
    LaterScanSkipsNotes,
    /// A target that was built from tables takes writes before its group has its voters.
    BornWithOneVoter,
    /// A run does not check the documents that its statements have left as they were.
    RunReadsNotChecked,
    /// A transaction that began before the log has no events.
    EarlierTransactionSkipped,
    /// A stream shows a write that a shard has executed before it learned of its drop.
    WriteAfterDropShown,
    /// `dropDatabase` drops the collections that it has listed, and then writes its event.
    DatabaseDroppedInSteps,
    /// An undo takes the name of a collection without looking for the writes since its plan.
    SwapUnchecked,
    /// The age of a prepared transaction is measured by the hybrid clock.
    AgeByHybridClock,
    /// A primary answers a causal read without closing its shard at the cutoff.
    CutoffNotClosed,
    /// A read does not wait for a prepared transaction that only removes documents from its result.
    OldVersionNotMet,
    /// Reads do not see a committed transaction before all that it has staged is copied.
    CommittedAreaNotRead,
    /// A search does not wait for prepared transactions.
    SearchWithoutPrepared,
    /// A search expands its fuzzy terms without waiting for prepared transactions.
    TermsWithoutPrepared,
    /// A scan takes the columns of the replica's newest documents, whatever its view is.
    ColumnsOfNewestView,
    /// A search continues after the last hit of all shards, though one shard has earlier hits left.
    PageEndsTooLate,
    /// A search returns a document again whose score has fallen since the last page.
    ChangedHitRepeated,
    /// A witness that leads offers its empty keyspace as a snapshot.
    WitnessOffersSnapshot,
    /// While a witness leads, reads are answered for it by the copy that it is catching up.
    WitnessServesReads,
    /// A witness that has won an election does not hand over.
    WitnessKeepsLeading,
    /// A witness that leads offers closed times, although it knows no prepared transaction.
    WitnessClosesTime,
    /// A witness gets leases: as a leader, and for the reads of its node.
    WitnessHoldsLease,
    /// A witness removes committed entries that a copy lacks.
    WitnessCompactsEarly,
    /// A witness releases its log like a copy: on request, or beyond a budget.
    WitnessReleasesLog,
    /// A witness gets its vote although a copy lacks entries from before its log.
    NewWitnessVotesEarly,
    /// A write concern counts a witness as a copy.
    WitnessCountsAsCopy,
    /// A recovery does not continue a copy with the witness's log.
    RecoveryIgnoresWitness,
    /// A witness is on a node that the collection's placement excludes.
    WitnessOutsideArea,
    /// A new shard with a witness begins with data that only one copy has.
    BornWithOneCopy,
    /// A repair takes a witness for an intact copy.
    RepairTrustsWitness,
    /// A witness that has got its vote in its absence begins after that change, which a copy may lack.
    WitnessSkipsChange,
    /// A write of a pair does not wait for the second copy while that copy's node is down.
    AbsentCopyNotAwaited,
    /// A group shrinks to one voter without becoming a pair.
    ShrunkWithoutPair,
    /// The paired targets of a reshard replace their sources while one disk has them.
    ReshardToOneDisk,
}

impl Bug {
    /// All bugs with their names.
    pub const ALL: [(&'static str, Bug); 141] = [
        ("answer-before-fsync", Bug::AnswerBeforeFsync),
        ("applied-index-before-batch", Bug::AppliedIndexBeforeBatch),
        ("evaluate-without-overlay", Bug::EvaluateWithoutOverlay),
        ("delta-on-stale-base", Bug::DeltaOnStaleBase),
        ("retry-record-lost", Bug::RetryRecordLost),
        ("vote-without-persisting", Bug::VoteWithoutPersisting),
        ("term-and-vote-apart", Bug::TermAndVoteApart),
        ("commit-by-counting", Bug::CommitByCounting),
        ("append-truncates", Bug::AppendTruncates),
        ("apply-before-commit", Bug::ApplyBeforeCommit),
        ("snapshot-without-index", Bug::SnapshotWithoutIndex),
        ("lease-without-margin", Bug::LeaseWithoutMargin),
        ("lease-from-receipt", Bug::LeaseFromReceipt),
        ("commit-without-lease-holder", Bug::CommitWithoutLeaseHolder),
        ("leased-read-before-apply", Bug::LeasedReadBeforeApply),
        ("leader-behind-lease-holder", Bug::LeaderBehindLeaseHolder),
        ("transfer-during-read-lease", Bug::TransferDuringReadLease),
        ("vote-after-restart", Bug::VoteAfterRestart),
        ("wiped-replica-keeps-its-id", Bug::WipedReplicaKeepsItsId),
        ("duplicate-from-uncommitted", Bug::DuplicateFromUncommitted),
        ("read-before-first-commit", Bug::ReadBeforeFirstCommit),
        ("snapshot-without-retry-records", Bug::SnapshotWithoutRetryRecords),
        ("snapshot-continues-another", Bug::SnapshotContinuesAnother),
        ("cache-keeps-truncated", Bug::CacheKeepsTruncated),
        ("evaluate-against-dropped", Bug::EvaluateAgainstDropped),
        ("change-before-first-commit", Bug::ChangeBeforeFirstCommit),
        ("sleep-through-loss", Bug::SleepThroughLoss),
        ("promote-empty-learner", Bug::PromoteEmptyLearner),
        ("serve-after-seal", Bug::ServeAfterSeal),
        ("tail-not-sent", Bug::TailNotSent),
        ("retry-records-not-copied", Bug::RetryRecordsNotCopied),
        ("epoch-not-checked", Bug::EpochNotChecked),
        ("read-while-sealed", Bug::ReadWhileSealed),
        ("expire-by-wall-clock", Bug::ExpireByWallClock),
        ("clock-lost-by-restart", Bug::ClockLostByRestart),
        ("clock-not-in-frames", Bug::ClockNotInFrames),
        ("keep-part-of-state", Bug::KeepPartOfState),
        ("recover-from-longest-log", Bug::RecoverFromLongestLog),
        ("read-time-of-one-clock", Bug::ReadTimeOfOneClock),
        ("read-without-prepared", Bug::ReadWithoutPrepared),
        ("abort-prepared-alone", Bug::AbortPreparedAlone),
        ("versions-not-compared", Bug::VersionsNotCompared),
        ("read-time-opened-late", Bug::ReadTimeOpenedLate),
        ("close-without-majority", Bug::CloseWithoutMajority),
        ("catalog-changed-before-promise", Bug::CatalogChangedBeforePromise),
        ("names-of-lagging-copy", Bug::NamesOfLaggingCopy),
        ("far-nodes-not-asked", Bug::FarNodesNotAsked),
        ("catalog-changed-while-closed", Bug::CatalogChangedWhileClosed),
        ("absent-name-not-confirmed", Bug::AbsentNameNotConfirmed),
        ("slow-node-leads-catalog", Bug::SlowNodeLeadsCatalog),
        ("link-not-relayed", Bug::LinkNotRelayed),
        ("full-disk-counts-as-voter", Bug::FullDiskCountsAsVoter),
        ("stray-not-noted", Bug::StrayNotNoted),
        ("voters-ignore-zones", Bug::VotersIgnoreZones),
        ("archived-outside-area", Bug::ArchivedOutsideArea),
        ("dead-nodes-lower-quorum", Bug::DeadNodesLowerQuorum),
        ("failure-quotes-value", Bug::FailureQuotesValue),
        ("promise-not-kept", Bug::PromiseNotKept),
        ("close-without-lease", Bug::CloseWithoutLease),
        ("voters-change-ignored", Bug::VotersChangeIgnored),
        ("answer-before-commit-record", Bug::AnswerBeforeCommitRecord),
        ("resolved-taken-for-aborted", Bug::ResolvedTakenForAborted),
        ("late-prepare-applied", Bug::LatePrepareApplied),
        ("outcomes-expire-early", Bug::OutcomesExpireEarly),
        ("complete-with-prepared", Bug::CompleteWithPrepared),
        ("remove-with-commit-record", Bug::RemoveWithCommitRecord),
        ("statement-evaluated-twice", Bug::StatementEvaluatedTwice),
        ("cache-miss-ignored", Bug::CacheMissIgnored),
        ("lagging-replica-read", Bug::LaggingReplicaRead),
        ("unique-checked-at-snapshot", Bug::UniqueCheckedAtSnapshot),
        ("table-of-earlier-term", Bug::TableOfEarlierTerm),
        ("heir-skips-term", Bug::HeirSkipsTerm),
        ("heir-without-sessions", Bug::HeirWithoutSessions),
        ("source-forgotten-unscanned", Bug::SourceForgottenUnscanned),
        ("home-ignores-strays", Bug::HomeIgnoresStrays),
        ("table-newer-than-snapshot", Bug::TableNewerThanSnapshot),
        ("reservation-outlives-barrier", Bug::ReservationOutlivesBarrier),
        ("build-without-prepared", Bug::BuildWithoutPrepared),
        ("build-without-sessions", Bug::BuildWithoutSessions),
        ("first-ballot-for-retry", Bug::FirstBallotForRetry),
        ("miss-not-confirmed", Bug::MissNotConfirmed),
        ("moving-key-not-repeated", Bug::MovingKeyNotRepeated),
        ("refusal-not-recorded", Bug::RefusalNotRecorded),
        ("refusal-on-leader-alone", Bug::RefusalOnLeaderAlone),
        ("dropped-index-not-revoked", Bug::DroppedIndexNotRevoked),
        ("old-directory-admitted", Bug::OldDirectoryAdmitted),
        ("fork-judged-by-count", Bug::ForkJudgedByCount),
        ("count-told-before-fsync", Bug::CountToldBeforeFsync),
        ("running-node-replaced", Bug::RunningNodeReplaced),
        ("closed-over-prepared", Bug::ClosedOverPrepared),
        ("closed-over-proposed", Bug::ClosedOverProposed),
        ("closed-by-leader-alone", Bug::ClosedByLeaderAlone),
        ("closed-by-followers", Bug::ClosedByFollowers),
        ("voters-not-reported", Bug::VotersNotReported),
        ("catalog-not-closed", Bug::CatalogNotClosed),
        ("commit-shares-entry", Bug::CommitSharesEntry),
        ("archived-with-prepared", Bug::ArchivedWithPrepared),
        ("ended-shard-skipped", Bug::EndedShardSkipped),
        ("trimmed-unnoticed", Bug::TrimmedUnnoticed),
        ("start-not-closed", Bug::StartNotClosed),
        ("events-of-net-changes", Bug::EventsOfNetChanges),
        ("lost-report-ignored", Bug::LostReportIgnored),
        ("reservation-logged", Bug::ReservationLogged),
        ("leaving-upsert-logged", Bug::LeavingUpsertLogged),
        ("prepared-run-ignored", Bug::PreparedRunIgnored),
        ("run-not-fenced", Bug::RunNotFenced),
        ("packed-pairs-not-compared", Bug::PackedPairsNotCompared),
        ("checkpoint-before-entries", Bug::CheckpointBeforeEntries),
        ("later-scan-skips-notes", Bug::LaterScanSkipsNotes),
        ("born-with-one-voter", Bug::BornWithOneVoter),
        ("run-reads-not-checked", Bug::RunReadsNotChecked),
        ("earlier-transaction-skipped", Bug::EarlierTransactionSkipped),
        ("write-after-drop-shown", Bug::WriteAfterDropShown),
        ("database-dropped-in-steps", Bug::DatabaseDroppedInSteps),
        ("swap-unchecked", Bug::SwapUnchecked),
        ("age-by-hybrid-clock", Bug::AgeByHybridClock),
        ("cutoff-not-closed", Bug::CutoffNotClosed),
        ("old-version-not-met", Bug::OldVersionNotMet),
        ("committed-area-not-read", Bug::CommittedAreaNotRead),
        ("search-without-prepared", Bug::SearchWithoutPrepared),
        ("terms-without-prepared", Bug::TermsWithoutPrepared),
        ("columns-of-newest-view", Bug::ColumnsOfNewestView),
        ("page-ends-too-late", Bug::PageEndsTooLate),
        ("changed-hit-repeated", Bug::ChangedHitRepeated),
        ("witness-offers-snapshot", Bug::WitnessOffersSnapshot),
        ("witness-serves-reads", Bug::WitnessServesReads),
        ("witness-keeps-leading", Bug::WitnessKeepsLeading),
        ("witness-closes-time", Bug::WitnessClosesTime),
        ("witness-holds-lease", Bug::WitnessHoldsLease),
        ("witness-compacts-early", Bug::WitnessCompactsEarly),
        ("witness-releases-log", Bug::WitnessReleasesLog),
        ("new-witness-votes-early", Bug::NewWitnessVotesEarly),
        ("witness-counts-as-copy", Bug::WitnessCountsAsCopy),
        ("recovery-ignores-witness", Bug::RecoveryIgnoresWitness),
        ("witness-outside-area", Bug::WitnessOutsideArea),
        ("born-with-one-copy", Bug::BornWithOneCopy),
        ("repair-trusts-witness", Bug::RepairTrustsWitness),
        ("witness-skips-change", Bug::WitnessSkipsChange),
        ("absent-copy-not-awaited", Bug::AbsentCopyNotAwaited),
        ("shrunk-without-pair", Bug::ShrunkWithoutPair),
        ("reshard-to-one-disk", Bug::ReshardToOneDisk),
    ];

    /// Whether it takes a scenario to find it.
    pub fn is_of_scenarios(self) -> bool {
        matches!(
            self,
            Bug::ReadTimeOpenedLate
                | Bug::ReadTimeOfOneClock
                | Bug::ReadWhileSealed
                | Bug::RecoverFromLongestLog
                | Bug::ReadWithoutPrepared
                | Bug::AbortPreparedAlone
                | Bug::CloseWithoutMajority
                | Bug::PromiseNotKept
                | Bug::CatalogChangedBeforePromise
                | Bug::NamesOfLaggingCopy
                | Bug::FarNodesNotAsked
                | Bug::CatalogChangedWhileClosed
                | Bug::AbsentNameNotConfirmed
                | Bug::SlowNodeLeadsCatalog
                | Bug::LinkNotRelayed
                | Bug::StrayNotNoted
                | Bug::VotersIgnoreZones
                | Bug::ArchivedOutsideArea
                | Bug::CloseWithoutLease
                | Bug::VotersChangeIgnored
                | Bug::AnswerBeforeCommitRecord
                | Bug::ResolvedTakenForAborted
                | Bug::LatePrepareApplied
                | Bug::OutcomesExpireEarly
                | Bug::CompleteWithPrepared
                | Bug::RemoveWithCommitRecord
                | Bug::StatementEvaluatedTwice
                | Bug::CacheMissIgnored
                | Bug::LaggingReplicaRead
                | Bug::UniqueCheckedAtSnapshot
                | Bug::TableOfEarlierTerm
                | Bug::HeirSkipsTerm
                | Bug::HeirWithoutSessions
                | Bug::SourceForgottenUnscanned
                | Bug::HomeIgnoresStrays
                | Bug::TableNewerThanSnapshot
                | Bug::ReservationOutlivesBarrier
                | Bug::BuildWithoutPrepared
                | Bug::BuildWithoutSessions
                | Bug::FirstBallotForRetry
                | Bug::MissNotConfirmed
                | Bug::MovingKeyNotRepeated
                | Bug::RefusalNotRecorded
                | Bug::RefusalOnLeaderAlone
                | Bug::DroppedIndexNotRevoked
                | Bug::OldDirectoryAdmitted
                | Bug::ForkJudgedByCount
                | Bug::CountToldBeforeFsync
                | Bug::RunningNodeReplaced
        )
    }

    /// Whether only runs of a whole cluster can find it.
    pub fn is_of_clusters(self) -> bool {
        matches!(
            self,
            Bug::SleepThroughLoss
                | Bug::PromoteEmptyLearner
                | Bug::ServeAfterSeal
                | Bug::TailNotSent
                | Bug::RetryRecordsNotCopied
                | Bug::EpochNotChecked
                | Bug::KeepPartOfState
                | Bug::VersionsNotCompared
        )
    }
}
