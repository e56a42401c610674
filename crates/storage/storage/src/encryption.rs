//! Encryption at rest (`docs/decisions/096-encryption-at-rest.md`).
//!
//! Each block, page, Raft entry and small record becomes an *envelope*: AES-256-GCM under a key of its own, which is derived from a data key,
//! a random salt and its `Location`. The envelope ends with its tag, the salt and the data key's id, so it is read without any other
//! part of its file. A node's data keys are its [`Keyring`], which is stored in an envelope of the operator's [`MasterKey`].
//!
//! Invariants: a derived key encrypts only once, so no nonce repeats, whatever a crash or a copy does to the files. A keyring never loses a
//! key. Once all plaintext is rewritten, plaintext is damage.

use std::fmt;
use std::sync::Arc;

use base::{LogIndex, ReplicaId, Term};
use bytes::Bytes;
use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use crate::{Fault, Result, codec};

/// The length of master keys and data keys.
pub const SECRET_BYTES: usize = 32;
pub(crate) const KEY_ID_BYTES: usize = 8;
const SALT_BYTES: usize = 16;
const TAG_BYTES: usize = 16;
/// What an envelope adds to its contents.
pub(crate) const ENVELOPE_BYTES: usize = TAG_BYTES + SALT_BYTES + KEY_ID_BYTES;
/// The version of a sealed record whose body is an envelope.
const ENCRYPTED_RECORD: u8 = 2;

/// Names a key, and reveals nothing of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub(crate) [u8; KEY_ID_BYTES]);

/// Where an envelope is stored. It opens nowhere else.
#[derive(Clone, Copy)]
pub(crate) enum Location<'a> {
    Block { file: u64, offset: u64 },
    Manifest { offset: u64 },
    LogEntry { replica: ReplicaId, index: LogIndex, term: Term, kind: u8 },
    LogValue { region: u64, key: &'a [u8] },
    Page { file: &'a str, number: u64 },
    Temporary { offset: u64 },
    Saved { name: &'a str },
    Keyring { has_plaintext: bool },
}

/// A key from which those of envelopes are derived.
#[derive(Clone)]
pub(crate) struct Key {
    pub(crate) id: KeyId,
    pub(crate) secret: [u8; SECRET_BYTES],
    deriving: hmac::Key,
}

/// The operator's key, which encrypts only the keyring.
#[derive(Clone)]
pub struct MasterKey(pub(crate) Key);

/// The data keys of a node. Clones share them. The default has none, and encrypts nothing.
#[derive(Clone, Default)]
pub struct Keyring(Option<Arc<RwLock<DataKeys>>>);

#[derive(Clone)]
pub(crate) struct DataKeys {
    /// The last one is the current key.
    pub(crate) keys: Vec<Key>,
    /// Whether files from before the first key may be left.
    pub(crate) has_plaintext: bool,
}

impl KeyId {
    pub(crate) fn of_envelope(envelope: &[u8]) -> Option<KeyId> {
        envelope.last_chunk().copied().map(KeyId)
    }

    /// That of a sealed record. `None` for plaintext.
    pub(crate) fn of_record(record: &[u8]) -> Option<KeyId> {
        KeyId::of_envelope(record.strip_prefix(&[ENCRYPTED_RECORD])?)
    }

    /// The same only if it passes its checksum.
    pub(crate) fn of_intact_record(record: Bytes) -> Option<KeyId> {
        KeyId::of_envelope(&codec::unseal_as(ENCRYPTED_RECORD, record, "a record").ok()?)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

impl Location<'_> {
    /// A tag, a fixed count of numbers and at most one name, so that no two locations have the same bytes.
    fn add_to(self, context: &mut hmac::Context) {
        let mut add = |tag: u8, numbers: &[u64], name: &[u8]| {
            context.update(&[tag]);
            numbers.iter().for_each(|number| context.update(&number.to_le_bytes()));
            context.update(name);
        };
        match self {
            Location::Block { file, offset } => add(1, &[file, offset], &[]),
            Location::Manifest { offset } => add(2, &[offset], &[]),
            Location::LogEntry { replica, index, term, kind } => {
                add(3, &[replica.get(), index.get(), term.get()], &[kind])
            }
            Location::LogValue { region, key } => add(4, &[region], key),
            Location::Page { file, number } => add(5, &[number], file.as_bytes()),
            Location::Temporary { offset } => add(6, &[offset], &[]),
            Location::Saved { name } => add(7, &[], name.as_bytes()),
            Location::Keyring { has_plaintext } => add(8, &[], &[has_plaintext.into()]),
        }
    }
}

impl Key {
    pub(crate) fn new(secret: [u8; SECRET_BYTES]) -> Key {
        let deriving = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        // This text is shorter than a salt, so the id is no part of a derived key.
        let id = *hmac::sign(&deriving, b"psdb key id").as_ref().first_chunk().expect("a hash is longer");
        Key { id: KeyId(id), secret, deriving }
    }

    pub(crate) fn random() -> Key {
        Key::new(random())
    }

    /// The envelope of some bytes.
    pub(crate) fn encrypt(&self, plain: &[u8], location: Location<'_>) -> Vec<u8> {
        let mut envelope = Vec::new();
        self.encrypt_into(&mut envelope, &[plain], location);
        envelope
    }

    /// Appends one envelope with all of these parts.
    pub(crate) fn encrypt_into(&self, out: &mut Vec<u8>, parts: &[&[u8]], location: Location<'_>) {
        let (start, salt) = (out.len(), random());
        out.reserve(parts.iter().map(|part| part.len()).sum::<usize>() + ENVELOPE_BYTES);
        parts.iter().for_each(|part| out.extend_from_slice(part));
        let tag = self.derive(&salt, location).seal_in_place_separate_tag(
            only_nonce(),
            Aad::empty(),
            &mut out[start..],
        );
        let tag = tag.expect("nothing comes near the 64 GiB of GCM");
        [tag.as_ref(), &salt, &self.id.0].into_iter().for_each(|part| out.extend_from_slice(part));
    }

    /// Decrypts an envelope in place, and returns the contents at its start. `None` unless this key has made it for this location.
    pub(crate) fn decrypt<'e>(&self, envelope: &'e mut [u8], location: Location<'_>) -> Option<&'e [u8]> {
        let (rest, _) =
            envelope.split_last_chunk_mut::<KEY_ID_BYTES>().filter(|(_, id)| **id == self.id.0)?;
        let (encrypted, salt) = rest.split_last_chunk_mut()?;
        Some(self.derive(salt, location).open_in_place(only_nonce(), Aad::empty(), encrypted).ok()?)
    }

    fn derive(&self, salt: &[u8; SALT_BYTES], location: Location<'_>) -> LessSafeKey {
        let mut context = hmac::Context::with_key(&self.deriving);
        context.update(salt);
        location.add_to(&mut context);
        LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM, context.sign().as_ref()).expect("a hash has the length of a key"),
        )
    }
}

fn only_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Always from the kernel: a generator in the process would repeat itself in a cloned virtual machine.
fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the operating system has random numbers");
    bytes
}

impl MasterKey {
    /// The key with these random bytes.
    pub fn new(secret: [u8; SECRET_BYTES]) -> MasterKey {
        MasterKey(Key::new(secret))
    }

    /// Its name in messages.
    pub fn id(&self) -> KeyId {
        self.0.id
    }
}

impl Keyring {
    /// A keyring with one random key. Only a data directory saves its keyring, so this and the next two are for tests of the engines.
    pub fn generate(has_plaintext: bool) -> Keyring {
        Keyring::of(DataKeys { keys: vec![Key::random()], has_plaintext })
    }

    /// Adds a random key, which becomes the current one.
    pub fn add_key(&self) {
        self.change(|data| data.keys.push(Key::random()));
    }

    /// Treats plaintext as damage from now on.
    pub fn refuse_plaintext(&self) {
        self.change(|data| data.has_plaintext = false);
    }

    /// Whether it encrypts.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn of(data: DataKeys) -> Keyring {
        Keyring(Some(Arc::new(RwLock::new(data))))
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut DataKeys)) {
        if let Some(data) = &self.0 {
            change(&mut data.write());
        }
    }

    /// The key for what is written now.
    #[inline]
    pub(crate) fn current(&self) -> Option<Key> {
        self.0.as_ref()?.read().keys.last().cloned()
    }

    pub(crate) fn current_id(&self) -> Option<KeyId> {
        self.current().map(|key| key.id)
    }

    #[inline]
    pub(crate) fn accepts_plaintext(&self) -> bool {
        self.0.as_ref().is_none_or(|data| data.read().has_plaintext)
    }

    /// The key that an envelope names.
    pub(crate) fn key_of(&self, envelope: &[u8]) -> Option<Key> {
        let id = KeyId::of_envelope(envelope)?;
        self.0.as_ref()?.read().keys.iter().rfind(|key| key.id == id).cloned()
    }

    /// Fails if it encrypts, and lacks the key of a file that has passed its checksum. That is no damage.
    pub(crate) fn check_has(&self, id: KeyId, file: impl fmt::Display) -> Result<()> {
        match self.0.as_ref().is_none_or(|data| data.read().keys.iter().any(|key| key.id == id)) {
            true => Ok(()),
            false => Err(Fault::directory(format!(
                "The keyring lacks the data key {id} of {file}. Bring saved/keys.1 back from a copy of this node from after its last \
                 rewrite. Nothing was changed."
            ))),
        }
    }

    /// The contents of an envelope; `None` if it is damaged.
    pub(crate) fn decrypt(&self, mut envelope: Vec<u8>, location: Location<'_>) -> Option<Vec<u8>> {
        let bytes = self.key_of(&envelope)?.decrypt(&mut envelope, location)?.len();
        envelope.truncate(bytes);
        Some(envelope)
    }

    /// A sealed record, which is encrypted if there is a key.
    pub(crate) fn seal(&self, body: &[u8], location: Location<'_>) -> Vec<u8> {
        match self.current() {
            Some(key) => codec::seal_as(ENCRYPTED_RECORD, &key.encrypt(body, location)),
            None => codec::seal(body),
        }
    }

    /// The body of such a record. `what` names it in the fault.
    pub(crate) fn unseal(&self, record: Bytes, location: Location<'_>, what: &str) -> Result<Bytes> {
        match KeyId::of_record(&record) {
            Some(_) => {
                let envelope = codec::unseal_as(ENCRYPTED_RECORD, record, what)?;
                self.decrypt(envelope.into(), location).map(Bytes::from).ok_or_else(|| self.refusal(what))
            }
            None if self.accepts_plaintext() => codec::unseal(record, what),
            None => Err(self.refusal(what)),
        }
    }

    /// The fault of something that has passed its checksum and does not open. Without keys, that is no damage.
    pub(crate) fn refusal(&self, what: impl fmt::Display) -> Fault {
        match self.is_on() {
            true => Fault::corruption(format!("{what} is not what this node has encrypted")),
            false => Fault::directory(format!(
                "{what} is encrypted, and the keyring of its data directory is missing"
            )),
        }
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyring").field(&self.current_id()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Location<'_> = Location::Block { file: 7, offset: 100 };

    #[test]
    fn an_envelope_opens_only_whole_in_its_location_and_with_its_key() {
        let keyring = Keyring::generate(false);
        let [envelope, again] =
            [(); 2].map(|()| keyring.current().expect("a key").encrypt(b"the contents", HERE));
        assert_ne!(envelope[..12], again[..12], "a key stream has repeated");
        keyring.add_key();
        assert_eq!(keyring.decrypt(envelope.clone(), HERE), Some(b"the contents".to_vec()));
        for bit in 0..envelope.len() * 8 {
            let mut changed = envelope.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(keyring.decrypt(changed, HERE), None, "bit {bit}");
            assert_eq!(keyring.decrypt(envelope[bit / 8 + 1..].to_vec(), HERE), None);
        }
        assert_eq!(keyring.decrypt(envelope.clone(), Location::Block { file: 7, offset: 101 }), None);
        assert_eq!(Keyring::generate(false).decrypt(envelope, HERE), None);
    }

    #[test]
    fn a_correct_checksum_passes_neither_a_changed_record_nor_late_plaintext() {
        let keyring = Keyring::generate(true);
        let open = |record: Vec<u8>| keyring.unseal(record.into(), HERE, "it").map_err(|fault| fault.kind);
        let mut envelope = keyring.seal(b"body", HERE).split_off(codec::SEAL_BYTES);
        assert_eq!(open(codec::seal_as(ENCRYPTED_RECORD, &envelope)), Ok("body".into()));
        assert_eq!(open(codec::seal(b"body")), Ok("body".into()));
        envelope[0] ^= 1;
        keyring.refuse_plaintext();
        for record in [codec::seal_as(ENCRYPTED_RECORD, &envelope), codec::seal(b"body")] {
            assert_eq!(open(record), Err(crate::FaultKind::Corruption));
        }
    }
}
