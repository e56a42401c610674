//! Nodes whose steps a test controls: it says when log writes are fsynced and when entries are applied. The state
//! machine is a small key-value store.

mod cluster;
mod machine;
mod node;
mod scripts;

pub(crate) use cluster::Cluster;
pub(crate) use machine::{KvCommand, KvMachine, KvReply, initial};
pub(crate) use node::{NODE, NodeOptions, REPLICA, SHARD, TestNode};
pub(crate) use scripts::{machine_command, run_scripts, words};
