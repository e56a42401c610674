//! Encryption. A backup has one random key, which its manifests keep under the operator's secret.
//!
//! Always holds: each file has a key of its own, which encrypts one message. So the nonce can be a constant.

use std::num::NonZeroU32;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::{hkdf, pbkdf2};

use crate::{Error, Result, Surroundings};

/// The rounds of PBKDF2 for a new backup, and the most that a file may ask for.
const ROUNDS: u32 = 600_000;
const ROUNDS_MAX: u32 = 20_000_000;
const SECRET_BYTES_MIN: usize = 8;

/// The rounds, the salt, and the encrypted key with its tag.
pub(crate) type Wrapped = [u8; 4 + 16 + 32 + 16];
pub(crate) type Salt = [u8; 32];

/// A passphrase, or the contents of a key file.
#[derive(Clone)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Line breaks at the end do not count, so that a file which an editor has saved again still works.
    pub fn new(mut bytes: Vec<u8>) -> Result<Secret> {
        while bytes.pop_if(|last| matches!(last, b'\r' | b'\n')).is_some() {}
        let is_enough = bytes.len() >= SECRET_BYTES_MIN;
        let short =
            || Error::Refused(format!("a key or a passphrase needs at least {SECRET_BYTES_MIN} bytes"));
        is_enough.then_some(Secret(bytes)).ok_or_else(short)
    }

    fn cipher(&self, rounds: u32, salt: &[u8]) -> Option<LessSafeKey> {
        let (mut key, rounds) =
            ([0; 32], NonZeroU32::new(rounds).filter(|rounds| rounds.get() <= ROUNDS_MAX)?);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, &self.0, &mut key);
        UnboundKey::new(&AES_256_GCM, &key).ok().map(LessSafeKey::new)
    }
}

/// The key of a backup.
#[derive(Clone)]
pub(crate) struct Key {
    bytes: [u8; 32],
    pub(crate) wrapped: Wrapped,
}

impl Key {
    pub(crate) fn new(secret: &Secret, surroundings: &dyn Surroundings) -> Key {
        let (bytes, salt) = (surroundings.random::<32>(), surroundings.random::<16>());
        let (mut sealed, cipher) =
            (bytes.to_vec(), secret.cipher(ROUNDS, &salt).expect("the rounds are in range"));
        cipher.seal_in_place_append_tag(nonce(), Aad::empty(), &mut sealed).expect("a key is short");
        let wrapped = [&ROUNDS.to_be_bytes()[..], &salt, &sealed]
            .concat()
            .try_into()
            .expect("the parts have these sizes");
        Key { bytes, wrapped }
    }

    /// `None` if the secret is another one.
    pub(crate) fn unwrapped(wrapped: &Wrapped, secret: &Secret) -> Option<Key> {
        let (rounds, rest) = wrapped.split_first_chunk()?;
        let (salt, sealed) = rest.split_at_checked(16)?;
        let (cipher, mut sealed) = (secret.cipher(u32::from_be_bytes(*rounds), salt)?, sealed.to_vec());
        let bytes =
            <[u8; 32]>::try_from(&*cipher.open_in_place(nonce(), Aad::empty(), &mut sealed).ok()?).ok()?;
        Some(Key { bytes, wrapped: *wrapped })
    }

    /// Encrypts the body of a file, and appends a tag that also covers the `context`.
    pub(crate) fn seal(&self, salt: &Salt, context: &[u8], body: &mut Vec<u8>) {
        self.of_file(salt)
            .seal_in_place_append_tag(nonce(), Aad::from(context), body)
            .expect("a file is short enough");
    }

    /// The inverse of [`Key::seal`]. `None` if anything was changed.
    pub(crate) fn open<'b>(&self, salt: &Salt, context: &[u8], body: &'b mut [u8]) -> Option<&'b [u8]> {
        self.of_file(salt).open_in_place(nonce(), Aad::from(context), body).ok().map(|body| &*body)
    }

    fn of_file(&self, salt: &Salt) -> LessSafeKey {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(&self.bytes);
        LessSafeKey::new(
            extracted.expand(&[b"psdb backup file"], &AES_256_GCM).expect("one key is short").into(),
        )
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}
