//! Which collections a client sees in the history, and what it may do with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::{ActionSet, Authority, Securable, actions};
use base::{Code, CollectionId, Error, Namespace, Result, StatementId, Timestamp};
use catalog::Settings;
use cluster::OperationContext;
use cluster::command::Scope;
use coordinator::changes::{Horizons, Losses, PastEvent, Watched};

use crate::history::History;

/// What a client needs to see the statements of a collection, with their authors and values.
const SEE: ActionSet = actions("find psdbHistory");
/// What it needs to take them back, besides the actions of the writes that this takes.
const UNDO: ActionSet = actions("find psdbHistory psdbUndo");

const HIDDEN: &str = "a collection that you may not see";

/// A client's scope and privileges in the history.
#[derive(Clone)]
pub(crate) struct Sight {
    pub(crate) scope: Scope,
    authority: Option<Arc<Authority>>,
    /// The collections that an undo follows beyond the scope, because its statements have renamed them.
    pub(crate) followed: BTreeSet<CollectionId>,
    /// For an undo: they say which collections only a migration may write to.
    pub(crate) settings: Arc<Settings>,
    horizons: Arc<Horizons>,
}

impl History {
    /// The sight of a client that reads the history. Fails like [`Sight::new`].
    pub(crate) async fn sight(
        &self,
        cx: &OperationContext,
        scope: &Scope,
        authority: Option<Arc<Authority>>,
    ) -> Result<Sight> {
        let sight = Sight::new(scope, authority)?;
        if sight.authority.is_some() {
            self.cluster.catalog.now().await?;
        }
        Ok(Sight { horizons: Arc::new(self.changes.horizons(cx, Timestamp::default()).await?), ..sight })
    }
}

impl Sight {
    /// Fails with `Unauthorized` (13) if the scope is a collection that the client must not see.
    pub(crate) fn new(scope: &Scope, authority: Option<Arc<Authority>>) -> Result<Sight> {
        let sight = Sight {
            scope: scope.clone(),
            authority,
            followed: BTreeSet::new(),
            settings: Arc::default(),
            horizons: Arc::default(),
        };
        if let Scope::Collection(name) = scope {
            sight.check(name, SEE)?;
        }
        Ok(sight)
    }

    /// Whether a collection is in the scope, and the client may see it. The writes that fill a temporary one belong to its rename.
    pub(crate) fn sees(&self, name: &Namespace) -> bool {
        self.scope.includes(name) && !name.is_temporary() && self.may_see(name)
    }

    /// Like [`Sight::sees`], and includes the followed collections.
    pub(crate) fn follows(&self, Watched { id, namespace, .. }: &Watched) -> bool {
        self.sees(namespace)
            || self.followed.contains(id) && !namespace.is_temporary() && self.may_see(namespace)
    }

    /// Whether the client may see a collection, in the scope or not.
    pub(crate) fn may_see(&self, name: &Namespace) -> bool {
        self.allows(name, SEE)
    }

    /// The name of a collection for a message.
    pub(crate) fn shown(&self, name: &Namespace) -> String {
        if self.may_see(name) { name.full_name() } else { HIDDEN.to_owned() }
    }

    /// Whether the client may know what has happened to a collection at that time.
    pub(crate) fn knows(&self, name: &Namespace, time: Timestamp) -> bool {
        self.may_see(name) && !self.is_former(name, time)
    }

    /// The statement that has changed a collection at that time, and the collection, for a message.
    pub(crate) fn shown_change(
        &self,
        statement: Option<StatementId>,
        name: &Namespace,
        time: Timestamp,
    ) -> (String, String) {
        match statement {
            _ if !self.knows(name, time) => ("a statement".to_owned(), HIDDEN.to_owned()),
            Some(id) => (format!("the statement {id}"), name.full_name()),
            None => ("a command without a history".to_owned(), name.full_name()),
        }
    }

    /// Whether the name has belonged to a former owner of its database at that time.
    pub(crate) fn is_former(&self, name: &Namespace, time: Timestamp) -> bool {
        self.horizons.hides(&name.database, time)
    }

    pub(crate) fn is_former_event(&self, past: &PastEvent) -> bool {
        self.is_former(&past.collection.namespace, past.logged.position.time)
    }

    /// Leaves out what a former owner has lost.
    pub(crate) fn own_losses(&self, mut losses: Losses) -> Losses {
        losses.collections.retain(|_, (collection, until)| !self.is_former(&collection.namespace, *until));
        losses
    }

    /// Fails with `Unauthorized` (13) unless the client may undo in a collection with these further actions.
    pub(crate) fn check_undo(&self, name: &Namespace, further: ActionSet) -> Result<()> {
        if !self.may_see(name) {
            let message = "not authorized to undo: a chosen statement has also written to a collection whose history you may not see";
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        self.check(name, UNDO.and(further))?;
        self.settings.migrated().check(name)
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
