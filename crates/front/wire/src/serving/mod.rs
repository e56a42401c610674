//! Where requests come from, and what else `server` calls.

pub(crate) mod connection;
pub(crate) mod listener;
pub(crate) mod planned_stop;
pub(crate) mod early_clients;
pub mod browser;
pub(crate) mod password_reset;
pub(crate) mod startup_parameters;
pub(crate) mod service;
