//! Tests of the storage engines: scripts and a model that both implementations must pass, directories as they are after
//! crashes, and injected faults.

mod compactions;
mod crash_log;
mod damaged_log;
mod directory;
mod encryption;
mod erasure;
mod faulty_files;
mod full_log;
mod group_commit;
mod ingestion;
mod libraries;
mod lsm;
mod model;
mod power_loss;
mod salvage;
mod scripts;
#[path = "../../../../foundations/document/tests/support/seed.rs"]
mod seed;
mod support;
mod views;
mod wear;
