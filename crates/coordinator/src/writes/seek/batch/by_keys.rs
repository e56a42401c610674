//! The first attempt at a batch of statements by unique keys. Each shard searches only for the keys that the directory lists for it.
//!
//! It follows `seek::by_key`. Always holds: the misses in its result are confirmed.

use std::collections::{BTreeMap, BTreeSet};

use base::Result;
use cluster::OperationContext;
use cluster::command::{JointOutcome, WriteCommand};
use cluster::peer::{Attempt, Intent};
use cluster::resolve::ShardRef;
use query::directory::{HINTED, Keys};
use query::evaluate::Ballot;

use super::{Seeker, Sought, seek_work};
use crate::locate::{self, Located};
use crate::together;

impl Seeker {
    /// `None` if all shards must be searched.
    pub(super) async fn search_by_keys(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        positions: &[usize],
        shard_refs: &[ShardRef],
    ) -> Result<Option<Sought>> {
        let began = self.fences.now();
        let fence =
            |shard_ref: &ShardRef| Some((shard_ref.shard, self.fences.first(began, shard_ref.shard)?));
        let Some((located, owners)) = self.claim_all(cx, command, positions, shard_refs).await else {
            return Ok(None);
        };
        let Some(fences) = shard_refs.iter().map(fence).collect() else { return Ok(None) };
        let mut sought = Sought { ballot: Ballot::FIRST, fences, matches: vec![None; positions.len()] };
        let mut by_location: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for (locations, statement) in located.locations().zip(owners) {
            locations
                .iter()
                .for_each(|location| _ = by_location.entry(*location).or_default().insert(statement));
        }
        let ask = |(location, statements): (&usize, &BTreeSet<usize>)| {
            let own = Vec::from_iter(statements.iter().map(|statement| positions[*statement]));
            together::asked(&shard_refs[*location], &[], seek_work(command, &own, Ballot::FIRST))
        };
        let replies = self.client.ask_each(cx, by_location.iter().map(ask).collect()).await?;
        let mut misses = vec![0_usize; positions.len()];
        for ((location, statements), reply) in by_location.into_iter().zip(replies) {
            let matches = match together::outcome(reply)? {
                JointOutcome::Matches { matches, fences } if matches.len() == statements.len() => {
                    if !self.fences.learn(
                        began,
                        &fences.into_iter().map(|fence| (shard_refs[location].shard, fence)).collect(),
                    ) {
                        return Ok(None);
                    }
                    matches
                }
                _ => return Ok(None),
            };
            for (statement, found) in statements.into_iter().zip(matches) {
                match found.key {
                    Some(key) => sought.matches[statement] = Some((key, shard_refs[location].clone())),
                    None => misses[statement] += 1,
                }
            }
        }
        // Two shards can both miss a document that moves between them.
        let may_have_moved = shard_refs.iter().any(|shard_ref| shard_ref.record.shard_key != ["_id"])
            && sought.matches.iter().zip(misses).any(|(found, misses)| found.is_none() && misses > 1);
        let found = sought.matches.iter().flatten().count();
        Ok((!may_have_moved && located.confirm(&self.client, cx, found).await).then_some(sought))
    }

    /// Looks up the keys of all statements, if this is the first attempt at them. Also returns the statement of each key.
    async fn claim_all(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        positions: &[usize],
        shard_refs: &[ShardRef],
    ) -> Option<(Located, Vec<usize>)> {
        let record = locate::eligible(&self.client, cx, shard_refs).filter(|_| cx.at.writes().is_none())?;
        let (session, txn) = cx.session.zip(cx.txn_number)?;
        let (mut index, mut keys, mut owners) = (None, Vec::new(), Vec::new());
        for (statement, at) in positions.iter().enumerate() {
            let own =
                locate::keys_of(record, command.statements.get(*at)?.target()?, None, shard_refs.len())?;
            if own.index == HINTED || *index.get_or_insert(own.index) != own.index {
                return None;
            }
            keys.extend(own.keys);
            owners.resize(keys.len(), statement);
        }
        let ids = || positions.iter().map(|at| command.statement_id(*at));
        let attempt =
            Attempt { session, txn, statements: (ids().min()?, ids().max()?), router: self.cluster.boot };
        let keys = Keys { index: index?, keys };
        Some((Located::look_up(&self.client, cx, record, &keys, Intent::Claim(attempt)).await?, owners))
    }
}
