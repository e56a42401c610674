//! Keeps secrets from the other users of the machine: in the list of processes, in the shell's history, and in files with keys.
//!
//! Always holds: no command fails because of this.

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use server::command_line;

use crate::output;

/// A statement with one of these may have a password.
const SECRET_MARKS: [&str; 10] = [
    "pwd",
    "connect(",
    "newMongo(",
    "mongodb://",
    "mongodb+srv://",
    ".auth(",
    "[\"auth\"]",
    "['auth']",
    "changeUserPassword",
    "psdbCredentials",
];
const SECRET_OPTIONS: [&[u8]; 4] = [b"--encryption-key-command", b"--password", b"--token", b"-p"];
const MASK: u8 = b'x';
const PRIVATE_MODE: u32 = 0o600;

/// Whether a statement of the shell may have a password.
pub(crate) fn is_in_statement(statement: &str) -> bool {
    let packed: String = statement.split_whitespace().collect();
    SECRET_MARKS.iter().any(|mark| packed.contains(mark))
}

/// Removes passwords and tokens from the list of processes, where the system allows it.
pub(crate) fn hide_arguments() {
    command_line::overwrite(&masked(command_line::arguments().map(OsString::into_encoded_bytes)));
}

fn masked(words: impl Iterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
    let mut previous = Vec::new();
    let masked = words.map(|mut word| {
        let before = std::mem::replace(&mut previous, word.clone());
        let option_bytes = match word.as_slice() {
            [b'-', b'-', ..] => word.iter().position(|byte| *byte == b'=').map_or(word.len(), |at| at + 1),
            [b'-', _, ..] => 2,
            _ => 0,
        };
        let (option, value) = word.split_at_mut(option_bytes);
        let option: &[u8] =
            if option.is_empty() { &before } else { option.strip_suffix(b"=").unwrap_or(option) };
        if SECRET_OPTIONS.contains(&option)
            || option == b"--eval" && is_in_statement(&String::from_utf8_lossy(value))
        {
            value.fill(MASK);
        } else if let Some(password) = password_in_address(value) {
            password.fill(MASK);
        }
        word
    });
    masked.collect()
}

/// A command line that can be shown. It takes its password from the environment, or asks for it.
pub(crate) fn without_passwords(words: impl Iterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
    let (mut words, mut kept) = (words.peekable(), Vec::<Vec<u8>>::new());
    while let Some(mut word) = words.next() {
        if word == b"--password" || word == b"-p" {
            words.next_if(|value| !value.starts_with(b"-"));
        } else if !word.starts_with(b"--password=") && !word.starts_with(b"-p") {
            let is_file = word.starts_with(b"--file=")
                || kept.last().is_some_and(|last| last == b"--file" || last == b"-f");
            let length = password_in_address(&mut word).filter(|_| !is_file).map(|password| password.len());
            if let Some((length, end)) = length.zip(word.iter().rposition(|byte| *byte == b'@')) {
                word.drain(end - length - 1..end);
            }
            kept.push(word);
        }
    }
    kept
}

/// In `USER:PASSWORD@HOST`, with or without a scheme.
fn password_in_address(address: &mut [u8]) -> Option<&mut [u8]> {
    let end = address.iter().rposition(|byte| *byte == b'@')?;
    let colon = (0..end).find(|at| address[*at] == b':' && !address[*at..].starts_with(b"://"))?;
    address.get_mut(colon + 1..end)
}

/// Warns if others can read a file with a secret.
pub(crate) fn check_file(path: &Path) {
    if let Some(warning) = server::open_secret_warning(path) {
        output::warn(format!("psdb: warning: {warning}"));
    }
}

/// Creates a file that only its owner can read, or takes the rights of others from an existing one.
pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    path.parent().map(std::fs::create_dir_all).transpose()?;
    let file = File::options().append(true).create(true).mode(PRIVATE_MODE).open(path)?;
    // It may be /dev/null.
    if file.metadata()?.is_file() {
        file.set_permissions(Permissions::from_mode(PRIVATE_MODE))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_command_has_no_password() {
        let given =
            "a -p x -px --password=x --password x -p --uri mongodb://u:x@h:1 --uri=u:x@h --file a:b@c";
        let shown = without_passwords(given.split(' ').map(Vec::from)).join(&b' ');
        assert_eq!(String::from_utf8_lossy(&shown), "a --uri mongodb://u@h:1 --uri=u@h --file a:b@c");
    }

    #[test]
    fn only_secrets_are_masked() {
        for (given, shown) in [
            (
                "-p ab -pab -p=ab --password ab --password=a=b --token ab",
                "-p xx -pxx -pxxx --password xx --password=xxx --token xx",
            ),
            (
                "--uri=mongodb://u:ab@h:1/d u:a@b@h mongodb+srv://u:ab@h",
                "--uri=mongodb://u:xx@h:1/d u:xxx@h mongodb+srv://u:xx@h",
            ),
            ("--eval db['auth'](1) --eval db[\"auth\"](1)", "--eval xxxxxxxxxxxxx --eval xxxxxxxxxxxxx"),
            ("--eval db.auth(1) --eval db.c.find()", "--eval xxxxxxxxxx --eval db.c.find()"),
            (
                "-p --port 1 --password-stdin a mongodb://u@h:1 -",
                "-p --port 1 --password-stdin a mongodb://u@h:1 -",
            ),
        ] {
            assert_eq!(String::from_utf8_lossy(&masked(given.split(' ').map(Vec::from)).join(&b' ')), shown);
        }
    }
}
