//! Files as people save them, through the public interface. No test needs a server.

mod support;

mod aligned;
mod containers;
mod corpus;
mod doubts;
mod generated;
mod json;
mod layouts;
mod types;
mod workbooks;
mod wrappers;
mod writing;
