//! Scenarios in which a node reads two shards that it only follows. Invariant: it returns no counter that a client knows to be replaced.

use std::time::Duration;

use router::FIRST_NODE;
use router::peer::Operation;
use router::read_time::ReadAt;
use tokio::time::{Instant, timeout};

use super::Outcome;
use super::fixture::{ANCHOR_NODE, Fixture, PARTICIPANT, PARTICIPANT_NODE, expect, increment};
use crate::faults::isolation;
use crate::world::gates::Effect;
use crate::world::sleep_ms;

/// The shortest election timeout.
const FAILOVER: Duration = Duration::from_millis(400);

pub(super) async fn a_holder_reads_between_writes_and_during_a_split(fixture: &Fixture) -> Outcome {
    take_leases(fixture).await?;
    let clients = async {
        for counter in 1..30 {
            fixture.write(PARTICIPANT, increment()).await?;
            for _ in 0..3 {
                read(fixture, counter).await?;
            }
        }
        Ok(())
    };
    futures::try_join!(clients, fixture.split(PARTICIPANT)).map(drop)
}

pub(super) async fn a_holder_is_cut_off(fixture: &Fixture) -> Outcome {
    take_leases(fixture).await?;
    let (cut, begun) = (isolation(&fixture.world, FIRST_NODE), Instant::now());
    fixture.world.network.block(&cut);
    fixture.write(PARTICIPANT, increment()).await?;
    expect("whether the write was faster than a failover", begun.elapsed() < FAILOVER, true)?;
    timeout(FAILOVER, read(fixture, 1)).await.unwrap_or(Ok(()))?;
    fixture.world.network.unblock(&cut);
    read(fixture, 1).await
}

/// Reads until the first node has answered several times in a row without a call.
async fn take_leases(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    fixture.split(PARTICIPANT).await?;
    fixture.move_primary(PARTICIPANT, 0, PARTICIPANT_NODE).await?;
    fixture.move_primary(PARTICIPANT, u64::MAX, ANCHOR_NODE).await?;
    fixture.expect(PARTICIPANT, &[0]).await?;
    let _held = fixture.gate(Effect::Hold, |_, operation| matches!(operation, Operation::Scan(_)));
    let mut answered = 0;
    for _ in 0..200 {
        sleep_ms(5).await;
        answered = match timeout(Duration::from_millis(10), read(fixture, 0)).await {
            Ok(outcome) => outcome.map(|()| answered + 1)?,
            Err(_) => 0,
        };
        if answered == 5 {
            return Ok(());
        }
    }
    Err("frequent reads still need their primaries".to_owned())
}

async fn read(fixture: &Fixture, counter: i32) -> Outcome {
    expect("the counter", fixture.read(FIRST_NODE, ReadAt::Now, PARTICIPANT).await?, vec![counter])
}
