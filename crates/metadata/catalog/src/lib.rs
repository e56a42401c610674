//! The metadata of the cluster as a pure state machine: nodes, collections, their indexes and shard maps,
//! users and roles, whom the nodes trust, and settings.
//!
//! It is replicated by its own Raft group. The leader evaluates a [`Command`] against its [`Catalog`]. The result is
//! physical, a batch of keys and values ([`storage::KvBatch`]). Every node applies it to its store and to its catalog
//! in memory. `controller` proposes most commands, `replica` evaluates them, and the crates above `replica` read the catalog.
//!
//! [`Catalog`] itself only stores records and finds them. Each set of rules is a type that borrows what it needs, such as
//! [`policy::Policies`] or [`Holds`]. Each command is a function in `evaluate`.
//!
//! Invariants: this crate does no I/O, reads no clock and draws no random numbers. Equal catalogs and equal commands
//! give equal batches.

// What the catalog stores.
mod compressor;
pub mod options;
pub mod search_index;
pub mod record;
pub mod access;
pub mod settings;
pub mod trust;
pub mod view;
pub mod log;
mod migration;

// The catalog in memory, and the commands that change it.
mod shared_map;
pub mod watermarks;
pub mod state;
pub mod command;
mod gate;
mod protection;
mod log_rules;
mod hold;
mod history;
mod forgotten;
mod lost_writes;
mod cbor;

// Where replicas belong.
pub mod locality;
pub mod policy;
mod witness;
pub mod confinement;
pub mod survival;
pub mod voters;
pub mod quorum;
mod pair;
pub mod balance;
pub mod placement;

// What each command writes.
mod evaluate;

pub use access::{Access, AccessChange, AccessName, RoleRecord, UserRecord};
pub use command::{Command, Rearrangement, Reply, ReshardStep, Sharding};
pub use compressor::CompressorName;
pub use evaluate::{
    DamagedCatalog, NewIds, apply_logged, check_search_indexes, possible_builders, recover, trim_log,
};
pub use forgotten::{ErasureRequest, Forgotten, ForgottenHistories, TimeSpans};
pub use gate::VersionGate;
pub use history::{RunningUndo, Undos};
pub use hold::{Hold, Holds};
pub use indexing::{IndexOptions, IndexSpec, KeyKind, PartialFilter, key_document};
pub use log_rules::LogRules;
pub use lost_writes::{FormerData, LostWrites};
pub use migration::MigratedNames;
pub use options::{
    CappedLimits, CollectionOptions, TimeSeries, TimeSpacing, Validation, ValidationAction, ValidationLevel,
};
pub use pair::Pairs;
pub use record::{
    BalancerSettings, Birth, ClusterRecord, CollectionLog, CollectionRecord, CollectionState, Failure,
    IndexFailure, IndexState, KeptDrop, KeyChoice, LoadSplit, LogSwitch, NodeFacts, NodeRecord, NodeState,
    Protection, ProtectionSet, Protections, RecoveryId, ReplicaPlacement, Reshard, ReshardGroup,
    ReshardOutcome, ReshardPhase, ReshardPlan, Revision, ShardMap, ShardPlacement, SlowCause, Slowness,
};
pub use search_index::{SearchIndexKind, SearchIndexRecord};
pub use settings::{SettingChange, Settings};
pub use shared_map::SharedMap;
pub use state::Catalog;
pub use trust::{AuthorityRecord, InvitationRecord, Trust, TrustChange};
pub use view::{ResolvedView, ViewRecord};
