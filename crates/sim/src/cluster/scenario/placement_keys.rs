//! Scenarios of placement keys (`docs/decisions/095-placement-keys.md`). Invariant: reads, writes and cursors give what they give under `_id`.

use std::collections::BTreeMap;

use base::NodeId;
use bson::{Bson, doc};
use document::ShardKey;
use router::command::{CursorReply, FindCommand, GetMoreCommand, ReadSpec, WriteStatement};
use router::{CursorBackend, KeyRequest, OperationContext, ReadBackend, ShardingBackend};

use super::Outcome;
use super::fixture::{Fixture, ROUTER, expect, insertion};
use crate::cluster::client::{encode, namespace, update_statement};

const NOTES: &str = "notes";
const DOCUMENTS: i32 = 24;
const USERS: i32 = 8;

/// The users of each document.
type Model = BTreeMap<i32, Vec<i32>>;

async fn place(fixture: &Fixture, path: &str) -> Outcome {
    let large = (0..USERS).filter(|_| fixture.world.chance(15));
    let spread = large
        .filter_map(|user| ShardKey::new(["user"]).hash(encode(&doc! { "user": user }).as_doc()).ok())
        .collect();
    let request = KeyRequest {
        namespace: namespace(NOTES),
        spread,
        path: Some(path.to_owned()),
        reason: String::new(),
        is_pinned: true,
        judged: None,
    };
    fixture.command(|router, cx| async move { router.choose_key(&cx, request).await }).await
}

async fn divide(fixture: &Fixture, count: u32) -> Outcome {
    fixture
        .command(
            |router, cx| async move { router.set_shard_count(&cx, &namespace(NOTES), count.into()).await },
        )
        .await
}

fn ids(reply: &CursorReply) -> impl Iterator<Item = i32> {
    reply.batch.iter().filter_map(|document| document.to_document().get_i32("_id").ok())
}

async fn find(
    fixture: &Fixture,
    cx: OperationContext,
    read: ReadSpec,
    batch_size: Option<u64>,
) -> Outcome<CursorReply> {
    let find = FindCommand { batch_size, ..FindCommand::new(namespace(NOTES), read) };
    Ok(fixture.call(ROUTER, |router| async move { router.find(&cx, find).await }).await?)
}

async fn check(fixture: &Fixture, cx: OperationContext, model: &Model) -> Outcome {
    for user in 0..USERS {
        let found =
            find(fixture, cx.clone(), ReadSpec::matching(encode(&doc! { "user": user })), None).await?;
        let expected = model.iter().filter(|(_, users)| users.contains(&user)).map(|(id, _)| *id);
        expect(&format!("the documents of user {user}"), Vec::from_iter(ids(&found)), expected.collect())?;
    }
    Ok(())
}

/// Writes by each user, with strays or without.
async fn check_writes(fixture: &Fixture, model: &Model) -> Outcome {
    for user in 0..USERS {
        let counting = update_statement(doc! { "user": user }, doc! { "$inc": { "n": 1 } }, true);
        let expected = model.values().filter(|users| users.contains(&user)).count() as u64;
        expect(
            &format!("the updated documents of user {user}"),
            fixture.write(NOTES, counting).await?.n,
            expected,
        )?;
    }
    Ok(())
}

/// Gives a random document one or two other users.
fn change(fixture: &Fixture, model: &mut Model) -> WriteStatement {
    let draw = |below: i32| fixture.world.pick(&Vec::from_iter(0..below));
    let (id, users) = (draw(DOCUMENTS), Vec::from_iter((0..=draw(2)).map(|_| draw(USERS))));
    let value = if let [only] = users[..] { Bson::Int32(only) } else { users.clone().into() };
    model.insert(id, users);
    update_statement(doc! { "_id": id }, doc! { "$set": { "user": value } }, false)
}

pub(super) async fn strays_are_found_after_crashes_and_reshards(fixture: &Fixture) -> Outcome {
    let world = &fixture.world;
    fixture.upgrade().await?;
    let mut model = Model::from_iter((0..DOCUMENTS).map(|id| (id, vec![id % USERS])));
    for id in 0..DOCUMENTS {
        fixture.write(NOTES, insertion(&doc! { "_id": id, "user": id % USERS })).await?;
    }
    divide(fixture, 3).await?;
    for number in 1..=2 {
        place(fixture, "user").await?;
        let mut transaction = fixture.begin(number).await?;
        transaction.write(NOTES, change(fixture, &mut model)).await?;
        check(fixture, transaction.context(), &model).await?;
        transaction.commit().await?;
        fixture.write(NOTES, change(fixture, &mut model)).await?;
        fixture.crash(NodeId(world.pick(&[1, 2, 3]))).await;
        check(fixture, OperationContext::default(), &model).await?;

        let mut reply = find(fixture, OperationContext::default(), ReadSpec::default(), Some(2)).await?;
        let mut seen = Vec::from_iter(ids(&reply));
        let (split, written) = futures::join!(fixture.split(NOTES), check_writes(fixture, &model));
        split.and(written)?;
        check(fixture, OperationContext::default(), &model).await?;
        match world.chance(50) {
            true => place(fixture, "_id").await?,
            false => divide(fixture, 2).await?,
        }
        while let CursorReply { cursor: Some(cursor), namespace, .. } = reply {
            fixture.write(NOTES, change(fixture, &mut model)).await?;
            let more = GetMoreCommand { cursor, namespace, batch_size: Some(5) };
            reply = fixture
                .call(
                    ROUTER,
                    |router| async move { router.get_more(&OperationContext::default(), more).await },
                )
                .await?;
            seen.extend(ids(&reply));
        }
        expect("the documents of the cursor", seen, Vec::from_iter(0..DOCUMENTS))?;
        check(fixture, OperationContext::default(), &model).await?;
    }
    Ok(())
}
