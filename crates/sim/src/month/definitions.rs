//! The steps of a month that define collections. Each one makes groups, or copies values to a new holder.
//!
//! Invariant: after each step, clients know every collection with acknowledged documents under its present name.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Code, Namespace};
use bson::doc;
use catalog::{IndexSpec, SearchIndexKind};
use document::sort::SortDirection;
use router::command::history::UndoCommand;
use router::command::{CreateIndexesCommand, RenameCommand, RenameTarget};
use router::{
    DefinitionBackend, HistoryBackend, OperationContext, SearchIndexChange, ShardRequest, ShardingBackend,
};

use super::clients::{Collection, DATABASES, MARKED, SERIAL, stamped};
use super::operator::{NotDone, Operator, Step};
use crate::cluster::client::undo_command;
use crate::world::marks::Mark;

/// The most collections that `create` lets clients have.
const COLLECTIONS_MAX: usize = 3;

pub(super) async fn create(operator: &mut Operator<'_>) -> Step {
    let (world, clients) = (operator.world, operator.clients);
    if clients.names().len() >= COLLECTIONS_MAX {
        return Err(NotDone::Impossible);
    }
    let database = world.pick(&DATABASES);
    let name = operator.new_name(database);
    let request = shard_request(&name, "_id", world.pick(&[1, 1, 2]));
    let what = format!("create {name}");
    operator
        .command(&what, |router| async move {
            router.shard_collection(&OperationContext::default(), request).await
        })
        .await?;
    let collection =
        Collection { database, mark: new_mark(operator, database), acknowledged: BTreeSet::new() };
    clients.collections.lock().insert(name.clone(), collection);
    // An outage may keep it empty.
    let filled = clients.insert(operator.draw_up(), &[name], 2).await;
    world.trace(&format!("its first documents: {filled:?}"));
    Ok(())
}

pub(super) async fn reshard(operator: &mut Operator<'_>) -> Step {
    let name = operator.clients.draw_name().ok_or(NotDone::Impossible)?;
    let (field, count) =
        (operator.world.pick(&["_id", "_id", SERIAL, MARKED]), operator.world.pick(&[1, 2, 2, 3]));
    let (request, what) =
        (shard_request(&name, field, count), format!("reshard {name} by {field} into {count}"));
    operator
        .command(&what, |router| async move {
            router.reshard_collection(&OperationContext::default(), request).await
        })
        .await
}

/// Builds a unique index of the mark. The error that the client gets quotes the mark.
pub(super) async fn fail_index(operator: &mut Operator<'_>) -> Step {
    let name = draw_with_duplicates(operator)?;
    match create_unique_index(operator, name.clone(), MARKED).await {
        Err(NotDone::Refused(error)) if error.code == Code::DUPLICATE_KEY => {}
        Err(other) => return Err(other),
        Ok(()) => operator.world.violation(format!("{name} has a unique index of equal values")),
    }
    Ok(())
}

/// Begins such a build and mostly ends the command before the build fails. The index must not go on refusing writes.
pub(super) async fn abandon_index(operator: &mut Operator<'_>) -> Step {
    let (world, name) = (operator.world, draw_with_duplicates(operator)?);
    world.schedule(&format!("begin a unique index of {MARKED} in {name}"));
    let (command, patience) = (unique_index(name, MARKED), Duration::from_millis(world.choose(40)));
    let begun = operator.ask(|router| async move {
        Ok(tokio::time::timeout(patience, router.create_indexes(&OperationContext::default(), command))
            .await
            .is_ok())
    });
    world.trace(&format!("the command has ended by itself: {:?}", begun.await));
    Ok(())
}

/// Builds a unique index and a search index.
pub(super) async fn create_indexes(operator: &mut Operator<'_>) -> Step {
    let name = operator.clients.draw_name().ok_or(NotDone::Impossible)?;
    create_unique_index(operator, name.clone(), SERIAL).await?;
    let index = ("default".to_owned(), SearchIndexKind::Text, doc! { "mappings": { "dynamic": true } });
    let command = operator.command("create a search index there", |router| async move {
        router
            .change_search_indexes(
                &OperationContext::default(),
                &name,
                SearchIndexChange::Create(vec![index]),
            )
            .await
    });
    command.await.map(drop)
}

/// The cluster keeps a dropped collection only if the statement has a stamp.
pub(super) async fn drop_collection(operator: &mut Operator<'_>, is_kept: bool) -> Step {
    if operator.clients.names().len() < 2 {
        return Err(NotDone::Impossible);
    }
    let (name, collection) = take_collection(operator)?;
    let what = format!("drop {name}{}", if is_kept { ", and keep it" } else { "" });
    let command = operator.command(&what, move |router| async move {
        let cx =
            if is_kept { stamped(&router, OperationContext::default()) } else { OperationContext::default() };
        router.drop_collection(&cx, name).await.map(|_| cx.stamp)
    });
    let stamp = command.await?;
    operator.kept_drops.extend(stamp.map(|stamp| (stamp, collection)));
    Ok(())
}

/// Brings the last kept collection back under a new name, because a late insert may have taken the old name.
pub(super) async fn undo_drop(operator: &mut Operator<'_>) -> Step {
    let (stamp, collection) = operator.kept_drops.pop().ok_or(NotDone::Impossible)?;
    let name = operator.new_name(collection.database);
    let undo = UndoCommand { new_name: Some(name.clone()), ..undo_command(&stamp) };
    let what = format!("undo the last kept drop as {name}");
    let command = operator.command(&what, |router| async move {
        router.undo(&stamped(&router, OperationContext::default()), undo, None).await
    });
    let reply = command.await?;
    operator.world.trace(&format!("the undo: {reply}"));
    operator.clients.collections.lock().insert(name, collection);
    Ok(())
}

/// Renames a collection, also into the other database.
pub(super) async fn rename(operator: &mut Operator<'_>) -> Step {
    let (world, (from, mut collection)) = (operator.world, take_collection(operator)?);
    let database = world.pick(&DATABASES);
    let (to, is_moved) = (operator.new_name(database), database != collection.database);
    if is_moved {
        // Its values so far belong to both databases: the old one keeps their events.
        let mut marks = world.marks.lock();
        marks.databases.remove(&collection.mark);
        marks.barred.retain(|(_, barred)| *barred != database);
        operator.in_place.remove(database);
    }
    let rename = RenameCommand { from: from.clone(), to: to.clone(), target: RenameTarget::Keep };
    let what = format!("rename {from} to {to}");
    let command = operator.command(&what, |router| async move {
        // An earlier attempt may have succeeded.
        match router.collection_options(&rename.to).await? {
            Some(_) => Ok(()),
            None => router.rename_collection(&OperationContext::default(), rename).await,
        }
    });
    let renamed = command.await;
    if is_moved {
        collection.database = if renamed.is_ok() { database } else { collection.database };
        collection.mark = new_mark(operator, collection.database);
    }
    operator.clients.collections.lock().insert(if renamed.is_ok() { to } else { from }, collection);
    renamed
}

fn draw_with_duplicates(operator: &Operator<'_>) -> Step<Namespace> {
    let name = operator.clients.draw_name().ok_or(NotDone::Impossible)?;
    // A renamed collection has several marks.
    if operator.clients.collections.lock()[&name].acknowledged.len() < 6 {
        return Err(NotDone::Impossible);
    }

    Ok(name)
}

fn new_mark(operator: &Operator<'_>, database: &'static str) -> Mark {
    let mark = Mark(operator.clients.new_number());
    operator.world.marks.lock().databases.insert(mark, database);
    mark
}

/// Takes a collection away from the clients.
fn take_collection(operator: &Operator<'_>) -> Step<(Namespace, Collection)> {
    let name = operator.clients.draw_name();
    name.and_then(|name| operator.clients.collections.lock().remove_entry(&name)).ok_or(NotDone::Impossible)
}

fn shard_request(name: &Namespace, field: &str, count: u32) -> ShardRequest {
    ShardRequest {
        namespace: name.clone(),
        key: doc! { field: "hashed" },
        shards: Some(count),
        unique_ids: None,
    }
}

fn unique_index(namespace: Namespace, field: &str) -> CreateIndexesCommand {
    let indexes = vec![IndexSpec::new(vec![(field.to_owned(), SortDirection::Ascending)], true)];
    CreateIndexesCommand { namespace, indexes }
}

async fn create_unique_index(operator: &mut Operator<'_>, namespace: Namespace, field: &str) -> Step {
    let what = format!("create a unique index of {field} in {namespace}");
    let command = unique_index(namespace, field);
    operator
        .command(&what, |router| async move {
            router.create_indexes(&OperationContext::default(), command).await.map(drop)
        })
        .await
}
