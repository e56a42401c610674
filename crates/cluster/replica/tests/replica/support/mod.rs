//! Nodes whose steps a test controls: it says when log writes are fsynced and when entries are applied. The state
//! machine is a small key-value store.

mod cluster;
mod machine;
mod node;
mod scripts;

pub(crate) use cluster::{Cluster, NODES};
pub(crate) use machine::{KvCommand, KvMachine, KvReply, initial};
pub(crate) use node::{NODE, NodeOptions, REPLICA, SHARD, TestNode};
pub(crate) use scripts::{machine_command, run_scripts, words};

/// Runs a test whose time passes only while all tasks wait.
pub(crate) fn run<R>(test: impl Future<Output = R>) -> R {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(test)
}

pub(crate) async fn pass(ms: u64) {
    tokio::time::sleep(std::time::Duration::from_millis(ms)).await;
}
