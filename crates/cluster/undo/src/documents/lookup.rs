//! Reads the documents of steps, for the few purposes that need more than their changed fields.

use std::collections::{BTreeMap, BTreeSet};

use base::{Error, Result};
use catalog::CollectionState;
use cluster::OperationContext;
use cluster::command::{FindCommand, ReadSpec};
use document::{Collation, DocBuf, DocWriter, EvalContext, edit};
use futures::FutureExt;

use super::pages::{Pages, id_key};
use crate::history::History;
use crate::steps::forecast::Forecast;
use crate::steps::step::{Ordinal, Remedy, Step, active};

/// Gets a step with the current version of its document, and the one that the step leaves.
pub(super) type Visit<'a> = &'a mut (dyn FnMut(&Step, Option<&DocBuf>, Option<&DocBuf>) -> Result<()> + Send);

impl History {
    /// Visits steps of one collection, in any order. It leaves out those that no longer fit their documents, whose writes will fail.
    pub(super) async fn visit_versions(
        &self,
        cx: &OperationContext,
        steps: &[Step],
        visit: Visit<'_>,
    ) -> Result<()> {
        for step in steps {
            match &step.remedy {
                Remedy::Insert(old) => visit(step, None, Some(old))?,
                Remedy::Remove(current) => visit(step, Some(current), None)?,
                Remedy::Revert(_) => {}
            }
        }
        let context = self.cluster.contexts.for_read(cx, None, &ReadSpec::default());
        let mut found = |step: &Step, current: &DocBuf| {
            reverted(step, current, &context).map_or(Ok(()), |old| visit(step, Some(current), Some(&old)))
        };
        self.visit_stored(cx, steps, |step| matches!(step.remedy, Remedy::Revert(_)), &mut found).await
    }

    /// The steps of one collection whose documents are not what their events say.
    pub(super) async fn misfits(&self, cx: &OperationContext, steps: &[Step]) -> Result<BTreeSet<Ordinal>> {
        let expected = steps.iter().filter(|step| !matches!(step.remedy, Remedy::Insert(_)));
        let mut misfits = BTreeSet::from_iter(expected.map(|step| step.ordinal));
        let context = self.cluster.contexts.for_read(cx, None, &ReadSpec::default());
        let mut found = |step: &Step, current: &DocBuf| {
            let fits = matches!(&step.remedy, Remedy::Remove(own) if own == current)
                || reverted(step, current, &context).is_some();
            _ = if fits { misfits.remove(&step.ordinal) } else { misfits.insert(step.ordinal) };
            Ok(())
        };
        self.visit_stored(cx, steps, |_| true, &mut found).await.map(|()| misfits)
    }

    /// Visits each wanted step whose document exists.
    async fn visit_stored(
        &self,
        cx: &OperationContext,
        steps: &[Step],
        is_wanted: fn(&Step) -> bool,
        found: &mut (impl FnMut(&Step, &DocBuf) -> Result<()> + Send),
    ) -> Result<()> {
        let mut missing = BTreeMap::<_, Vec<_>>::new();
        for step in steps.iter().filter(|step| is_wanted(step)) {
            missing.entry(id_key(&step.key)?).or_default().push(step);
        }
        let cx = &OperationContext { reads: Default::default(), ..cx.clone() };
        let mut take = |missing: &mut BTreeMap<_, Vec<&Step>>, current: &DocBuf| {
            let Some(own) = missing.get_mut(&id_key(current)?) else { return Ok(()) };
            own.extract_if(.., |step| step.may_concern(current)).try_for_each(|step| found(step, current))
        };
        let (catalog, forecast) = (self.cluster.catalog.copy(), Forecast::default());
        let record = steps.first().and_then(|first| catalog.collection(first.collection));
        if let Some(dropped) = record.filter(|record| record.state != CollectionState::Active) {
            let mut pages = Pages::of_source(dropped, &forecast);
            while let Some(page) = pages.next_with(self, cx, &missing).await? {
                page.iter().try_for_each(|(_, current)| take(&mut missing, current))?;
            }
            return Ok(());
        }
        // A reply has only so many documents as fit into it.
        while let Some(first) = steps.first().filter(|_| !missing.is_empty()) {
            let filter = Some(with_ids(Vec::from_iter(missing.values().flatten().copied()))?);
            let read = ReadSpec { filter, collation: Some(Collation::default()), ..ReadSpec::default() };
            let namespace = active(&self.cluster.catalog.copy(), first.collection)?.namespace.clone();
            let find = FindCommand {
                single_batch: true,
                batch_size: Some(u32::MAX.into()),
                ..FindCommand::new(namespace, read)
            };
            let (reply, count) = (self.reads.find(cx, find).boxed().await?, missing.len());
            reply.batch.iter().try_for_each(|current| take(&mut missing, current))?;
            missing.retain(|_, own| !own.is_empty());
            if missing.len() == count {
                break;
            }
        }
        Ok(())
    }
}

fn reverted(step: &Step, current: &DocBuf, cx: &EvalContext) -> Option<DocBuf> {
    let Remedy::Revert(edits) = &step.remedy else { return None };
    edit::revert(current.as_raw(), edits, cx).ok()
}

fn with_ids(steps: Vec<&Step>) -> Result<DocBuf> {
    let mut out = DocWriter::with_capacity(32 * steps.len());
    let ids = |out: &mut DocWriter| {
        let ids = steps.iter().filter_map(|step| step.key.as_raw().get("_id"));
        ids.enumerate().for_each(|(at, id)| out.field(&at.to_string(), &id));
    };
    out.nested(b"_id", false, |out| out.nested(b"$in", true, ids));
    out.finish().ok_or_else(|| Error::bad_value("the ids of some documents are too large to be undone"))
}
