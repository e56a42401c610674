//! The first attempt at a batch of statements by unique keys. Each shard searches only for the keys that the directory lists for it.
//!
//! It follows `seek::by_key`. Always holds: the misses in its result are confirmed.

use std::collections::{BTreeMap, BTreeSet};

use base::Result;
use cluster::OperationContext;
use cluster::command::{JointOutcome, WriteCommand};
use cluster::peer::{Attempt, Intent};
use cluster::resolve::Place;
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
        places: &[Place],
    ) -> Result<Option<Sought>> {
        let began = self.fences.now();
        let fence = |place: &Place| Some((place.shard, self.fences.first(began, place.shard)?));
        let Some((located, owners)) = self.claim_all(cx, command, positions, places).await else {
            return Ok(None);
        };
        let Some(fences) = places.iter().map(fence).collect() else { return Ok(None) };
        let mut sought = Sought { ballot: Ballot::FIRST, fences, matches: vec![None; positions.len()] };
        let mut by_holder: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        for (holders, statement) in located.holders().zip(owners) {
            holders.iter().for_each(|holder| _ = by_holder.entry(*holder).or_default().insert(statement));
        }
        let ask = |(holder, statements): (&usize, &BTreeSet<usize>)| {
            let own = Vec::from_iter(statements.iter().map(|statement| positions[*statement]));
            together::asked(&places[*holder], &[], seek_work(command, &own, Ballot::FIRST))
        };
        let replies = self.client.ask_each(cx, by_holder.iter().map(ask).collect()).await?;
        let mut misses = vec![0_usize; positions.len()];
        for ((holder, statements), reply) in by_holder.into_iter().zip(replies) {
            let matches = match together::outcome(reply)? {
                JointOutcome::Matches { matches, fences } if matches.len() == statements.len() => {
                    if !self.fences.learn(
                        began,
                        &fences.into_iter().map(|fence| (places[holder].shard, fence)).collect(),
                    ) {
                        return Ok(None);
                    }
                    matches
                }
                _ => return Ok(None),
            };
            for (statement, found) in statements.into_iter().zip(matches) {
                match found.key {
                    Some(key) => sought.matches[statement] = Some((key, places[holder].clone())),
                    None => misses[statement] += 1,
                }
            }
        }
        // Two shards can both miss a document that moves between them.
        let may_have_moved = places.iter().any(|place| place.record.shard_key != ["_id"])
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
        places: &[Place],
    ) -> Option<(Located, Vec<usize>)> {
        let record = locate::eligible(&self.client, cx, places).filter(|_| cx.at.writes().is_none())?;
        let (session, txn) = cx.session.zip(cx.txn_number)?;
        let (mut index, mut keys, mut owners) = (None, Vec::new(), Vec::new());
        for (statement, at) in positions.iter().enumerate() {
            let own = locate::keys_of(record, command.statements.get(*at)?.target()?, None, places.len())?;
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
