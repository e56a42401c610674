//! The refusal of an import whose input has several plausible readings, with the command for each one.
//!
//! Always holds: a command is the running one with further options, quoted for a shell, and without its password.

use std::ffi::OsString;

use interchange::Doubt;

use super::file_options::{added_options, shell_word};
use crate::failure::Failure;
use crate::secrets;

pub(super) fn refusal(doubt: &Doubt, is_stdin: bool) -> Failure {
    let words =
        secrets::without_passwords(server::command_line::arguments().map(OsString::into_encoded_bytes));
    let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
    // Nothing after `--` is an option.
    let (front, back) = words.split_at(words.iter().position(|word| word == "--").unwrap_or(words.len()));
    let input = if is_stdin { ", with the same input" } else { "" };
    let mut message =
        format!("{}\nNothing was imported. Run the command for the right reading{input}:", doubt.text);
    for reading in &doubt.readings {
        let command = [front, &added_options(&doubt.given, &reading.options), back].concat().join(" ");
        let rest = if reading.is_complete { "" } else { " (another question may follow)" };
        message += &format!("\n  # {}{rest}\n  {command}", reading.meaning);
    }
    Failure::refused(message)
}
