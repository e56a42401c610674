//! Reports the batches that pass between the operators of an explained pipeline, on a shard and at the router.
//!
//! The leaf is step 0, and each stage is the next step. Always holds: a tree without an [`Observer`] has none of these operators.

use std::fmt::Debug;
use std::sync::Arc;

use document::pipeline::Stage;
use document::pipeline::operator::{Apply, Context, Flow, NextBatch, Operator, Tree};

/// The most steps of a tree that are observed. Each takes room on the stack.
const STEPS_MAX: usize = 100;

/// Is told of each call of a step. It has the clock, which this crate does not read.
pub trait Observer: Debug + Send + Sync {
    /// The step is about to run for the first time, or to start again.
    fn reset(&self, step: usize);
    /// The step is asked for a batch.
    fn enter(&self, step: usize);
    /// The step has returned it.
    fn leave(&self, step: usize, rows: usize, flow: Flow);
}

/// Numbers the steps while a tree is put together. Without an observer, it adds nothing to the tree.
pub struct Steps {
    observer: Option<Arc<dyn Observer>>,
    next: usize,
}

impl Steps {
    /// Begins with the leaf.
    pub fn new(observer: Option<Arc<dyn Observer>>) -> Steps {
        Steps { observer, next: 0 }
    }

    /// Makes the root of a tree the next step.
    pub fn add<C: Context>(&mut self, tree: Tree<C>) -> Tree<C> {
        let Some(observer) = self.observer.clone() else { return tree };
        let step = self.next;
        observer.reset(step);
        self.next += 1;
        self.observer.take_if(|_| step + 1 == STEPS_MAX);
        Box::new(Observed { tree, observer, step })
    }

    /// Like [`Apply::tree`], with a step for each stage.
    pub fn apply<C: Context>(&mut self, mut tree: Tree<C>, mut stages: &[Stage]) -> Tree<C> {
        while self.observer.is_some()
            && let Some((first, later)) = stages.split_at_checked(1)
        {
            (tree, stages) = (self.add(Apply::tree(tree, first)), later);
        }
        Apply::tree(tree, stages)
    }
}

struct Observed<C: Context> {
    tree: Tree<C>,
    observer: Arc<dyn Observer>,
    step: usize,
}

impl<C: Context> Operator<C> for Observed<C> {
    fn next<'a>(&'a mut self, cx: &'a mut C, wanted: usize) -> NextBatch<'a, C> {
        Box::pin(async move {
            self.observer.enter(self.step);
            let (batch, flow) = self.tree.next(cx, wanted).await?;
            self.observer.leave(self.step, batch.len(), flow);
            Ok((batch, flow))
        })
    }

    fn suspend(&mut self) {
        self.tree.suspend();
    }
}
