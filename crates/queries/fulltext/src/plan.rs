//! A query with its texts analyzed, its expansions chosen and its terms weighted. All segments run the same plan.
//!
//! Invariant: the clauses of a compound descend by their weights, and scores are added in that order. So rounding is the same in
//! every segment, and the clauses that pruning can skip are the last.

use std::rc::Rc;

use crate::bm25::Bm25;
use crate::field::{FieldName, Level};
use crate::pattern::Pattern;
use crate::query::{Aggregate, Compound, Condition};
use crate::scalar::TermRange;
use crate::score::Score;
use crate::words::Word;

pub(crate) enum Plan<'q> {
    Tokens(Rc<FieldName>, Tokens),
    Condition(&'q Condition),
    Compound(Compound<Plan<'q>>),
    Scored(Box<Plan<'q>>, &'q Score),
    Embedded(Box<Plan<'q>>, Level, Aggregate),
    /// An optional clause that the planner has added to rank exact matches first. It is not highlighted.
    Bonus(Box<Plan<'q>>),
}

/// What is sought in one field.
pub(crate) enum Tokens {
    Term(String, Bm25),
    Phrase { words: Vec<Word>, slop: u32, bm25: Bm25 },
    Pattern { prefix: &'static [u8], pattern: Rc<Pattern> },
    Between(TermRange),
}

impl<'q> Plan<'q> {
    pub(crate) fn any(optional: Vec<Plan<'q>>) -> Plan<'q> {
        Plan::compound(Compound { optional, ..Compound::default() })
    }

    pub(crate) fn all(required: Vec<Plan<'q>>) -> Plan<'q> {
        Plan::compound(Compound { required, ..Compound::default() })
    }

    /// The same matches. Those that `bonus` has too get its score on top.
    pub(crate) fn with_bonus(self, bonus: Plan<'q>) -> Plan<'q> {
        let optional = vec![Plan::Bonus(bonus.into())];
        Plan::compound(Compound { required: vec![self], optional, ..Compound::default() })
    }

    /// Lets none of its alternative terms and phrases weigh more than this.
    pub(crate) fn limit_weights(&mut self, weight_max: f32) {
        match self {
            Plan::Tokens(_, Tokens::Term(_, bm25) | Tokens::Phrase { bm25, .. }) => {
                bm25.weight = bm25.weight.min(weight_max)
            }
            Plan::Compound(clauses) => {
                clauses.optional.iter_mut().for_each(|clause| clause.limit_weights(weight_max))
            }
            _ => {}
        }
    }

    /// The result has a minimum of optional clauses only if it has no required ones.
    pub(crate) fn compound(clauses: Compound<Plan<'q>>) -> Plan<'q> {
        let Compound { mut required, mut optional, excluded, mut optional_min } = clauses;
        if optional_min > 0 && !required.is_empty() {
            required.push(Plan::compound(Compound { optional, optional_min, ..Compound::default() }));
            (optional, optional_min) = (Vec::new(), 0);
        }
        if optional_min <= 1 {
            if excluded.is_empty()
                && required.len() + optional.len() == 1
                && let Some(only) = required.pop().or_else(|| optional.pop())
            {
                return only;
            }
            for clause in std::mem::take(&mut optional) {
                match clause {
                    Plan::Compound(inner)
                        if inner.required.is_empty()
                            && inner.excluded.is_empty()
                            && inner.optional_min <= 1 =>
                    {
                        optional.extend(inner.optional)
                    }
                    other => optional.push(other),
                }
            }
        }
        for clauses in [&mut required, &mut optional] {
            clauses.sort_by_cached_key(|clause| !clause.weight().to_bits());
        }
        Plan::Compound(Compound { required, optional, excluded, optional_min })
    }

    /// About its highest score.
    fn weight(&self) -> f64 {
        match self {
            Plan::Tokens(_, Tokens::Term(_, bm25) | Tokens::Phrase { bm25, .. }) => bm25.weight.into(),
            Plan::Tokens(..) | Plan::Condition(_) => 1.0,
            Plan::Compound(clauses) => {
                clauses.required.iter().chain(&clauses.optional).map(Plan::weight).sum()
            }
            Plan::Scored(_, Score::Constant(constant)) => *constant,
            Plan::Scored(inner, Score::Boost(factor)) => inner.weight() * factor,
            Plan::Scored(_, Score::Function(..)) => f64::INFINITY,
            Plan::Embedded(inner, ..) | Plan::Bonus(inner) => inner.weight(),
        }
    }

    /// What it seeks, without what it excludes.
    pub(crate) fn sought(&self) -> Vec<(&FieldName, &Tokens)> {
        match self {
            Plan::Tokens(field, tokens) => vec![(field, tokens)],
            Plan::Condition(_) | Plan::Bonus(_) => Vec::new(),
            Plan::Compound(clauses) => {
                clauses.required.iter().chain(&clauses.optional).flat_map(Plan::sought).collect()
            }
            Plan::Scored(inner, _) | Plan::Embedded(inner, ..) => inner.sought(),
        }
    }
}
