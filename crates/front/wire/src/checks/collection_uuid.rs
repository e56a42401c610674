//! `collectionUUID`: a command that has it fails if the collection is not the one with this UUID, because it was dropped or
//! renamed after the client looked it up.

use base::{Code, Error, Namespace, Result};
use bson::{Binary, Bson, doc, spec::BinarySubtype};
use document::{DocBuf, Value};

use crate::call::Call;

/// Fails with `CollectionUUIDMismatch` (361), with the name of the collection that has the UUID in the details.
pub(crate) async fn check(call: &Call<'_>) -> Result<()> {
    let uuid = match call.fields.value("collectionUUID") {
        None => return Ok(()),
        Some(Value::Binary { subtype: 4, bytes }) => <[u8; 16]>::try_from(bytes).map_err(|_| {
            Error::new(Code::INVALID_UUID, "uuid must be a 16-byte binary field with UUID (4) subtype")
        })?,
        Some(_) => {
            let message =
                format!("BSON field '{}.collectionUUID' must be a UUID (binary subtype 4)", call.spec.name);
            return Err(Error::type_mismatch(message));
        }
    };
    let expected = match call.target.decode() {
        // These commands name the database, too.
        Some(Value::String(name)) if call.spec.admin_only => Namespace::parse(name)?,
        name => call.namespace_of(name)?,
    };
    let collections = call.state.backend.list_collections(&call.context, &expected.database).await?;
    let actual = collections.into_iter().find(|found| found.view.is_none() && found.uuid == uuid);
    let actual = actual.map(|found| found.name);
    if actual.as_ref() == Some(&expected.collection) {
        return Ok(());
    }
    let details = doc! {
        "db": expected.database,
        "collectionUUID": Binary { subtype: BinarySubtype::Uuid, bytes: uuid.to_vec() },
        "expectedCollection": expected.collection,
        "actualCollection": actual.map_or(Bson::Null, Bson::String),
    };
    let error = Error::new(Code::COLLECTION_UUID_MISMATCH, "Collection UUID does not match that specified");
    Err(error.with_details(DocBuf::encode(&details)?.bytes().to_vec()))
}
