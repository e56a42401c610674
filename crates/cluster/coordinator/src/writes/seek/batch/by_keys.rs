//! The first attempt at a batch of statements by unique keys. Each shard searches only for the keys that the directory lists for it.
//!
//! It follows `seek::by_key`. Always holds: the misses in its result are confirmed.

use std::collections::{BTreeMap, BTreeSet};

use base::Result;
use cluster::OperationContext;
use cluster::command::{JointOutcome, WriteCommand};
use cluster::peer::{Attempt, Intent};
use cluster::resolve::ShardRef;
use query::directory::Keys;
use query::evaluate::Ballot;
use shard::client::ShardCall;

use super::{Seeker, Sought, joint_outcome, probes};
use crate::dispatch::Located;
use crate::route::{Request, Route};

impl Seeker {
    /// `None` if all shards must be searched.
    pub(super) async fn search_by_keys(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        (route, requests): (&Route, &BTreeMap<usize, Request>),
        shard_refs: &[ShardRef],
    ) -> Result<Option<Sought>> {
        let (began, positions) = (self.fences.now(), Vec::from_iter(requests.keys().copied()));
        let fence = |shard_ref: &ShardRef| Some((shard_ref.shard, self.first_fence(began, shard_ref.shard)?));
        let Some((located, owners)) = self.claim_all(cx, command, route, requests).await else {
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
            ShardCall::new(shard_refs[*location].clone(), probes(command, &own, Ballot::FIRST))
        };
        let replies = self.dispatcher.call_all(cx, by_location.iter().map(ask).collect()).await?;
        let mut misses = vec![0_usize; positions.len()];
        for ((location, statements), reply) in by_location.into_iter().zip(replies) {
            let matches = match joint_outcome(reply)? {
                JointOutcome::Matches { matches, fences } if matches.len() == statements.len() => {
                    if !self.fences.learn(
                        began,
                        fences.into_iter().map(|fence| (shard_refs[location].shard, fence.since)),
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
        // Two shards can both miss a key that moves between them.
        let may_have_moved =
            sought.matches.iter().zip(misses).any(|(found, misses)| found.is_none() && misses > 1);
        let found = sought.matches.iter().flatten().count();
        Ok((!may_have_moved && self.is_still_listed(cx, &located, found).await).then_some(sought))
    }

    /// Looks up the keys of all statements, if this is the first attempt at them. Also returns the statement of each key.
    async fn claim_all(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        route: &Route,
        requests: &BTreeMap<usize, Request>,
    ) -> Option<(Box<Located>, Vec<usize>)> {
        let index = route
            .keys
            .as_ref()
            .filter(|_| route.looks_up && route.is_by_unique_key() && cx.at.writes().is_none())?
            .index;
        let (session, txn) = cx.session.zip(cx.txn_number)?;
        let (mut keys, mut owners) = (Vec::new(), Vec::new());
        for (statement, request) in requests.values().enumerate() {
            keys.extend(request.keys.as_ref().filter(|keys| keys.index == index)?.keys.iter().cloned());
            owners.resize(keys.len(), statement);
        }
        let ids = || requests.keys().map(|at| command.statement_id(*at));
        let attempt =
            Attempt { session, txn, statements: (ids().min()?, ids().max()?), router: self.cluster.ids.boot };
        Some((
            self.dispatcher
                .look_up_keys(cx, &route.record, &Keys { index, keys }, Intent::Claim(attempt))
                .await?,
            owners,
        ))
    }
}
