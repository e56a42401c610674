//! Tells a reshard how far each session has come, with the command by which a build learns that.

use std::collections::BTreeMap;

use base::SessionId;
use bytes::Bytes;
use cluster::OperationContext;
use cluster::peer::{DirectoryCommand, DirectoryReply};
use cluster::resolve::ShardRef;

use super::Directory;
use super::build::SCANS_MAX;

/// No further pages are read beyond this many sessions, or this many pages.
const SESSIONS_MAX: usize = 200_000;
const PAGES_MAX: usize = 2_000;

impl Directory {
    /// For sessions, the highest transaction number in the retry records of these shards. It may lack sessions, and shards that fail.
    pub async fn newest_transactions(&self, shards: Vec<ShardRef>) -> BTreeMap<SessionId, i64> {
        let mut waiting =
            Vec::from_iter(shards.into_iter().map(|shard| (shard, DirectoryCommand::Sessions(Bytes::new()))));
        let (mut newest, mut pages) = (BTreeMap::new(), 0);
        while !waiting.is_empty() && newest.len() < SESSIONS_MAX && pages < PAGES_MAX {
            let asked = waiting.split_off(waiting.len().saturating_sub(SCANS_MAX));
            pages += asked.len();
            let replies = self.ask(&OperationContext::default(), &asked).await.unwrap_or_default();
            for (reply, (shard, _)) in replies.into_iter().zip(asked) {
                let DirectoryReply::Page(page) = reply else { continue };
                for (session, txn) in page.sessions {
                    newest.entry(session).and_modify(|known| *known = txn.max(*known)).or_insert(txn);
                }
                waiting.extend(
                    (!page.rest.is_empty()).then_some((shard, DirectoryCommand::Sessions(page.rest))),
                );
            }
        }
        newest
    }
}
