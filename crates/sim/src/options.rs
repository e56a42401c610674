//! The settings of a run, and the kind of run that a seed selects.

use replica::bugs::{Bug, InjectedBug};

/// The kind of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Two Raft groups whose replicas clients and administrators use directly. This tests the behaviour within a group.
    Groups,
    /// A whole cluster: nodes join, the catalog places replicas, and clients use routers.
    Cluster,
    /// A whole cluster whose clients know documents only by a unique key.
    Keys,
    /// A whole cluster whose clients write, and search text and vectors.
    Search,
    /// A whole cluster without random faults, in which one arranged history of transactions happens.
    Scenario,
    /// A whole cluster in regions, with operators' commands and lasting faults in any order. Seeds never select it.
    Month,
    /// A large cluster that loses the node with the most primaries. Seeds never select it.
    Large(Size),
    /// A cluster with this number of nodes and without faults, in which the calls of operations are counted. Seeds never select it.
    Calls(u32),
}

/// The size of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Number of nodes, at least four.
    pub nodes: u32,
    /// Number of shards, each with three replicas, at least `led`.
    pub shards: u32,
    /// Number of shards whose primary is on the node that will be lost.
    pub led: u32,
    /// Whether the run continues until all replicas are rebuilt and balanced.
    pub rebuilds: bool,
}

/// The settings of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed of all random numbers.
    pub seed: u64,
    /// The kind of run; `None` if the seed selects it.
    pub kind: Option<Kind>,
    /// Whether the run begins with two copies and a witness; `None` if the seed decides.
    pub witnesses: Option<bool>,
    /// Largest number of concurrent clients.
    pub clients: u8,
    /// Smallest number of operations of each client. Clients continue until the faults are over.
    pub operations: u64,
    /// Number of faults.
    pub faults: u64,
    /// Number of lines at the end of the trace that the report contains.
    pub trace_lines: usize,
    /// The known bug to inject.
    pub bug: InjectedBug,
    /// In place of a scenario, the round trips and fsyncs of a client of this node are counted.
    pub counts_rounds_on: Option<u32>,
}

/// One of this many seeds runs a whole cluster, which takes longer.
const CLUSTER_SEED_EVERY: u64 = 5;
/// One of this many whole clusters runs operations by a unique key.
const KEYS_CLUSTER_EVERY: u64 = 4;
/// One of this many seeds runs a scenario. It has no divisor in common with their number, so that each gets its turn.
const SCENARIO_SEED_EVERY: u64 = 20;
/// One of this many seeds runs searches.
const SEARCH_SEED_EVERY: u64 = 40;

/// The bugs that only the scenarios with change streams find.
pub(crate) const STREAM_BUGS: [Bug; 20] = [
    Bug::ClosedOverPrepared,
    Bug::ArchivedWithPrepared,
    Bug::CommitSharesEntry,
    Bug::ClosedByLeaderAlone,
    Bug::ClosedByFollowers,
    Bug::ClosedOverProposed,
    Bug::VotersNotReported,
    Bug::CatalogNotClosed,
    Bug::EndedShardSkipped,
    Bug::TrimmedUnnoticed,
    Bug::StartNotClosed,
    Bug::EventsOfNetChanges,
    Bug::LostReportIgnored,
    Bug::ReservationLogged,
    Bug::LeavingUpsertLogged,
    Bug::EarlierTransactionSkipped,
    Bug::WriteAfterDropShown,
    Bug::DatabaseDroppedInSteps,
    Bug::AgeByHybridClock,
    Bug::CutoffNotClosed,
];

/// The bugs that only the scenarios of prepared, staged and refused writes find.
pub(crate) const AREA_BUGS: [Bug; 8] = [
    Bug::CheckpointBeforeEntries,
    Bug::RefusalNotRecorded,
    Bug::RefusalOnLeaderAlone,
    Bug::OldVersionNotMet,
    Bug::CommittedAreaNotRead,
    Bug::PreparedRunIgnored,
    Bug::RunNotFenced,
    Bug::RunReadsNotChecked,
];

/// The bugs that only the scenario with a time series finds.
pub(crate) const SERIES_BUGS: [Bug; 1] = [Bug::PackedPairsNotCompared];

/// The bugs that only the scenarios of targets from tables find.
pub(crate) const BIRTH_BUGS: [Bug; 2] = [Bug::LaterScanSkipsNotes, Bug::BornWithOneVoter];

/// The bugs that the scenarios of vouches, copies, counters and claims find.
pub(crate) const CONTENTION_BUGS: [Bug; 17] = [
    Bug::VouchBeforeFsync,
    Bug::VouchWithoutMajority,
    Bug::VouchDuringChange,
    Bug::VouchPastLeaseHolder,
    Bug::ReadBehindVouch,
    Bug::VouchNotConfirmed,
    Bug::ReportSkipsUnapplied,
    Bug::LockNotRequested,
    Bug::CounterWithoutReads,
    Bug::CounterAfterScan,
    Bug::CounterWasRead,
    Bug::CounterWithoutFilter,
    Bug::CounterPastRename,
    Bug::AnchorChangedAtCommit,
    Bug::ClaimHidesMatch,
    Bug::ClaimedQueueIsEmpty,
    Bug::ClaimPastCut,
];

/// The bugs of reads beside transactions.
pub(crate) const OVERLAP_BUGS: [Bug; 4] =
    [Bug::OverlapIgnored, Bug::JoinOverlapIgnored, Bug::NewerViewNotChecked, Bug::LagIgnored];

/// The bugs that random operations by a unique key find.
const KEY_BUGS: [Bug; 1] = [Bug::RetryRecordsNotCopied];

/// The bugs that random searches find.
const SEARCH_BUGS: [Bug; 5] = [
    Bug::SearchWithoutPrepared,
    Bug::TermsWithoutPrepared,
    Bug::PageEndsTooLate,
    Bug::ChangedHitRepeated,
    Bug::ColumnsOfNewestView,
];

/// The bugs that months find.
const MONTH_BUGS: [Bug; 3] = [Bug::DeadNodesLowerQuorum, Bug::FailureQuotesValue, Bug::FullDiskCountsAsVoter];

/// The bugs that groups with a witness find.
const WITNESS_GROUP_BUGS: [Bug; 2] = [Bug::WitnessCompactsEarly, Bug::NewWitnessVotesEarly];

/// The bugs that the scenarios with witnesses find.
const WITNESS_SCENARIO_BUGS: [Bug; 15] = [
    Bug::WitnessOffersSnapshot,
    Bug::WitnessServesReads,
    Bug::WitnessKeepsLeading,
    Bug::WitnessClosesTime,
    Bug::WitnessHoldsLease,
    Bug::WitnessReleasesLog,
    Bug::WitnessCountsAsCopy,
    Bug::RecoveryIgnoresWitness,
    Bug::WitnessOutsideArea,
    Bug::BornWithOneCopy,
    Bug::RepairTrustsWitness,
    Bug::WitnessSkipsChange,
    Bug::AbsentCopyNotAwaited,
    Bug::ShrunkWithoutPair,
    Bug::ReshardToOneDisk,
];

impl Options {
    /// Whether the run begins with witnesses: four of nineteen seeds do. No random number decides it, so other seeds keep their runs.
    pub(crate) fn has_witnesses(&self) -> bool {
        match (self.kind(), self.bug.0) {
            (Kind::Large(_) | Kind::Calls(_), _) => false,
            (_, Some(bug)) => self
                .witnesses
                .unwrap_or(WITNESS_GROUP_BUGS.contains(&bug) || WITNESS_SCENARIO_BUGS.contains(&bug)),
            (_, None) => self.witnesses.unwrap_or((13..17).contains(&(self.seed % 19))),
        }
    }

    /// The entries that the witnesses of a node may keep for absent copies, in the runs whose clients can cope with a full log.
    pub(crate) fn witness_entries_max(&self) -> Option<u64> {
        match self.kind() {
            Kind::Groups => Some(10),
            Kind::Month => (self.seed % 2 == 1).then_some(100),
            Kind::Scenario => Some(250),
            _ => None,
        }
    }

    /// In some seeds, a few entries fill a node's budget for unapplied ones.
    pub(crate) fn unapplied_bytes_max(&self) -> Option<u64> {
        (matches!(self.kind(), Kind::Groups | Kind::Cluster) && self.seed % 23 < 4)
            .then_some(256 << (self.seed % 23))
    }

    /// In a third of the seeds, small transactions are staged like large ones: all, or from their second or fourth write on.
    pub(crate) fn staging_threshold(&self) -> Option<usize> {
        let is_staged =
            self.seed.is_multiple_of(3) && self.bug.0.is_none() && self.counts_rounds_on.is_none();
        is_staged.then(|| [0, 0, 600, 2_000][(self.seed / 3 % 4) as usize])
    }

    /// Whether the clients of a run with searches also scan, which gives their collection columns.
    pub(crate) fn has_columns(&self) -> bool {
        self.bug.0.is_none_or(|bug| bug == Bug::ColumnsOfNewestView)
    }

    /// The kind of run. A bug is injected into the kind that can detect it.
    pub(crate) fn kind(&self) -> Kind {
        if let Some(bug) = self.bug.0 {
            return match bug {
                _ if MONTH_BUGS.contains(&bug) => Kind::Month,
                _ if bug.is_of_scenarios() || STREAM_BUGS.contains(&bug) || AREA_BUGS.contains(&bug) => {
                    Kind::Scenario
                }
                Bug::SwapUnchecked => Kind::Scenario,
                _ if WITNESS_SCENARIO_BUGS.contains(&bug) => Kind::Scenario,
                _ if OVERLAP_BUGS.contains(&bug) => Kind::Scenario,
                _ if SERIES_BUGS.contains(&bug) || BIRTH_BUGS.contains(&bug) => Kind::Scenario,
                _ if CONTENTION_BUGS.contains(&bug) => self.kind.unwrap_or(Kind::Scenario),
                _ if KEY_BUGS.contains(&bug) => Kind::Keys,
                _ if SEARCH_BUGS.contains(&bug) => Kind::Search,
                _ if bug.is_of_clusters() => Kind::Cluster,
                _ => Kind::Groups,
            };
        }
        let said = match self.seed.is_multiple_of(CLUSTER_SEED_EVERY) {
            true if self.seed / CLUSTER_SEED_EVERY % KEYS_CLUSTER_EVERY == 2 => Kind::Keys,
            true => Kind::Cluster,
            false if self.seed % SCENARIO_SEED_EVERY == 1 => Kind::Scenario,
            false if self.seed % SEARCH_SEED_EVERY == 22 => Kind::Search,
            false => Kind::Groups,
        };
        self.kind.unwrap_or(said)
    }

    /// The default settings for a seed.
    pub fn new(seed: u64) -> Options {
        Options {
            seed,
            kind: None,
            witnesses: None,
            clients: 6,
            operations: 20,
            faults: 10,
            trace_lines: 120,
            bug: InjectedBug::default(),
            counts_rounds_on: None,
        }
    }
}
