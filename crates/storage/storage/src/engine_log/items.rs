//! Converts entries and values to what `raft-engine` stores, and back.
//!
//! Invariant: with a keyring, each entry's data and each value is an envelope of its own. So the engine may copy them to other files, and
//! the files are checked without a key.

use base::{LogIndex, ReplicaId, Term};
use bytes::{Buf, BufMut, Bytes};
use raft::eraftpb::{Entry, EntryType};
use raft_engine::Command;

use super::{EntryIndexed, INITIAL_KEY, NODE_REGION, STATE_KEY};
use crate::encryption::{Key, KeyId, Location};
use crate::{Fault, Keyring, LogBatch, LogEntry, ReplicaWrites, Result, codec};

/// The versions of entries, in their context.
const PLAIN_ENTRY: u8 = 1;
const ENCRYPTED_ENTRY: u8 = 2;

pub(super) fn add_batch(
    batch: LogBatch,
    keyring: &Keyring,
    out: &mut raft_engine::LogBatch,
) -> raft_engine::Result<()> {
    for (replica, writes) in batch.replicas {
        add_writes(replica, writes, keyring, out)?;
    }
    for (key, value) in batch.node {
        put_value(out, keyring, (NODE_REGION, key.as_bytes()), &value)?;
    }
    Ok(())
}

pub(super) fn put_value(
    out: &mut raft_engine::LogBatch,
    keyring: &Keyring,
    (region, key): (u64, &[u8]),
    value: &[u8],
) -> raft_engine::Result<()> {
    out.put(region, key.to_vec(), keyring.seal(value, Location::LogValue { region, key }))
}

pub(super) fn add_writes(
    replica: ReplicaId,
    writes: ReplicaWrites,
    keyring: &Keyring,
    out: &mut raft_engine::LogBatch,
) -> raft_engine::Result<()> {
    let region = replica.get();
    if writes.clean {
        out.add_command(region, Command::Clean);
    }
    if !writes.entries.is_empty() {
        let key = keyring.current();
        let context = entry_context(replica, if key.is_some() { ENCRYPTED_ENTRY } else { PLAIN_ENTRY });
        let entries: Vec<Entry> = writes
            .entries
            .into_iter()
            .map(|entry| entry_to_engine(replica, entry, context.clone(), key.as_ref()))
            .collect();
        out.add_entries::<EntryIndexed>(region, &entries)?;
    }
    if let Some(state) = &writes.state {
        let mut body = Vec::with_capacity(256);
        codec::encode_state(state, &mut body);
        put_value(out, keyring, (region, STATE_KEY), &body)?;
    }
    if let Some(initial) = &writes.initial {
        put_value(out, keyring, (region, INITIAL_KEY), initial)?;
    }
    if let Some(to) = writes.compact_to {
        out.delete(region, INITIAL_KEY.to_vec());
        out.add_command(region, Command::Compact { index: to.get() + 1 });
    }
    Ok(())
}

/// The context of every entry of a replica: the format version and the replica's id.
fn entry_context(replica: ReplicaId, version: u8) -> Bytes {
    let mut context = Vec::with_capacity(9);
    context.put_u8(version);
    context.put_u64_le(replica.get());
    context.into()
}

fn entry_to_engine(replica: ReplicaId, entry: LogEntry, context: Bytes, key: Option<&Key>) -> Entry {
    let entry_type = match entry.kind {
        0 => EntryType::EntryNormal,
        1 => EntryType::EntryConfChange,
        _ => EntryType::EntryConfChangeV2,
    };
    let location =
        Location::LogEntry { replica, index: entry.index, term: entry.term, kind: entry_type as u8 };
    Entry {
        entry_type,
        term: entry.term.get(),
        index: entry.index.get(),
        data: match key {
            Some(key) => key.encrypt(&entry.data, location).into(),
            None => entry.data,
        },
        context,
        ..Entry::default()
    }
}

pub(super) fn from_engine(
    replica: ReplicaId,
    index: LogIndex,
    entry: Entry,
    keyring: &Keyring,
) -> Result<LogEntry> {
    let mut context = entry.context;
    let version = if context.is_empty() { 0 } else { context.get_u8() };
    if !matches!(version, PLAIN_ENTRY | ENCRYPTED_ENTRY) {
        return Err(Fault::directory(format!(
            "entry {index} of replica {replica} has format version {version}, and this program reads up to version \
             {ENCRYPTED_ENTRY}"
        )));
    }
    let owner = if context.len() == 8 { context.get_u64_le() } else { 0 };
    if owner != replica.get() || entry.index != index.get() {
        return Err(Fault::corruption(format!(
            "the Raft log holds entry {} of replica {owner} where entry {index} of replica {replica} should be",
            entry.index
        )));
    }
    let kind = match entry.entry_type {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange => 1,
        EntryType::EntryConfChangeV2 => 2,
    };
    let term = Term(entry.term);
    let data = match version {
        PLAIN_ENTRY => keyring.accepts_plaintext().then_some(entry.data),
        _ => keyring
            .decrypt(entry.data.into(), Location::LogEntry { replica, index, term, kind })
            .map(Bytes::from),
    };
    let data = data
        .ok_or_else(|| keyring.refusal(format_args!("entry {index} of replica {replica} in the Raft log")))?;
    Ok(LogEntry { index, term, kind, data })
}

/// `None` for plaintext.
pub(super) fn key_of(entry: &Entry) -> Option<KeyId> {
    KeyId::of_envelope(&entry.data).filter(|_| entry.context.starts_with(&[ENCRYPTED_ENTRY]))
}
