//! The roles of nodes, as the configuration file and requests to join name them.

/// The role of nodes that store data.
pub(crate) const STORAGE_ROLE: &str = "storage";
/// The role of nodes that serve clients, which every node has.
pub(crate) const ROUTER_ROLE: &str = "router";
/// The role of nodes that have only witnesses, and no copies.
pub(crate) const WITNESS_ROLE: &str = "witness";
