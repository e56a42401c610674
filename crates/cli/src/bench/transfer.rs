//! The workload `transfer`: transactions that move money between two accounts.
//!
//! The accounts are in two collections, and each transfer uses one account of each. So it writes to two shards, however
//! the collections are sharded. The fewer accounts there are, the more transfers conflict.

use std::time::Instant;

use bson::{Document, doc, rawdoc};
use client::{ClientError, ClientTransaction};
use rand::Rng;
use rand::rngs::StdRng;

use super::{Options, make_room};
use crate::collection::Collection;
use crate::execute;
use crate::failure::Failure;

/// The balance of a new account. Balances may become negative.
const OPENING_BALANCE: i64 = 1_000;
/// The largest amount of a transfer.
const AMOUNT_MAX: i64 = 100;

/// The accounts.
pub(super) struct Bank {
    collections: [Collection; 2],
    /// The number of accounts in each collection.
    accounts: i64,
}

impl Bank {
    /// The bank whose collections are named after `collection`.
    pub(super) fn new(collection: &Collection, accounts: u64) -> Bank {
        let collections = ["_checking", "_savings"].map(|ending| collection.sibling(ending));
        Bank { collections, accounts: accounts.div_ceil(2).cast_signed() }
    }

    /// Creates the accounts, unless an earlier run has left the same number of them.
    pub(super) async fn load(&self, options: &Options) -> Result<(), Failure> {
        for collection in &self.collections {
            let present = collection.count(Document::new()).await?;
            if present.cast_signed() == self.accounts && !options.drop {
                continue;
            }
            make_room(options, collection, present).await?;
            for first in (0..self.accounts).step_by(options.batch) {
                let numbers = (first..self.accounts).take(options.batch);
                let batch: Vec<_> =
                    numbers.map(|id| rawdoc! { "_id": id, "balance": OPENING_BALANCE }).collect();
                collection.insert(&batch, false).await?;
            }
        }
        Ok(())
    }

    /// Transfers a random amount between random accounts. After a transient error, it tries again at once, up to the time
    /// `until`. Returns the number of write conflicts.
    pub(super) async fn transfer(&self, random: &mut StdRng, until: Instant) -> Result<u64, ClientError> {
        let amount = random.random_range(1..=AMOUNT_MAX);
        let changes = [-amount, amount].map(|change| (random.random_range(0..self.accounts), change));
        let mut conflicts = 0;
        loop {
            match self.attempt(changes).await {
                Err(error) if error.is_transient_in_transaction() && Instant::now() <= until => {
                    conflicts += u64::from(error.code() == Some(base::Code::WRITE_CONFLICT));
                }
                ended => return ended.map(|()| conflicts),
            }
        }
    }

    async fn attempt(&self, changes: [(i64, i64); 2]) -> Result<(), ClientError> {
        let mut transaction = self.begin();
        for (collection, (account, change)) in self.collections.iter().zip(changes) {
            let update = doc! { "q": { "_id": account }, "u": { "$inc": { "balance": change } } };
            if let Err(error) =
                collection.run_in(&mut transaction, "update", doc! { "updates": [update] }).await
            {
                transaction.abort().await;
                return Err(error);
            }
        }
        transaction.commit().await
    }

    /// Fails if money has appeared or disappeared.
    pub(super) async fn check_sum(&self) -> Result<(), Failure> {
        let (mut transaction, mut sum) = (self.begin(), 0);
        for collection in &self.collections {
            let group = doc! { "$group": { "_id": null, "sum": { "$sum": "$balance" } } };
            let fields = doc! { "pipeline": [group], "cursor": {} };
            let reply = collection.run_in(&mut transaction, "aggregate", fields).await?;
            let rows = reply.get_document("cursor").and_then(|cursor| cursor.get_array("firstBatch"));
            let row = rows.ok().and_then(|rows| rows.first()?.as_document());
            sum += row.map_or(0, |row| execute::number(row, "sum"));
        }
        transaction.commit().await?;
        let expected = 2 * self.accounts * OPENING_BALANCE;
        match sum == expected {
            true => Ok(()),
            false => {
                Err(Failure::refused(format!("the sum of all accounts is {sum}, but must be {expected}")))
            }
        }
    }

    fn begin(&self) -> ClientTransaction {
        let [first, _] = &self.collections;
        first.client().transaction()
    }
}
