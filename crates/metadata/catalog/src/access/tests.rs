//! Tests of the records of users and roles, and of the command that changes them.

use std::sync::Arc;

use base::Code;
use base::versions::{SUPPORTED, Versions};
use bson::spec::BinarySubtype;
use bson::{Binary, doc};

use super::*;
use crate::{Catalog, Command, NodeFacts, Reply};

fn binary(bytes: &[u8]) -> bson::Binary {
    Binary { subtype: BinarySubtype::Generic, bytes: bytes.to_vec() }
}

fn user(name: &str) -> UserRecord {
    let credential = ScramCredential {
        iterations: 15_000,
        salt: binary(b"salt"),
        stored_key: binary(b"stored"),
        server_key: binary(b"server"),
    };
    let custom_data = doc! { "$date": "not a date" }.to_vec().expect("encodes");
    UserRecord {
        name: AccessName::new("shop", name),
        id: Binary { subtype: BinarySubtype::Uuid, bytes: vec![7; 16] },
        credentials: Credentials { scram_sha_1: None, scram_sha_256: Some(credential) },
        roles: vec![AccessName::new("shop", "clerk")],
        custom_data: Some(binary(&custom_data)),
        restrictions: vec![Restriction { client_source: vec!["10.0.0.0/8".into()], server_address: vec![] }],
    }
}

fn role(name: &str) -> RoleRecord {
    let orders = Resource::Collection { database: "shop".into(), collection: "orders".into() };
    let privilege = |resource| Privilege { resource, actions: vec!["find".into()] };
    RoleRecord {
        name: AccessName::new("shop", name),
        privileges: vec![privilege(orders), privilege(Resource::Cluster), privilege(Resource::Any)],
        roles: vec![AccessName::new("shop", "read")],
        restrictions: Vec::new(),
    }
}

/// A catalog whose node supports these versions.
fn founded(versions: Versions) -> Catalog {
    let node = NodeFacts {
        name: "n1".into(),
        listen: "127.0.0.1:27017".into(),
        peer: "127.0.0.1:27117".into(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: BTreeMap::new(),
        versions,
    };
    let mut catalog = Catalog::default();
    run(&mut catalog, &Command::Found { name: "shop".into(), replication_factor: 3, node }).expect("founded");
    catalog
}

fn run(catalog: &mut Catalog, command: &Command) -> base::Result<Reply> {
    let (batch, reply) = catalog.evaluate(command)?;
    catalog.apply(&batch).expect("an evaluated batch can be applied");
    Ok(reply)
}

fn change(catalog: &mut Catalog, seen: u64, change: AccessChange) -> base::Result<Reply> {
    run(catalog, &Command::ChangeAccess { seen, change: Box::new(change) })
}

fn created() -> AccessChange {
    AccessChange { users: vec![user("ada")], roles: vec![role("clerk")], ..AccessChange::default() }
}

#[test]
fn users_and_roles_are_stored_and_removed() {
    let mut catalog = founded(SUPPORTED);
    change(&mut catalog, 0, created()).expect("created");
    let access = catalog.access();
    assert_eq!(access.users.values().cloned().collect::<Vec<_>>(), [Arc::new(user("ada"))]);
    assert_eq!(access.roles.values().cloned().collect::<Vec<_>>(), [Arc::new(role("clerk"))]);
    let removed = AccessChange {
        removed_users: vec![AccessName::new("shop", "ada")],
        removed_roles: vec![AccessName::new("shop", "clerk")],
        ..AccessChange::default()
    };
    change(&mut catalog, 1, removed).expect("removed");
    let access = catalog.access();
    assert_eq!((access.version, access.users.len(), access.roles.len()), (2, 0, 0));
}

#[test]
fn a_catalog_that_is_loaded_has_the_same_users_and_roles() {
    let catalog = founded(SUPPORTED);
    let command = Command::ChangeAccess { seen: 0, change: Box::new(created()) };
    let (batch, _) = catalog.evaluate(&command).expect("created");
    let pairs = batch.ops.into_iter().map(|op| match op {
        storage::KvOp::Put { key, value } => Ok((key, value)),
        storage::KvOp::Delete { .. } => panic!("nothing is deleted"),
    });
    let loaded = Catalog::load(pairs).expect("loads");
    assert_eq!(loaded.access().version, 1);
    assert_eq!(loaded.access().users.values().next().map(|found| found.as_ref()), Some(&user("ada")));
    assert_eq!(loaded.access().roles.values().next().map(|found| found.as_ref()), Some(&role("clerk")));
}

#[test]
fn a_change_is_refused_after_another_one_but_can_be_repeated() {
    let mut catalog = founded(SUPPORTED);
    change(&mut catalog, 0, created()).expect("created");
    change(&mut catalog, 0, created()).expect("repeated");
    assert_eq!(catalog.access().version, 1);
    let other = AccessChange { users: vec![user("bob")], ..AccessChange::default() };
    assert_eq!(change(&mut catalog, 0, other).expect_err("refused").code, Code::WRITE_CONFLICT);
}

#[test]
fn a_command_with_users_and_roles_survives_its_way_to_another_node() {
    let command = Command::ChangeAccess { seen: 3, change: Box::new(created()) };
    let bytes = base::cbor::encode(&command).expect("encodes");
    assert_eq!(base::cbor::decode::<Command>(&bytes).expect("decodes"), command);
}

#[test]
fn documents_have_mongodbs_fields_and_debug_output_has_no_keys() {
    let document = user("ada").to_document();
    let fields: Vec<&str> = document.keys().map(String::as_str).collect();
    let expected =
        ["_id", "userId", "user", "db", "credentials", "customData", "roles", "authenticationRestrictions"];
    assert_eq!(fields, expected);
    assert_eq!(document.get_document("customData").ok(), Some(&doc! { "$date": "not a date" }));
    let credentials = document.get_document("credentials").expect("there");
    let scram = credentials.get_document("SCRAM-SHA-256").expect("there");
    assert_eq!(scram.get_str("storedKey").ok(), Some("c3RvcmVk"));
    assert!(!format!("{:?}", user("ada")).contains("stored"));
}
