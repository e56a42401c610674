//! Tests of whole nodes.

mod admin;
mod cluster;
mod console;
mod exposition;
mod monitor;
mod node;
mod peers;
mod security;
mod support;
mod views;
mod workload;
