//! Which collections a client sees in the history, and what it may do with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{ActionSet, Authority, Securable, actions};
use base::{Code, CollectionId, Error, Namespace, Result};
use cluster::command::Scope;

use crate::changes::Watched;

/// What a client needs to see the statements of a collection, with their authors and values.
const SEE: ActionSet = actions("find psdbHistory");
/// What it needs to take them back, besides the actions of the writes that this takes.
const UNDO: ActionSet = actions("find psdbHistory psdbUndo");

/// See the module's comment.
#[derive(Clone)]
pub(super) struct Sight {
    pub(super) scope: Scope,
    authority: Option<Arc<Authority>>,
    /// The collections that an undo follows beyond the scope, because its statements have renamed them.
    pub(super) followed: BTreeSet<CollectionId>,
}

impl Sight {
    /// Fails with `Unauthorized` (13) if the scope is a collection that the client must not see.
    pub(super) fn new(scope: &Scope, authority: Option<Arc<Authority>>) -> Result<Sight> {
        let sight = Sight { scope: scope.clone(), authority, followed: BTreeSet::new() };
        if let Scope::Collection(name) = scope {
            sight.check(name, SEE)?;
        }
        Ok(sight)
    }

    /// Whether a collection is in the scope, and the client may see it. The writes that fill a temporary one belong to its rename.
    pub(super) fn sees(&self, name: &Namespace) -> bool {
        self.scope.includes(name) && !name.is_temporary() && self.may_see(name)
    }

    /// Like [`Sight::sees`], and includes the followed collections.
    pub(super) fn follows(&self, Watched { id, namespace, .. }: &Watched) -> bool {
        self.sees(namespace)
            || self.followed.contains(id) && !namespace.is_temporary() && self.may_see(namespace)
    }

    /// Whether the client may see a collection, in the scope or not.
    pub(super) fn may_see(&self, name: &Namespace) -> bool {
        self.allows(name, SEE)
    }

    /// Fails with `Unauthorized` (13) unless the client may undo in a collection with these further actions.
    pub(super) fn check_undo(&self, name: &Namespace, further: ActionSet) -> Result<()> {
        if !self.may_see(name) {
            let message = "not authorized to undo: a chosen statement has also written to a collection whose history you may not see";
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        self.check(name, UNDO.and(further))
    }

    fn check(&self, name: &Namespace, needed: ActionSet) -> Result<()> {
        if self.allows(name, needed) {
            return Ok(());
        }
        let message =
            format!("not authorized on {name}: this needs the actions {}", needed.names().join(", "));
        Err(Error::new(Code::UNAUTHORIZED, message))
    }

    fn allows(&self, name: &Namespace, needed: ActionSet) -> bool {
        let target = Securable::Collection(&name.database, &name.collection);
        self.authority.as_ref().is_none_or(|authority| authority.allows(target, needed))
    }
}
