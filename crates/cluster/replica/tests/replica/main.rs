//! Tests of replicas with storage engines in memory. They are one binary, because linking takes longer than running
//! them.

mod absence;
mod backlog;
mod crash;
mod deferred;
mod deltas;
mod distance;
mod elections;
mod group;
mod load;
mod peers;
mod protocol;
mod read_at;
mod snapshots;
mod support;
mod time;
mod witnesses;
