//! Samples of what the catalog stores.

use base::versions::SUPPORTED;

use super::{document, namespace};

/// A change of users and roles.
pub(super) fn access_change() -> catalog::Command {
    use catalog::access::{Credentials, Privilege, Resource, Restriction, ScramCredential};
    use catalog::{AccessChange, AccessName, RoleRecord, UserRecord};
    let binary =
        |bytes: &[u8]| bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: bytes.to_vec() };
    let credential = ScramCredential {
        iterations: 15_000,
        salt: binary(b"salt"),
        stored_key: binary(b"stored"),
        server_key: binary(b"server"),
    };
    let (ada, clerk) = (AccessName::new("shop", "ada"), AccessName::new("shop", "clerk"));
    let restriction = Restriction { client_source: vec!["::1".into()], server_address: Vec::new() };
    let user = UserRecord {
        name: ada.clone(),
        id: binary(&[7; 16]),
        credentials: Credentials { scram_sha_1: None, scram_sha_256: Some(credential) },
        roles: vec![clerk.clone()],
        custom_data: Some(binary(&[5, 0, 0, 0, 0])),
        restrictions: vec![restriction],
    };
    let orders = Resource::Collection { database: "shop".into(), collection: "orders".into() };
    let privileges = [orders, Resource::Cluster, Resource::Any]
        .map(|resource| Privilege { resource, actions: vec!["find".into()] });
    let role = RoleRecord {
        name: clerk.clone(),
        privileges: privileges.into(),
        roles: Vec::new(),
        restrictions: Vec::new(),
    };
    let change = AccessChange {
        users: vec![user],
        removed_users: vec![ada],
        roles: vec![role],
        removed_roles: vec![clerk],
    };
    catalog::Command::ChangeAccess { seen: 3, change: Box::new(change) }
}

pub(super) fn facts() -> catalog::NodeFacts {
    catalog::NodeFacts {
        name: "one".to_owned(),
        listen: "a:1".to_owned(),
        peer: "a:2".to_owned(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
        versions: SUPPORTED,
    }
}

pub(super) fn collection_options() -> catalog::CollectionOptions {
    let validation = catalog::Validation {
        validator: Some(document()),
        level: Some(catalog::ValidationLevel::Moderate),
        action: Some(catalog::ValidationAction::Warn),
    };
    let capped = Some(catalog::CappedLimits { size_bytes: 1 << 50, documents_max: Some(1) });
    catalog::CollectionOptions { capped, validation, ..catalog::CollectionOptions::default() }
}

/// The catalog's reply to the creation of a collection.
pub(super) fn created() -> catalog::Reply {
    let create = catalog::Command::CreateCollection {
        namespace: namespace(),
        uuid: [200; 16],
        options: collection_options(),
        sharding: None,
        drops_seen: 0,
    };
    let found = catalog::Command::Found { name: "shop".to_owned(), replication_factor: 3, node: facts() };
    let mut catalog = catalog::Catalog::default();
    let (changes, _) = catalog.evaluate(&found).expect("a new cluster");
    catalog.apply(&changes).expect("its own changes");
    catalog.evaluate(&create).expect("a new collection").1
}

/// The commands and the fields that are new in that version.
pub(super) fn of_version_27() -> [catalog::Command; 3] {
    [
        catalog::Command::SetPaired { shard: base::ShardId(3), is_paired: true },
        catalog::Command::HandOverSessions {
            handover: catalog::watermarks::Handover {
                namespace: namespace(),
                collection: base::CollectionId(7),
                shard: base::ShardId(3),
                epoch: base::Epoch(2),
                time: super::read_time().time,
                has_overflowed: false,
            },
            sessions: [(base::SessionId([5; 16]), i64::MAX)].into_iter().collect(),
        },
        catalog::Command::SetReplicationFactor { factor: 3, changes_seen: 2 }
            .stamped_with(Some(&super::changes::stamp()), &[base::CollectionId(7)]),
    ]
}
