//! How the collections of a cluster are divided into shards, as a backup records it.
//!
//! The cluster's log has no reshards, so a backup notices them later. Always holds: a collection without an entry has never had more than
//! one shard, nor a choice of a placement key.

use std::collections::BTreeMap;

use base::CollectionId;
use bson::Bson;
use serde::{Deserialize, Serialize};

/// The shards of one collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Layout {
    id: i64,
    pub(crate) shards: i64,
    /// The balancer leaves it at least so many.
    pub(crate) shards_min: i64,
    pub(crate) placement_key: Option<String>,
    /// Whether an administrator has chosen that key, or that there is none.
    pub(crate) pinned: bool,
    /// The millisecond of the cluster's time since which it holds, if that is known.
    since: Option<i64>,
}

/// The layouts of all collections at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Layouts(BTreeMap<i64, Layout>);

impl Layouts {
    /// `None` if the value is no list of layouts.
    pub(crate) fn parse(list: &Bson) -> Option<Layouts> {
        let parse = |item: &Bson| {
            let layout: Layout =
                document::record::from_slice(document::DocBuf::encode(item.as_document()?).ok()?.bytes())
                    .ok()?;
            Some((layout.id, layout))
        };
        list.as_array()?.iter().map(parse).collect::<Option<_>>().map(Layouts)
    }

    pub(crate) fn encode(&self) -> Bson {
        let encode = |layout: &Layout| {
            document::DocBuf::from_validated(document::record::to_vec(layout).into()).to_document()
        };
        self.0.values().map(encode).collect()
    }

    pub(crate) fn of(&self, collection: CollectionId) -> Option<&Layout> {
        self.0.get(&collection.get().cast_signed())
    }

    /// Takes from a later record what it has. It keeps dropped collections, because an undo may bring them back.
    pub(crate) fn update(&mut self, later: Layouts) {
        self.0.extend(later.0);
    }

    /// Those that already held in a millisecond.
    pub(crate) fn begun_by(mut self, ms: i64) -> Layouts {
        self.0.retain(|_, layout| layout.since.is_some_and(|since| since <= ms));
        self
    }
}
