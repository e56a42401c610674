//! Which messages of other replicas the consensus library may see.
//!
//! The library trusts them. A commit index beyond the log makes it panic, and one request for a vote in a huge term
//! leaves no term for the next election. [`Group::check`] compares a message with what this replica knows, and refuses
//! it if no correct replica can have sent it (`docs/decisions/024-messages-of-peers-are-checked.md`). Always holds: a
//! message that passes makes no step of the library panic.

use base::{ReplicaId, Term, Timestamp};
use raft::eraftpb::{ConfChangeType, Entry, EntryType, Message, MessageType};
use raft::{Changer, GetEntriesContext, ProgressTracker, StateRole};

use super::Group;
use crate::membership::decode_conf_change;

/// No group is older than the year 2020, in milliseconds since the Unix epoch.
const OLDEST_GROUP_MS: i64 = 1_577_836_800_000;
/// The time that one term takes at least, on average over the life of a group: a quarter of an election timeout.
const TERM_MS_MIN: u64 = 100;
/// Terms that a group may have had whatever the clock says, because it may be wrong on a new machine.
const TERMS_MIN: u64 = 1 << 20;
/// The longest context of a message: more than those of heartbeats and of transfers of the leadership.
const CONTEXT_BYTES_MAX: usize = 64;

/// The highest term that a group can have reached at this time. It grows faster than elections can follow one another,
/// so that there is always a term for the next one, whatever term this replica has accepted before.
pub(crate) fn term_max(now: Timestamp) -> Term {
    let age_ms = now.millis().saturating_sub(OLDEST_GROUP_MS);
    Term(TERMS_MIN + u64::try_from(age_ms).unwrap_or(0) / TERM_MS_MIN)
}

impl Group {
    /// Fails with the reason if no correct replica of this group can have sent the message.
    pub(crate) fn check(&self, message: &Message, term_max: Term) -> Result<(), String> {
        let own = &self.raw.raft;
        let Message { from, term, log_term, index, commit, commit_term, .. } = *message;
        let refuse = |is_impossible: bool, reason: &dyn Fn() -> String| match is_impossible {
            true => Err(reason()),
            false => Ok(()),
        };
        refuse(!is_of_replicas(message.get_msg_type()), &|| {
            format!("replicas do not send each other {:?}", message.get_msg_type())
        })?;
        refuse(from == raft::INVALID_ID || from == own.id, &|| {
            format!("it names {} as its sender", ReplicaId(from))
        })?;
        refuse(term == 0 || term > term_max.get(), &|| {
            format!(
                "term {term} is impossible: this group cannot have had more than {} terms yet",
                term_max.get()
            )
        })?;
        refuse(log_term > term || commit_term > term, &|| {
            format!("it is of term {term}, and names an entry of term {}", log_term.max(commit_term))
        })?;
        refuse(message.context.len() > CONTEXT_BYTES_MAX, &|| "its context is too long".to_owned())?;
        refuse(message.priority != 0 || message.request_snapshot != raft::INVALID_INDEX, &|| {
            "it has a priority or a request that replicas do not use".to_owned()
        })?;
        let is_append = message.get_msg_type() == MessageType::MsgAppend;
        refuse(!is_append && !message.entries.is_empty(), &|| "it has entries and is no append".to_owned())?;
        // The library ignores older terms.
        if term < own.term {
            return Ok(());
        }
        let last = own.raft_log.last_index();
        let leads = own.state == StateRole::Leader && term == own.term;
        match message.get_msg_type() {
            MessageType::MsgAppend => {
                self.check_leader(message)?;
                self.check_append(message)
            }
            MessageType::MsgHeartbeat => {
                self.check_leader(message)?;
                refuse(commit > last, &|| format!("entry {commit} is committed, and the log ends at {last}"))
            }
            MessageType::MsgTimeoutNow => self.check_leader(message),
            MessageType::MsgAppendResponse => refuse(leads && index > last, &|| {
                format!("it answers entry {index}, and the leader's log ends at {last}")
            }),
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                refuse(log_term == term || commit > index, &|| {
                    format!("its log cannot end at entry {index} of term {log_term} with {commit} committed")
                })
            }
            // The request leaves when the log is durable, and the log does not change before the answer.
            MessageType::MsgRequestVoteResponse => {
                let is_candidate = own.state == StateRole::Candidate && term == own.term;
                refuse(is_candidate && own.raft_log.persisted < last, &|| {
                    "it answers a request for a vote that was not sent".to_owned()
                })
            }
            _ => Ok(()),
        }
    }

    /// Whether the entries of an append follow those that this replica has. Otherwise the library does not take them.
    pub(crate) fn takes_entries(&self, message: &Message) -> bool {
        let own = &self.raw.raft;
        message.get_msg_type() == MessageType::MsgAppend
            && message.term >= own.term
            && message.index >= own.raft_log.committed
            && own.raft_log.match_term(message.index, message.log_term)
    }

    /// Whether the known leader of this term sends an append that contradicts a committed entry.
    pub(crate) fn is_contradicted_by_leader(&self, message: &Message) -> bool {
        let own = &self.raw.raft;
        message.get_msg_type() == MessageType::MsgAppend
            && (message.term, message.from) == (own.term, own.leader_id)
            && self.check_committed(message).is_err()
    }

    /// A leader has every committed entry.
    fn check_committed(&self, message: &Message) -> Result<(), String> {
        let log = &self.raw.raft.raft_log;
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        for (index, term) in std::iter::once((message.index, message.log_term)).chain(entries) {
            let committed = index.min(log.committed);
            // The term of a compacted entry is 0.
            let known = log.term(committed).unwrap_or(0);
            if term < known || index == committed && known != 0 && term != known {
                return Err(format!(
                    "entry {index} of term {term} contradicts the committed entry {committed} of term {known}"
                ));
            }
            if index >= log.committed {
                break;
            }
        }
        Ok(())
    }

    /// A term has one leader.
    fn check_leader(&self, message: &Message) -> Result<(), String> {
        let own = &self.raw.raft;
        let is_other = own.leader_id != raft::INVALID_ID && own.leader_id != message.from;
        match message.term == own.term && is_other {
            true => Err(format!("{} leads term {}", ReplicaId(own.leader_id), own.term)),
            false => Ok(()),
        }
    }

    fn check_append(&self, message: &Message) -> Result<(), String> {
        let Message { term, log_term, index, .. } = *message;
        if index == 0 || log_term == 0 {
            return Err("it has no entry before its own".to_owned());
        }
        let mut before = (index, log_term);
        for entry in &message.entries {
            if entry.index != before.0 + 1 || entry.term < before.1 || entry.term > term {
                return Err(format!(
                    "entry {} of term {} cannot follow entry {} of term {} in term {term}",
                    entry.index, entry.term, before.0, before.1
                ));
            }
            if !entry.context.is_empty() {
                return Err(format!("entry {} has a context, which replicas do not use", entry.index));
            }
            before = (entry.index, entry.term);
        }
        self.check_committed(message)?;
        match self.takes_entries(message) {
            true => self.check_changes(index, &message.entries),
            false => Ok(()),
        }
    }

    /// Fails if a change of the membership in `entries`, which follow the entry `after`, could not be made when it is
    /// committed.
    fn check_changes(&self, after: u64, entries: &[Entry]) -> Result<(), String> {
        let is_change = |entry: &&Entry| entry.get_entry_type() != EntryType::EntryNormal;
        if !entries.iter().any(|entry| is_change(&entry)) {
            return Ok(());
        }
        let own = &self.raw.raft;
        let context = GetEntriesContext::empty(false);
        let earlier = own.raft_log.slice(self.returned + 1, after + 1, None, context).unwrap_or_default();
        let mut members = own.prs().clone();
        for entry in earlier.iter().chain(entries).filter(is_change) {
            make_change(&mut members, entry).map_err(|reason| {
                format!("entry {} changes the membership wrongly: {reason}", entry.index)
            })?;
        }
        Ok(())
    }
}

/// Changes the members as the library does when the entry is committed.
fn make_change(members: &mut ProgressTracker, entry: &Entry) -> Result<(), String> {
    if entry.get_entry_type() != EntryType::EntryConfChangeV2 {
        return Err("it is of a type that replicas do not write".to_owned());
    }
    let (change, added) = decode_conf_change(&entry.data).map_err(|fault| fault.message)?;
    for single in &change.changes {
        let replica = ReplicaId(single.node_id);
        match single.get_change_type() {
            ConfChangeType::AddNode if members.get(single.node_id).is_none() => {
                return Err(format!("{replica} cannot get a vote, because it is no member"));
            }
            ConfChangeType::AddLearnerNode if !added.nodes.iter().any(|(added, _)| *added == replica) => {
                return Err(format!("the node of {replica} is missing"));
            }
            _ => {}
        }
    }
    let mut changer = Changer::new(members);
    let changed = match (change.leave_joint(), change.enter_joint()) {
        (true, _) => changer.leave_joint(),
        (false, Some(leaves)) => changer.enter_joint(leaves, &change.changes),
        (false, None) => changer.simple(&change.changes),
    };
    let (members_after, changes) = changed.map_err(|error| error.to_string())?;
    members.apply_conf(members_after, changes, entry.index);
    Ok(())
}

/// Whether replicas send each other such messages. Forwarded proposals are not among them: their changes were evaluated
/// against another state, so applying them would corrupt the shard. Snapshots do not pass through the library.
fn is_of_replicas(message_type: MessageType) -> bool {
    match message_type {
        MessageType::MsgAppend
        | MessageType::MsgAppendResponse
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgTimeoutNow => true,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgSnapshot
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp => false,
    }
}
