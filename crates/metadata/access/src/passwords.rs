//! Which passwords are too weak.
//!
//! A new password is judged by its text. A stored one can only be guessed. Always holds: no message has a password or its length.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use base::{Error, Result};
use catalog::UserRecord;
use protocol::scram::{Keys, Mechanism, prepare};

use crate::credentials::credential;

/// What to say about a trivial password.
pub const TRIVIAL_WARNING: &str =
    "the new password is trivial: choose a random one of at least 12 characters";

/// A password with fewer characters is trivial, and so is one with fewer different ones.
const CHARACTERS_MIN: usize = 8;
const DIFFERENT_CHARACTERS_MIN: usize = 4;
/// What people type when a password does not seem to matter.
const COMMON: [&str; 16] = [
    "1", "a", "x", "123", "1234", "123456", "12345678", "admin", "changeme", "example", "pass", "password",
    "qwerty", "root", "secret", "test",
];
/// Imported credentials can have any number of iterations. With more than these, guessing takes too long.
const GUESSED_ITERATIONS_MAX: u32 = 100_000;

/// Whether a password is short or repetitive, or only adds digits and punctuation to a common word or to the user's name.
pub fn is_trivial(user: &str, password: &str) -> bool {
    let (user, password) = (user.to_lowercase(), password.to_lowercase());
    let stem = password.trim_end_matches(|character: char| !character.is_alphabetic());
    characters(&password) < CHARACTERS_MIN
        || BTreeSet::from_iter(password.chars()).len() < DIFFERENT_CHARACTERS_MIN
        || "01234567890".contains(&password)
        || COMMON.into_iter().chain([user.as_str()]).any(|word| word == stem || word == password)
}

/// The length of a password, without the characters that SCRAM ignores.
pub fn characters(password: &str) -> usize {
    prepare(Mechanism::Sha256, "", password).as_deref().unwrap_or(password).chars().count()
}

/// Fails with `BadValue` (2) if a password of so many [`characters`] is too short.
pub fn check_length(characters: usize, length_min: u16) -> Result<()> {
    match characters < usize::from(length_min) {
        true => Err(Error::bad_value(format!(
            "the password is too short: it needs at least {length_min} characters"
        ))),
        false => Ok(()),
    }
}

/// Whether a user's password is its name or a common one. Each guess takes milliseconds of CPU time.
pub fn is_guessed(user: &UserRecord) -> bool {
    let mut mechanisms = [Mechanism::Sha256, Mechanism::Sha1].into_iter();
    let stored = mechanisms.find_map(|mechanism| {
        let stored = credential(mechanism, &user.credentials)
            .filter(|stored| stored.iterations <= GUESSED_ITERATIONS_MAX)?;
        Some((mechanism, stored, NonZeroU32::new(stored.iterations)?))
    });
    let Some((mechanism, stored, iterations)) = stored else { return false };
    let name = user.name.name.as_str();
    let mut guesses =
        COMMON.into_iter().chain([name]).filter_map(|guess| prepare(mechanism, name, guess).ok());
    guesses.any(|guess| {
        Keys::derive(mechanism, &guess, &stored.salt.bytes, iterations).server == stored.server_key.bytes
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_repetitive_and_common_passwords_are_trivial() {
        for password in ["1", "k3#Zq9x", "abababababab", "Password123!", "1234567890", "Lovelace2024"] {
            assert!(is_trivial("lovelace", password), "{password}");
        }
        assert!(!is_trivial("lovelace", "a-long-password"));
    }

    #[test]
    fn neither_bytes_nor_ignored_characters_make_a_password_longer() {
        assert_eq!(characters("äö\u{ad}\u{ad}"), 2);
    }
}
