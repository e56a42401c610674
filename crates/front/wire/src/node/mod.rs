//! What a node knows about itself, its clients and their commands. `state` has all of it.

pub(crate) mod version;
pub(crate) mod facts;
pub mod metrics;
pub(crate) mod clients;
pub(crate) mod address_claim;
pub(crate) mod sightings;
pub(crate) mod refusals;
pub(crate) mod turns;
pub(crate) mod cursor_sessions;
pub(crate) mod fail_point;
pub(crate) mod settings;
pub(crate) mod replica_set;
pub(crate) mod issuer_keys;
pub(crate) mod access_policy;
pub(crate) mod state;
