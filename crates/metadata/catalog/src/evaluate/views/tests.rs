//! Tests of views: creating, changing, resolving and dropping them.

use bson::{Bson, doc};
use document::Collation;

use super::*;
use crate::{Command, NodeFacts};

fn catalog() -> Catalog {
    let facts = NodeFacts {
        name: "n1".into(),
        listen: "localhost:1".into(),
        peer: String::new(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: BTreeMap::new(),
        versions: base::versions::SUPPORTED,
    };
    let mut catalog = Catalog::default();
    let found = Command::Found { name: "shop".into(), replication_factor: 1, node: facts };
    run(&mut catalog, &found).expect("founded");
    catalog
}

fn run(catalog: &mut Catalog, command: &Command) -> Result<Reply> {
    let (batch, reply) = catalog.evaluate(command)?;
    catalog.apply(&batch).expect("it decodes");
    Ok(reply)
}

fn view(name: &str, view_on: &str, stages: Vec<Bson>) -> ViewRecord {
    let uuid = bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: name.as_bytes().to_vec() };
    let namespace = Namespace::new("shop", name).expect("valid");
    ViewRecord {
        namespace,
        uuid,
        revision: 0,
        view_on: view_on.into(),
        pipeline: stages,
        collation: Collation::default(),
    }
}

fn put(catalog: &mut Catalog, view: &ViewRecord) -> Result<Reply> {
    let drops_seen = catalog.drops();
    run(catalog, &Command::PutView { view: Box::new(view.clone()), drops_seen })
}

fn stage(field: &str) -> Bson {
    doc! { "$match": { field: 1 } }.into()
}

#[test]
fn a_view_on_a_view_applies_the_inner_pipeline_first() {
    let mut catalog = catalog();
    put(&mut catalog, &view("outer", "inner", vec![stage("b")])).expect("its source need not exist");
    put(&mut catalog, &view("inner", "orders", vec![stage("a")])).expect("created");
    let resolved = catalog.resolve_view(&Namespace::new("shop", "outer").expect("valid")).expect("resolves");
    let resolved = resolved.expect("a view");
    assert_eq!(resolved.collection.collection, "orders");
    assert_eq!(resolved.pipeline, [stage("a"), stage("b")]);
}

#[test]
fn no_view_reads_itself() {
    let mut catalog = catalog();
    let own = view("a", "a", Vec::new());
    assert_eq!(put(&mut catalog, &own).expect_err("itself").code, Code::GRAPH_CONTAINS_CYCLE);
    put(&mut catalog, &view("a", "b", Vec::new())).expect("created");
    let lookup = doc! { "$lookup": { "from": "a", "pipeline": [], "as": "x" } };
    let back = view("b", "c", vec![lookup.into()]);
    assert_eq!(put(&mut catalog, &back).expect_err("through a").code, Code::GRAPH_CONTAINS_CYCLE);
}

#[test]
fn the_depth_of_views_is_limited() {
    let mut catalog = catalog();
    for level in 1..=VIEW_DEPTH_MAX {
        put(&mut catalog, &view(&format!("v{level}"), &format!("v{}", level - 1), Vec::new()))
            .expect("created");
    }
    let one_more = view("top", &format!("v{VIEW_DEPTH_MAX}"), Vec::new());
    assert_eq!(put(&mut catalog, &one_more).expect_err("too deep").code, Code::VIEW_DEPTH_LIMIT_EXCEEDED);
}

#[test]
fn delayed_duplicates_change_nothing() {
    let mut catalog = catalog();
    let first = view("v", "a", Vec::new());
    let create = Command::PutView { view: Box::new(first.clone()), drops_seen: catalog.drops() };
    run(&mut catalog, &create).expect("created");
    run(&mut catalog, &create).expect("repeated");
    let changed = ViewRecord { revision: 1, view_on: "b".into(), ..first.clone() };
    put(&mut catalog, &changed).expect("changed");
    assert_eq!(run(&mut catalog, &create).expect_err("it was changed").code, Code::WRITE_CONFLICT);
    run(&mut catalog, &Command::DropView { view: Box::new(changed.clone()) }).expect("dropped");
    for late in [first, changed] {
        let command = Command::PutView { view: Box::new(late), drops_seen: 0 };
        assert_eq!(run(&mut catalog, &command).expect_err("it was dropped").code, Code::WRITE_CONFLICT);
    }
}
