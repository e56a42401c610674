//! The time at which a read sees the data.

use std::borrow::Cow;
use std::sync::Arc;

use base::{CollectionId, NodeId, Timestamp};
use catalog::Catalog;
use futures::channel::oneshot;
use futures::future::Shared;
use minicbor::{Decode, Encode};
use tokio::sync::OnceCell;

use crate::context::transaction::WriteBuffer;

/// At which time a read sees the data.
#[derive(Clone, Debug, Default)]
pub enum ReadAt {
    /// When each shard executes it.
    #[default]
    Now,
    /// At one time in all shards, which the router chooses if the client does not name one (read concern `snapshot`).
    Snapshot(Option<Timestamp>),
    /// At this time, which was chosen.
    Time(Arc<ReadTime>),
    /// In a transaction: at the time of its snapshot, with its own writes. The router replaces this by `Time`.
    Transaction(TransactionStatement),
}

/// The time up to which a read has every write. Unlike a snapshot, it may have later ones too (`cluster::cutoff`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cutoff {
    /// The read promises none.
    #[default]
    None,
    /// The router chooses one, at or after this time.
    Wanted(Timestamp),
    /// The router has chosen this one.
    At(Timestamp),
}

impl Cutoff {
    /// The time, if one was chosen.
    pub fn time(self) -> Option<Timestamp> {
        if let Cutoff::At(time) = self { Some(time) } else { None }
    }
}

/// The place of a statement in a transaction of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionStatement {
    /// The transaction's number (`txnNumber`).
    pub number: i64,
    /// Whether the statement starts the transaction.
    pub starts: bool,
}

impl ReadAt {
    /// What the transaction has written that reads or writes at this time.
    pub fn writes(&self) -> Option<&Arc<WriteBuffer>> {
        self.chosen()?.writes.as_ref()
    }

    /// The same without what the transaction writes from now on, for a cursor.
    pub fn for_cursor(&self) -> ReadAt {
        match self.writes() {
            Some(writes) => {
                let (writes, chosen) = (Some(Arc::new(writes.frozen())), self.chosen().cloned());
                chosen.map_or(ReadAt::Now, |chosen| ReadAt::Time(Arc::new(chosen.with_writes(writes))))
            }
            None => self.clone(),
        }
    }

    /// The time, unless the client has not asked for one.
    pub fn requested_time(&self) -> Option<Timestamp> {
        self.chosen().filter(|chosen| chosen.hidden.is_none()).map(|chosen| chosen.time)
    }

    /// The time that replies show: that of a client's snapshot, but not of a transaction.
    pub fn shown_time(&self) -> Option<Timestamp> {
        self.requested_time().filter(|_| self.writes().is_none())
    }

    /// The time, if one was chosen.
    pub fn time(&self) -> Option<Timestamp> {
        self.chosen().map(|chosen| chosen.time)
    }

    /// The time with what is known of it, if one was chosen.
    pub fn chosen(&self) -> Option<&Arc<ReadTime>> {
        match self {
            ReadAt::Time(chosen) => Some(chosen),
            ReadAt::Now | ReadAt::Snapshot(_) | ReadAt::Transaction(_) => None,
        }
    }
}

/// A time at which several reads see the cluster.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ReadTime {
    /// The time.
    #[n(0)]
    pub time: Timestamp,
    /// The nodes that did not answer when the time was chosen. Their clocks may have been ahead of it.
    #[n(1)]
    pub silent: Vec<NodeId>,
    /// The nodes that have promised the time. `None` if there is none.
    #[n(2)]
    pub promised: Option<Vec<NodeId>>,
    /// If the router has not read the catalog at this time: the nodes that have confirmed it. All others count as silent, because
    /// they may have replicas that the router does not know of.
    #[n(3)]
    pub confirmed: Option<Vec<NodeId>>,
    /// `Some` if the client has not asked for a snapshot. A cursor then keeps its view without the time.
    #[n(4)]
    pub hidden: Option<()>,
    /// Which collections it can read without the catalog's leader.
    #[cbor(skip)]
    pub names: Names,
    /// The answers of far nodes that the router has not waited for. Until they arrive, these are `silent`.
    #[cbor(skip)]
    pub late: Option<Shared<oneshot::Receiver<Vec<Opened>>>>,
    /// The catalog at this time, once it was read.
    #[cbor(skip)]
    pub catalog: OnceCell<Arc<Catalog>>,
    /// What the transaction has written that uses this time. `None` outside of transactions.
    #[cbor(skip)]
    pub writes: Option<Arc<WriteBuffer>>,
}

/// A node that has opened a time.
#[derive(Clone, Copy, Debug)]
pub struct Opened {
    /// The node.
    pub node: NodeId,
    /// Whether it has also promised the time.
    pub is_promised: bool,
}

/// Where a snapshot learns which collection has a name.
#[derive(Clone, Debug, Default)]
pub enum Names {
    /// In the catalog at its time.
    #[default]
    AtTheTime,
    /// It is a snapshot of only this collection.
    Only(CollectionId),
    /// In this earlier copy, because the catalog had no quorum. A drop or a rename is acknowledged only when the shards refuse
    /// the former name, so they vouch for it. Names that the copy lacks need the catalog.
    Copied(Arc<Catalog>),
}

impl ReadTime {
    /// A time that these nodes have not confirmed.
    pub fn new(time: Timestamp, silent: Vec<NodeId>) -> ReadTime {
        ReadTime {
            time,
            silent,
            promised: None,
            confirmed: None,
            hidden: None,
            names: Names::AtTheTime,
            late: None,
            catalog: OnceCell::new(),
            writes: None,
        }
    }

    /// Notes that a node has opened the time.
    pub fn note(&mut self, Opened { node, is_promised }: Opened) {
        self.silent.retain(|silent| *silent != node);
        self.confirmed.iter_mut().for_each(|confirmed| confirmed.push(node));
        if is_promised {
            self.promised.get_or_insert_default().push(node);
        }
    }

    /// The same time with the late answers, if they have arrived.
    pub fn as_known(&self) -> Cow<'_, ReadTime> {
        let Some(Ok(answers)) = self.late.clone().and_then(futures::FutureExt::now_or_never) else {
            return Cow::Borrowed(self);
        };
        let mut known = ReadTime { late: None, ..self.clone() };
        answers.into_iter().for_each(|opened| known.note(opened));
        Cow::Owned(known)
    }

    /// Whether every node that may have had a replica at this time has confirmed it.
    pub(crate) fn is_confirmed_by_all(&self) -> bool {
        self.silent.is_empty() && self.confirmed.is_none()
    }

    /// Those of these nodes that have not confirmed the time.
    pub(crate) fn unconfirmed<'n>(&self, nodes: impl Iterator<Item = &'n NodeId>) -> Vec<NodeId> {
        let is_unconfirmed = |node: &NodeId| {
            self.silent.contains(node)
                || self.confirmed.as_ref().is_some_and(|confirmed| !confirmed.contains(node))
        };
        nodes.copied().filter(is_unconfirmed).collect()
    }

    /// The same time for a transaction that has written this.
    pub fn with_writes(&self, writes: Option<Arc<WriteBuffer>>) -> ReadTime {
        ReadTime { writes, ..self.clone() }
    }
}
