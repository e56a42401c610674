//! The options that were given, from the command line and from the file, each under the name of its flag.
//!
//! Invariant: a value knows where it came from, so a message names the flag, or the line of the file.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Arg, ArgAction, ArgMatches};

use super::file::{self, Entry};
use super::mistakes::Mistakes;
use super::table::{
    FILE_ONLY, FORMER_NAMES, INTERNAL, MongodOption, OPTIONS, PARAMETER_FLAGS, Support, Takes,
};
use super::tuning;
use crate::failure::Failure;
use crate::size;

const SET_PARAMETER: &str = "setParameter";
/// Pairs of flags that exclude each other. Either one on the command line overrides both in the file.
const ALTERNATIVES: [[&str; 2]; 2] = [["bind_ip", "bind_ip_all"], ["auth", "noauth"]];

/// The flags, for the parser and the help.
pub(super) fn flags() -> impl Iterator<Item = Arg> {
    OPTIONS.iter().map(|option| {
        let former = FORMER_NAMES.iter().filter(|(flag, _)| *flag == option.flag);
        let flag = Arg::new(option.flag).long(option.flag).aliases(former.map(|(_, [name, _])| *name));
        let flag = match option.support {
            Support::Honoured(help) => flag.help(help),
            _ => flag.hide(true),
        };
        match (option.flag, option.takes) {
            (_, Takes::Nothing) => flag.action(ArgAction::Set).num_args(0).default_missing_value("true"),
            ("config", Takes::Value(name)) => flag.value_name(name).short('f'),
            ("replSet", Takes::Value(name)) => flag.value_name(name).alias("replSetName"),
            ("verbose", _) => flag.short('v').action(ArgAction::Count),
            ("enableMajorityReadConcern", _) => flag.num_args(0..=1).default_missing_value("true"),
            (SET_PARAMETER, Takes::Value(name)) => flag.value_name(name).action(ArgAction::Append),
            (_, Takes::Value(name)) => flag.value_name(name).allow_negative_numbers(true),
        }
    })
}

/// `mongod` also takes a flag with one dash, such as Omada's `-pidfilepath`.
pub(super) fn with_two_dashes(word: OsString) -> OsString {
    let flag = word.to_str().and_then(|word| word.strip_prefix('-')?.split('=').next());
    let is_known = flag.is_some_and(|flag| {
        ["help", "version"].contains(&flag) || OPTIONS.iter().any(|option| option.flag == present_name(flag))
    });
    if is_known { format!("-{}", word.to_string_lossy()).into() } else { word }
}

/// The flag that has replaced a former flag or key. Any other name stays.
fn present_name(name: &str) -> &str {
    FORMER_NAMES.iter().find(|(_, [flag, key])| name == *flag || name == *key).map_or(name, |(flag, _)| *flag)
}

/// The value of an option.
pub(super) struct GivenValue {
    pub(super) text: String,
    /// `--port`, or `mongod.conf:3: net.port`.
    origin: String,
}

impl GivenValue {
    pub(super) fn wrong(&self, reason: impl Display) -> Failure {
        Failure::usage(format!("{}: {reason}", self.origin))
    }

    /// The bytes of a size. `bare` are those of a number without a unit.
    pub(super) fn size(&self, bare: u64, limits: RangeInclusive<u64>) -> Result<u64, Failure> {
        size::within(&self.text, bare, limits).map_err(|reason| self.wrong(reason))
    }

    pub(super) fn flag(&self) -> Result<bool, Failure> {
        match self.text.to_ascii_lowercase().as_str() {
            "true" | "1" | "enabled" => Ok(true),
            "false" | "0" | "disabled" => Ok(false),
            _ => Err(self.wrong(format!("'{}' is none of true, false, enabled and disabled", self.text))),
        }
    }
}

#[derive(Default)]
pub(super) struct Given {
    values: BTreeMap<&'static str, GivenValue>,
    /// The key `systemLog.destination`, which has no flag.
    log_destination: Option<GivenValue>,
    /// `cache_size` in a configuration string of WiredTiger.
    pub(super) engine_cache_size: Option<GivenValue>,
    /// Those of `--setParameter`.
    pub(super) parameters: BTreeMap<String, GivenValue>,
    /// A sentence for each option without an effect.
    pub(super) notes: Vec<String>,
    /// The options that are refused. They are in none of the other fields.
    pub(super) mistakes: Mistakes,
}

impl Given {
    pub(super) fn read(matches: &ArgMatches, mut mistakes: Mistakes) -> Given {
        let mut flags = Given::default();
        for option in OPTIONS {
            let texts = match option.flag {
                "verbose" => Vec::from_iter(
                    Some(matches.get_count(option.flag))
                        .filter(|count| *count > 0)
                        .map(|count| count.to_string()),
                ),
                flag => matches.get_many::<String>(flag).into_iter().flatten().cloned().collect(),
            };
            for text in texts {
                mistakes
                    .or_default(flags.add(option, GivenValue { text, origin: format!("--{}", option.flag) }));
            }
        }
        let mut all = Given::default();
        if let Some(path) = flags.path("config") {
            for Entry { key, value, line } in mistakes.or_default(file::read(&path)) {
                let origin = format!("{}:{line}: {key}", path.display());
                mistakes.or_default(match value {
                    Some(text) => all.add_key(&key, GivenValue { text, origin }),
                    None => {
                        Err(Failure::usage("it must have one value, and no list or alias").context(origin))
                    }
                });
            }
        }
        for pair in ALTERNATIVES.iter().filter(|pair| pair.iter().any(|flag| flags.get(flag).is_some())) {
            all.values.retain(|flag, _| !pair.contains(flag));
        }
        for (_, name) in PARAMETER_FLAGS.into_iter().filter(|(flag, _)| flags.get(flag).is_some()) {
            all.parameters.remove(name);
        }
        all.engine_cache_size = flags.engine_cache_size.or(all.engine_cache_size);
        all.values.extend(flags.values);
        all.parameters.extend(flags.parameters);
        all.notes.extend(flags.notes);
        if let Some(destination) = &all.log_destination
            && all.get("logpath").is_none()
        {
            mistakes.add(destination.wrong("it needs systemLog.path"));
        }
        Given { mistakes, ..all }
    }

    fn add_key(&mut self, key: &str, value: GivenValue) -> Result<(), Failure> {
        let mut keys = OPTIONS.iter().map(|option| option.key).chain(FILE_ONLY.iter().map(|(key, _)| *key));
        let is_section = key == SET_PARAMETER || keys.any(|known| known.starts_with(&format!("{key}.")));
        if is_section && value.text.is_empty() {
            return Ok(());
        }
        if let Some(name) = key.strip_prefix("setParameter.") {
            self.add_parameter(name, value);
            return Ok(());
        }
        if key.starts_with("systemLog.component.") && key.ends_with(".verbosity") {
            return self.check(Support::NoEffect("the log has one level for all components"), &value);
        }
        if let Some((_, support)) = FILE_ONLY.iter().find(|(known, _)| *known == key) {
            self.check(*support, &value)?;
            if key == "security.javascriptEnabled" {
                return self
                    .add_key("noscripting", GivenValue { text: (!value.flag()?).to_string(), ..value });
            }
            if key == "systemLog.destination" {
                self.log_destination = Some(value);
            }
            return Ok(());
        }
        let key = if key == "replication.replSet" { "replSet" } else { present_name(key) };
        // The older format has the names of the flags. What the process is to do belongs on its command line.
        let is_setting = !["", "config", "shutdown", "insecure", "initdb"].contains(&key);
        match OPTIONS.iter().find(|option| is_setting && [option.key, option.flag].contains(&key)) {
            Some(option) => self.add(option, value),
            None => {
                Err(value
                    .wrong("PSDB does not have this setting; docs/start/MONGOD.md lists those that it has"))
            }
        }
    }

    fn add(&mut self, option: &MongodOption, mut value: GivenValue) -> Result<(), Failure> {
        if value.text.is_empty() {
            return Err(value.wrong("it needs a value"));
        }
        if option.takes == Takes::Nothing {
            value.text = value.flag()?.to_string();
        }
        self.check(option.support, &value)?;
        if option.flag == SET_PARAMETER {
            let (name, text) = value.text.split_once('=').ok_or_else(|| value.wrong("write NAME=VALUE"))?;
            self.add_parameter(
                name,
                GivenValue { text: text.to_owned(), origin: format!("{} {name}", value.origin) },
            );
            return Ok(());
        }
        self.values.insert(option.flag, value).map_or(Ok(()), |first| Err(first.wrong("it is set twice")))
    }

    fn add_parameter(&mut self, name: &str, value: GivenValue) {
        if tuning::is_parameter(name) {
            self.notes.push(format!("{} has no effect: {INTERNAL}", value.origin));
        } else {
            self.parameters.insert(name.to_owned(), value);
        }
    }

    fn check(&mut self, support: Support, value: &GivenValue) -> Result<(), Failure> {
        match support {
            Support::Only(allowed, reason) if !allowed.contains(&value.text.as_str()) => {
                return Err(value.wrong(format!("this is not supported: {reason}")));
            }
            Support::NoEffect(reason) => self.notes.push(format!("{} has no effect: {reason}", value.origin)),
            Support::WiredTiger => self.add_wired_tiger_settings(value)?,
            Support::Honoured(_) | Support::Only(..) => {}
        }
        Ok(())
    }

    fn add_wired_tiger_settings(&mut self, value: &GivenValue) -> Result<(), Failure> {
        let settings = tuning::wired_tiger_settings(&value.text);
        for (name, text) in settings.ok_or_else(|| value.wrong("its brackets or quotes do not match"))? {
            let setting = GivenValue { text: text.to_owned(), origin: format!("{} {name}", value.origin) };
            if name == tuning::CACHE_SIZE {
                self.engine_cache_size = Some(setting);
            } else if tuning::is_wired_tiger_setting(name) {
                self.check(Support::NoEffect(INTERNAL), &setting)?;
            } else {
                return Err(setting.wrong(
                    "this is not supported: PSDB has its own engine, and ignores only what tunes WiredTiger",
                ));
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, flag: &str) -> Option<&GivenValue> {
        assert!(OPTIONS.iter().any(|option| option.flag == flag), "the table lacks --{flag}");
        self.values.get(flag)
    }

    pub(super) fn is_on(&self, flag: &str) -> bool {
        self.get(flag).is_some_and(|value| value.text == "true")
    }

    pub(super) fn path(&self, flag: &str) -> Option<PathBuf> {
        self.get(flag).map(|value| PathBuf::from(&value.text))
    }

    pub(super) fn number<T>(&self, flag: &str, range: RangeInclusive<T>) -> Result<Option<T>, Failure>
    where
        T: FromStr + PartialOrd + Display,
    {
        let Some(value) = self.get(flag) else { return Ok(None) };
        match value.text.parse() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(value.wrong(format!(
                "'{}' is no number from {} to {}",
                value.text,
                range.start(),
                range.end()
            ))),
        }
    }

    /// What the value stands for, if it is one of these.
    pub(super) fn choice<T: Copy>(&self, flag: &str, choices: &[(&str, T)]) -> Result<Option<T>, Failure> {
        let Some(value) = self.get(flag) else { return Ok(None) };
        let names = Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ");
        let chosen = choices.iter().find(|(name, _)| *name == value.text);
        chosen
            .map(|(_, meaning)| Some(*meaning))
            .ok_or_else(|| value.wrong(format!("'{}' is none of {names}", value.text)))
    }
}
