//! Users and roles as the documents of MongoDB's `admin.system.users` and `admin.system.roles`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bson::{Binary, Bson, Document, doc};
use document::DocBuf;

use super::{
    AccessName, Credentials, Privilege, Resource, Restriction, RoleRecord, ScramCredential, UserRecord,
};

impl UserRecord {
    /// The document in `admin.system.users`.
    pub fn to_document(&self) -> Document {
        let mut document = doc! {
            "_id": self.name.document_id(),
            "userId": self.id.clone(),
            "user": &self.name.name,
            "db": &self.name.database,
            "credentials": self.credentials.to_document(),
        };
        document.extend(self.custom_data().map(|data| ("customData".to_owned(), Bson::Document(data))));
        document.insert("roles", role_documents(&self.roles));
        if !self.restrictions.is_empty() {
            document.insert("authenticationRestrictions", restriction_documents(&self.restrictions));
        }
        document
    }

    fn custom_data(&self) -> Option<Document> {
        // Not with serde, which would convert a field named `$date` to a date. `createUser` has validated the bytes.
        let bytes = self.custom_data.as_ref()?.bytes.clone();
        Some(DocBuf::from_validated(bytes.into()).to_document())
    }
}

impl Credentials {
    /// The field `credentials` of a user.
    fn to_document(&self) -> Document {
        let scram = [("SCRAM-SHA-1", &self.scram_sha_1), ("SCRAM-SHA-256", &self.scram_sha_256)];
        let scram = scram.into_iter().filter_map(|(name, credential)| {
            Some((name.to_owned(), Bson::Document(credential.as_ref()?.to_document())))
        });
        let found: Document = scram.collect();
        if found.is_empty() {
            doc! { "external": true }
        } else {
            found
        }
    }
}

impl ScramCredential {
    fn to_document(&self) -> Document {
        let text = |binary: &Binary| STANDARD.encode(&binary.bytes);
        doc! {
            "iterationCount": i32::try_from(self.iterations).unwrap_or(i32::MAX),
            "salt": text(&self.salt),
            "storedKey": text(&self.stored_key),
            "serverKey": text(&self.server_key),
        }
    }
}

impl RoleRecord {
    /// The document in `admin.system.roles`.
    pub fn to_document(&self) -> Document {
        let privileges: Vec<Document> = self.privileges.iter().map(Privilege::to_document).collect();
        let mut document = doc! {
            "_id": self.name.document_id(),
            "role": &self.name.name,
            "db": &self.name.database,
            "privileges": privileges,
            "roles": role_documents(&self.roles),
        };
        if !self.restrictions.is_empty() {
            document.insert("authenticationRestrictions", restriction_documents(&self.restrictions));
        }
        document
    }
}

impl AccessName {
    /// The `_id` of the documents of users and roles.
    fn document_id(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}

impl Privilege {
    /// `{resource, actions}`
    pub fn to_document(&self) -> Document {
        let resource = match &self.resource {
            Resource::Collection { database, collection } => {
                doc! { "db": database, "collection": collection }
            }
            Resource::Cluster => doc! { "cluster": true },
            Resource::Any => doc! { "anyResource": true },
        };
        doc! { "resource": resource, "actions": &self.actions }
    }
}

/// A list of `{role, db}`.
pub fn role_documents<'r>(roles: impl IntoIterator<Item = &'r AccessName>) -> Vec<Bson> {
    let document = |role: &AccessName| Bson::Document(doc! { "role": &role.name, "db": &role.database });
    roles.into_iter().map(document).collect()
}

/// A list of `{clientSource, serverAddress}`.
pub fn restriction_documents(restrictions: &[Restriction]) -> Vec<Bson> {
    let document = |restriction: &Restriction| {
        let lists =
            [("clientSource", &restriction.client_source), ("serverAddress", &restriction.server_address)];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        Bson::Document(lists.map(|(name, list)| (name.to_owned(), Bson::from(list.clone()))).collect())
    };
    restrictions.iter().map(document).collect()
}
