//! Scenarios of transactions that run on their router's copies. Invariants: no update is lost, and the first writer of a document wins.

use std::collections::BTreeSet;

use bson::doc;
use futures::join;
use router::FIRST_NODE;

use super::Outcome;
use super::fixture::{
    ANCHOR, ANCHOR_NODE, Fixture, PARTICIPANT, PARTICIPANT_NODE, ROUTER, expect, increment,
};
use super::sessions::Session;
use crate::world::sleep_ms;

/// The snapshot has a write that its leader has proposed, and that no other replica has yet.
pub(super) async fn a_report_overtakes_an_entry(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let late = BTreeSet::from([(PARTICIPANT_NODE, FIRST_NODE), (PARTICIPANT_NODE, ANCHOR_NODE)]);
    let (mut session, mut counter) = (fixture.session(FIRST_NODE), 0);
    for _ in 0..4 {
        // After this, the router asks for reports.
        counter += i32::from(increment_after(&mut session, 0).await);
        sleep_ms(100).await;
        fixture.world.network.delay_by(&late, 200);
        let (written, is_committed, ()) = join!(
            fixture.write(PARTICIPANT, increment()),
            async {
                sleep_ms(30).await;
                increment_after(&mut session, 100).await
            },
            async {
                sleep_ms(150).await;
                fixture.world.network.remove_delay(&late);
            }
        );
        counter += i32::from(written?.n == 1) + i32::from(is_committed);
        fixture.expect(PARTICIPANT, &[counter]).await?;
    }
    Ok(())
}

/// Takes a snapshot, and increments a counter after a pause. Returns whether that is committed.
async fn increment_after(session: &mut Session<'_>, pause_ms: u64) -> bool {
    session.renew();
    let has_begun = session.find(ANCHOR, &doc! { "_id": 0 }).await.is_ok();
    sleep_ms(pause_ms).await;
    has_begun && session.write(PARTICIPANT, increment()).await.is_ok() && session.commit().await
}

pub(super) async fn a_second_writer_meets_a_requested_lock(fixture: &Fixture) -> Outcome {
    fixture.upgrade().await?;
    let (mut first, mut second) =
        (fixture.session(FIRST_NODE), fixture.session(fixture.world.pick(&[FIRST_NODE, ROUTER])));
    for (session, value) in [(&mut first, 1), (&mut second, 2)] {
        session.find(PARTICIPANT, &doc! { "_id": 0 }).await?;
        sleep_ms(100).await;
        let written = session.update(PARTICIPANT, doc! { "_id": 0 }, doc! { "$set": { "n": value } }).await;
        expect("whether the first write has failed", value == 1 && written.is_err(), false)?;
        sleep_ms(100).await;
    }
    expect(
        "the commits of the second and the first writer",
        (second.commit().await, first.commit().await),
        (false, true),
    )?;
    fixture.expect(PARTICIPANT, &[1]).await
}
