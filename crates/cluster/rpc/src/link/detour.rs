//! When a link goes through a relay, and when it returns (`docs/decisions/093-relays.md`).
//!
//! Always holds: a relay is used only if the direct link has failed after that relay was seen to reach the other node. So a node that
//! starts or stops causes no detour.

use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use futures::FutureExt;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Link, Session};
use crate::connection::{ConnectionFailure, Tunnel};
use crate::relay::OPENING_ROUND_TRIPS;

/// How often other nodes are asked whether they reach the peer, and how many of them each time.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const ASKED_MAX: usize = 3;
/// While the peer stays silent for all, the interval grows to this.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The direct link is used again after it has worked so many times in a row, this far apart.
const PROBES: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Only a connection measures the round trip. So each third attempt in a row assumes the longest one that the manual allows.
const ATTEMPTS_PER_FAR_ONE: u32 = 3;
const FAR_ROUND_TRIP: Duration = Duration::from_millis(500);

/// The attempts to connect and the search for a relay, since the link was last up.
#[derive(Default)]
pub(super) struct Detour {
    attempts: u32,
    /// The last search. Its result is the node that has reached the peer.
    search: Option<JoinHandle<Option<NodeId>>>,
    /// How many searches have begun, and when the next one is due.
    searches: u32,
    due: Option<Instant>,
}

impl Link {
    /// Connects directly, or else through the relay that was found.
    pub(super) async fn open_any(&self, detour: &mut Detour) -> Result<Session, ConnectionFailure> {
        let found = detour
            .search
            .take_if(|search| search.is_finished())
            .and_then(|search| search.now_or_never()?.ok()?);
        detour.attempts = detour.attempts.wrapping_add(1);
        // A relay that was found does not wait for a patient attempt.
        let is_patient = found.is_none() && detour.attempts.is_multiple_of(ATTEMPTS_PER_FAR_ONE);
        match (self.open(None, if is_patient { FAR_ROUND_TRIP } else { Duration::ZERO }).await, found) {
            (Err(reason), Some(relay)) => self.open(Some(relay), Duration::ZERO).await.map_err(|_| reason),
            (opened, _) => opened,
        }
    }

    /// Asks some nodes in the background whether they reach the peer, if that is due. The nearest come first, and all get their turn.
    pub(super) fn look_for_relay(&self, detour: &mut Detour) {
        let is_due = detour.search.is_none() && detour.due.is_none_or(|due| Instant::now() >= due);
        if !is_due {
            return;
        }
        let nodes = self.context.presence.direct();
        let skipped = (detour.searches as usize * ASKED_MAX)
            .checked_rem(nodes.len())
            .filter(|_| nodes.len() > ASKED_MAX);
        let asked = nodes.iter().cycle().skip(skipped.unwrap_or(0)).take(nodes.len().min(ASKED_MAX));
        let ask = |(round_trip, node): &(Duration, NodeId)| {
            let (node, patience) =
                (*node, self.context.options.dead_after + *round_trip * OPENING_ROUND_TRIPS);
            Some(
                Arc::new(self.context.relay(node, self.peer)?)
                    .open(patience)
                    .map(move |opened| opened.ok().map(|_| node)),
            )
        };
        let asks = Vec::from_iter(asked.filter_map(ask));
        detour.searches += u32::from(!asks.is_empty());
        detour.due =
            Some(Instant::now() + SEARCH_INTERVAL.saturating_mul(detour.searches).min(SEARCH_INTERVAL_MAX));
        detour.search = Some(tokio::spawn(join_all(asks).map(|found| found.into_iter().flatten().next())));
    }

    /// Uses a connection until it ends, and changes to the direct link as soon as that works. Returns the reason of the end.
    pub(super) async fn keep_shortest(&self, mut session: Session) -> String {
        if let Some(relay) = session.lanes.relay {
            tracing::warn!(peer = %self.peer, %relay, "the link to another node is broken, and a third one relays it");
            let outcome = tokio::select! {
                biased;
                reason = self.keep(&mut session) => Err(reason),
                direct = self.await_direct() => Ok(direct),
            };
            session
                .lanes
                .close(outcome.as_ref().map_or_else(String::as_str, |_| "the direct link works again"));
            match outcome {
                Ok(direct) => session = direct,
                Err(reason) => return reason,
            }
        }
        tracing::info!(peer = %self.peer, address = self.address, "connected to another node");
        let reason = self.keep(&mut session).await;
        session.lanes.close(&reason);
        reason
    }

    async fn await_direct(&self) -> Session {
        let mut successes = 0;
        loop {
            sleep(PROBE_INTERVAL).await;
            match self.open(None, Duration::ZERO).await {
                Ok(session) if successes + 1 >= PROBES => return session,
                Ok(_) => successes += 1,
                Err(_) => successes = 0,
            }
        }
    }
}
