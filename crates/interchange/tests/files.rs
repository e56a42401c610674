//! Files as people save them, through the public interface. No test needs a server.

mod support;

mod containers;
mod corpus;
mod doubts;
mod json;
mod layouts;
mod types;
mod workbooks;
mod wrappers;
mod writing;
