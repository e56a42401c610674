//! The server parameters on the command line of `mongod`.
//!
//! MongoDB keeps parameters for one process, and PSDB in the catalog. Invariant: those that both have return to their defaults at each
//! start as `mongod`, so an option that is taken away has no effect any more.

use std::collections::BTreeMap;

use base::{Error, Result};
use bson::Bson;
use catalog::settings::{
    LOG_LEVEL, PARAMETERS, Parameter, QUIET, TTL_MONITOR_ENABLED, TTL_MONITOR_SLEEP_SECS,
};
use catalog::{CompressorName, SettingChange};
use monitoring::profiler::Config;

use crate::command::constant_parameters;
use crate::node::access_policy::SignInPolicy;
use crate::node::state::WireState;

const PER_PROCESS: [&str; 4] =
    [LOG_LEVEL.name, QUIET.name, TTL_MONITOR_ENABLED.name, TTL_MONITOR_SLEEP_SECS.name];

/// Parameters that have been checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartupParameters {
    flags: BTreeMap<&'static str, bool>,
    numbers: BTreeMap<&'static str, i32>,
    compressor: Option<CompressorName>,
    /// From how many milliseconds on an operation is slow.
    pub slow_ms: Option<i32>,
    /// The profiling level of databases without one of their own.
    pub profiling_level: i32,
    /// The ways in which clients get access.
    pub sign_in: SignInPolicy,
    /// After how many idle minutes a session ends.
    pub session_timeout_minutes: Option<i32>,
}

impl StartupParameters {
    /// Adds a parameter. Fails with a sentence if PSDB does not have it, or not with this value.
    pub fn set(&mut self, name: &str, text: &str) -> Result<()> {
        let wrong = |wanted: &str| Error::bad_value(format!("{name} must be {wanted}, not '{text}'"));
        let flag = || match text {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(wrong("true or false")),
        };
        if let Some(constant) = constant_parameters().into_iter().find(|constant| constant.name == name) {
            let (value, advice) = (constant.value, constant.advice);
            return match value.to_string() == text || flag().is_ok_and(|flag| value == Bson::Boolean(flag)) {
                true => Ok(()),
                false => Err(Error::bad_value(format!("{name} is always {value} in PSDB: {advice}"))),
            };
        }
        match Parameter::find(name) {
            Some(Parameter::Flag(known)) => {
                self.flags.insert(known.name, flag()?);
            }
            Some(Parameter::Number(known)) => {
                self.numbers
                    .insert(known.name, known.check(text.parse().map_err(|_| wrong("a whole number"))?)?);
            }
            Some(Parameter::BlockCompressor) => self.compressor = Some(CompressorName::parse(text)?),
            None if name == "authenticationMechanisms" => self.sign_in.enable_only(text)?,
            None if name == "localLogicalSessionTimeoutMinutes" => {
                let minutes = text.parse::<i32>().ok().filter(|minutes| *minutes > 0);
                self.session_timeout_minutes = Some(minutes.ok_or_else(|| wrong("a positive whole number"))?);
            }
            None => {
                let known = Vec::from_iter(PARAMETERS.iter().map(Parameter::name)).join(", ");
                return Err(Error::bad_value(format!(
                    "PSDB has no parameter '{name}' that can be set. It has {known}"
                )));
            }
        }
        Ok(())
    }

    /// Gives the cluster these parameters. Writes nothing if it has them already.
    pub async fn apply(&self, state: &WireState) -> Result<()> {
        let settings = state.backend.settings();
        let mut wanted = BTreeMap::from(PER_PROCESS.map(|name| (name, None)));
        wanted.extend(self.flags.iter().map(|(name, flag)| (*name, Some(Bson::Boolean(*flag)))));
        wanted.extend(self.numbers.iter().map(|(name, number)| (*name, Some(Bson::Int32(*number)))));
        wanted.extend(
            self.compressor.map(|name| (Parameter::BlockCompressor.name(), Some(name.as_str().into()))),
        );
        wanted.retain(|name, value| settings.get(name) != value.as_ref());
        let mut changes = Vec::new();
        for (name, value) in wanted {
            changes
                .push(value.map_or(Ok(SettingChange::reset(name)), |value| SettingChange::set(name, value))?);
        }
        state.monitor.profiler.set_default_level(self.profiling_level, &settings);
        let mut profiler = Config::read(&settings, 0);
        let slow_ms = self.slow_ms.unwrap_or(Config::default().slow_ms);
        if std::mem::replace(&mut profiler.slow_ms, slow_ms) != slow_ms {
            changes.extend(profiler.changes("admin", &profiler.database("admin"))?);
        }
        if changes.is_empty() { Ok(()) } else { state.change_settings(changes).await }
    }
}
