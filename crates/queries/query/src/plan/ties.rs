//! Whether a scan that provides a sort also has the order of its ties (`crate::ties`). Otherwise the executor sorts each group of them.

use document::Collation;
use document::sort::SortSpec;

use super::access::sort_direction;
use super::cost::Goal;
use super::{Access, IndexAccess, Plan};
use crate::read::ReadRequest;
use crate::ties::Ties;

impl IndexAccess {
    /// For a scan that provides this sort.
    pub(super) fn orders_ties(&self, sort: &SortSpec, ties: &Ties, collation: &Collation) -> bool {
        let index = self.scanned();
        let further = index.spec.key.iter().zip(&self.bounds).filter(|((path, _), bounds)| {
            !matches!(&bounds.0[..], [only] if only.is_point())
                && !sort.keys.iter().any(|(sorted, _)| sorted.is(path))
        });
        let mut further = further.map(|((path, _), _)| path).peekable();
        let has_none = further.peek().is_none();
        if has_none && (index.spec.options.unique || self.is_on_id()) {
            return true;
        }
        let has_further = || {
            let whole = SortSpec { keys: [&sort.keys[..], &ties.further.keys[..]].concat() };
            index.spec.options.collation() == collation
                && sort_direction(index, &self.bounds, 0, &whole, self.index.spec.is_plain())
                    == Some(self.direction)
        };
        let has_same_fields =
            ties.further.keys.iter().all(|(path, _)| further.next().is_some_and(|own| path.is(own)));
        self.direction == ties.direction
            && has_same_fields
            && further.next().is_none()
            && (has_none || has_further())
    }

    fn mixes_ties(&self, request: &ReadRequest) -> bool {
        let order = request.sort.as_ref().zip(request.ties.as_ref()).filter(|_| self.provides_sort);
        order.is_some_and(|(sort, ties)| !self.orders_ties(sort, ties, request.collation()))
    }
}

impl Goal<'_> {
    /// Whether a scan provides the sort, but not the order of its ties.
    pub(super) fn mixes_ties(&self, scan: &IndexAccess) -> bool {
        scan.mixes_ties(self.request)
    }
}

impl Plan {
    /// Whether each group of ties must be sorted.
    pub(crate) fn sorts_ties(&self, request: &ReadRequest) -> bool {
        !self.sort_needed && matches!(&self.access, Access::Index(scan) if scan.mixes_ties(request))
    }
}
