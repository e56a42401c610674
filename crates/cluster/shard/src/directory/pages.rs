//! The pages of keys that this node has scanned lately. After a reshard all nodes build tables at the same time, and share one scan.
//!
//! Always holds: the view of a page was opened in its term, and after the last barrier that its shard has passed on this node. So it
//! is as good as a new view for every build that may ask.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{IndexId, ShardId, Term};
use bytes::Bytes;
use cluster::peer::DirectoryPage;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// Each takes at most 512 KiB.
const PAGES_MAX: usize = 32;

/// A page with all of its hashes, in ascending order.
pub(super) struct Page {
    scan: (ShardId, Term, IndexId),
    from: Bytes,
    /// Set by the first request for it.
    pub(super) content: OnceCell<DirectoryPage>,
}

/// The oldest first.
#[derive(Default)]
pub(super) struct RecentPages(Mutex<VecDeque<Arc<Page>>>);

impl RecentPages {
    /// A page that begins at an entry, or a scanned one that contains it. So builds that have begun apart fall into step.
    pub(super) fn at(&self, scan: (ShardId, Term, IndexId), from: &Bytes) -> Arc<Page> {
        let reaches = |content: &DirectoryPage| content.rest.is_empty() || *from < content.rest;
        let has =
            |page: &Page| page.from == *from || page.from < *from && page.content.get().is_some_and(reaches);
        let mut pages = self.0.lock();
        if let Some(page) = pages.iter().rfind(|page| page.scan == scan && has(page)) {
            return Arc::clone(page);
        }
        if pages.len() == PAGES_MAX {
            pages.pop_front();
        }
        let page = Arc::new(Page { scan, from: Bytes::copy_from_slice(from), content: OnceCell::new() });
        pages.push_back(Arc::clone(&page));
        page
    }

    pub(super) fn forget(&self, shard: ShardId) {
        self.0.lock().retain(|page| page.scan.0 != shard);
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_serves_its_entries_until_a_barrier_or_a_new_term() {
        let (pages, shard) = (RecentPages::default(), ShardId(1));
        let at = |term, from: &'static str| pages.at((shard, Term(term), IndexId(1)), &Bytes::from(from));
        let content = DirectoryPage { rest: "d".into(), ..DirectoryPage::default() };
        at(1, "b").content.set(content).expect("is new");
        assert_eq!(
            ["a", "b", "c", "d"].map(|from| at(1, from).content.initialized()),
            [false, true, true, false]
        );
        assert!(!at(2, "b").content.initialized());
        pages.forget(shard);
        assert!(!at(1, "b").content.initialized());
    }
}
