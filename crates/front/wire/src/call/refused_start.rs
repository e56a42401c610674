//! The first statement of a transaction, if its token has expired.
//!
//! Drivers sign in again and repeat it on the same connection. But pymongo and the Node.js driver then leave `startTransaction` out,
//! because they have sent that once. So the connection remembers the statement.
//!
//! Always holds: only the same statement starts the transaction, so none can commit without its first statement.

use protocol::message::Request;
use ring::digest::{Context, Digest, SHA256};
use router::read_time::ReadAt;

use super::Call;
use crate::node::clients::Client;

/// The fields in which the repetition may differ.
const VOLATILE: [&[u8]; 4] = [b"$clusterTime", b"maxTimeMS", b"readConcern", b"startTransaction"];

/// Notes a request that has got error 391.
#[cold]
pub(super) fn remember(client: &Client, request: &Request) {
    if request.body.as_raw().get("startTransaction").is_some() {
        *client.refused_start.lock() = Some(digest(request));
    }
}

/// Lets a statement start its transaction, if it is the repetition.
pub(super) fn resume(call: &mut Call<'_>, request: &Request) {
    let ReadAt::Transaction(statement) = &mut call.context.at else { return };
    let refused = call.client.refused_start.lock().take();
    statement.starts |= call.spec.transactional
        && refused.is_some_and(|refused| refused.as_ref() == digest(request).as_ref());
}

/// It covers the session and the number of the transaction.
fn digest(request: &Request) -> Digest {
    let (mut context, mut elements) = (Context::new(&SHA256), request.body.as_raw().iter());
    while let Some(element) = elements.next_element() {
        if !VOLATILE.contains(&element.name) {
            [element.name, &[0, element.tag], element.value]
                .into_iter()
                .for_each(|part| context.update(part));
        }
    }
    for document in request.sequences.iter().flat_map(|sequence| &sequence.documents) {
        context.update(document.bytes());
    }
    context.finish()
}
