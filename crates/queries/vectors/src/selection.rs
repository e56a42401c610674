//! Answers a filter from the postings of a segment.
//!
//! Invariant: the selected rows include all that match. They include others only if the selection says that it is uncertain. That
//! happens when a key that was cut meets a collation, or an operand with the same start.

use std::ops::Range;

use bson::Bson;
use document::filter::{Comparison, InList, Node, Predicate};
use document::path::Path;
use document::{EvalContext, Kind, Value, key};
use segments::{Result, Segment};

use crate::postings::{KEY_BYTES_MAX, PostingsRun, RunReader, encode_key};

/// A filter in terms of keys.
pub(crate) enum Condition<'a> {
    All(Vec<Condition<'a>>),
    Not(Box<Condition<'a>>),
    /// A value of the filter field with this position passes one of the tests.
    Field(usize, Vec<Test<'a>>),
    /// Only the document can tell.
    Unknown,
}

/// What a range of keys means for a condition.
pub(crate) struct Test<'a> {
    keys: Range<Vec<u8>>,
    verdict: Verdict<'a>,
}

enum Verdict<'a> {
    Passes,
    Unknown,
    /// Each string is compared by the collation.
    Compared(Comparison, &'a Bson),
    Listed(&'a InList),
}

impl<'a> Condition<'a> {
    /// The most memory that [`Condition::new`] takes for a node.
    pub(crate) fn memory_bytes(node: &Node) -> usize {
        let own = 2 * size_of::<Condition<'_>>();
        own + match node {
            Node::And(nodes) | Node::Nor(nodes) | Node::Or(nodes) => {
                nodes.iter().map(Condition::memory_bytes).sum()
            }
            Node::Field { predicate, .. } => tests_bytes(predicate),
            _ => 0,
        }
    }

    pub(crate) fn new(node: &'a Node, fields: &[Path], cx: &EvalContext) -> Condition<'a> {
        let each = |nodes: &'a [Node]| nodes.iter().map(|node| Condition::new(node, fields, cx));
        let none = |nodes| Condition::All(each(nodes).map(Condition::negated).collect());
        match node {
            Node::True => Condition::All(Vec::new()),
            Node::False => Condition::All(Vec::new()).negated(),
            Node::And(nodes) => Condition::All(each(nodes).collect()),
            Node::Nor(nodes) => none(nodes),
            Node::Or(nodes) => none(nodes).negated(),
            Node::Field { path, predicate } => {
                let field = fields.iter().position(|field| field == path);
                field
                    .and_then(|field| Condition::of_field(field, predicate, cx))
                    .unwrap_or(Condition::Unknown)
            }
            _ => Condition::Unknown,
        }
    }

    pub(crate) fn is_always_true(&self) -> bool {
        matches!(self, Condition::All(all) if all.iter().all(Condition::is_always_true))
    }

    fn of_field(field: usize, predicate: &'a Predicate, cx: &EvalContext) -> Option<Condition<'a>> {
        let tests = match predicate {
            Predicate::Eq(operand) | Predicate::Ne(operand) => compare(Comparison::Eq, operand, cx)?,
            Predicate::Gt(operand) => compare(Comparison::Gt, operand, cx)?,
            Predicate::Gte(operand) => compare(Comparison::Gte, operand, cx)?,
            Predicate::Lt(operand) => compare(Comparison::Lt, operand, cx)?,
            Predicate::Lte(operand) => compare(Comparison::Lte, operand, cx)?,
            Predicate::In(list) if list.regexes().is_empty() => {
                let is_collated = |value: &Bson| value.as_str().is_some() && !cx.collation().is_simple();
                let mut tests = Vec::from_iter(
                    list.values()
                        .iter()
                        .any(is_collated)
                        .then(|| Test { keys: bracket(&Value::String("")), verdict: Verdict::Listed(list) }),
                );
                for value in list.values().iter().filter(|value| !is_collated(value)) {
                    tests.extend(compare(Comparison::Eq, value, cx)?);
                }
                tests
            }
            Predicate::Exists(_) => vec![passing(Vec::new()..vec![u8::MAX; 2])],
            Predicate::Type(types) if types.kinds() == [Kind::NULL] => vec![passing(bracket(&Value::Null))],
            Predicate::Not(inner) => {
                let inner = inner.iter().map(|inner| Condition::of_field(field, inner, cx));
                return Some(Condition::All(inner.collect::<Option<_>>()?).negated());
            }
            _ => return None,
        };
        let some = Condition::Field(field, tests);
        Some(if matches!(predicate, Predicate::Ne(_) | Predicate::Exists(false)) {
            some.negated()
        } else {
            some
        })
    }

    fn negated(self) -> Condition<'a> {
        match self {
            Condition::Not(inner) => *inner,
            other => Condition::Not(Box::new(other)),
        }
    }
}

/// The most memory of the tests of a predicate. Each has two keys.
fn tests_bytes(predicate: &Predicate) -> usize {
    let test = |value: &Bson| {
        size_of::<Test<'_>>() + 2 * (16 + value.as_str().map_or(0, |text| text.len().min(KEY_BYTES_MAX)))
    };
    match predicate {
        Predicate::Eq(value) | Predicate::Ne(value) => test(value),
        Predicate::Gt(value) | Predicate::Gte(value) | Predicate::Lt(value) | Predicate::Lte(value) => {
            2 * test(value)
        }
        Predicate::In(list) => list.values().iter().map(test).sum(),
        Predicate::Not(inner) => inner.iter().map(tests_bytes).sum(),
        _ => test(&Bson::Null),
    }
}

/// `None` for operands that the filter of a search cannot have.
fn compare<'a>(comparison: Comparison, operand: &'a Bson, cx: &EvalContext) -> Option<Vec<Test<'a>>> {
    let value = Value::from(operand);
    let (mut comparable, equal) = (bracket(&value), only(&value));
    match operand {
        Bson::String(_) if !cx.collation().is_simple() => {
            return Some(vec![Test { keys: comparable, verdict: Verdict::Compared(comparison, operand) }]);
        }
        // NaN has the lowest key of all numbers, but is comparable only with itself.
        Bson::Double(number) if number.is_nan() => comparable = equal.clone(),
        Bson::Double(_) | Bson::Int32(_) | Bson::Int64(_) => {
            comparable.start = only(&Value::Double(f64::NAN)).end
        }
        Bson::String(_) | Bson::Boolean(_) | Bson::DateTime(_) | Bson::ObjectId(_) | Bson::Binary(_) => {}
        _ => return None,
    }
    let unequal = match comparison {
        Comparison::Eq => None,
        Comparison::Gt | Comparison::Gte => Some(passing(equal.end.clone()..comparable.end)),
        Comparison::Lt | Comparison::Lte => Some(passing(comparable.start..equal.start.clone())),
    };
    let equal = match comparison {
        _ if equal.start.len() == KEY_BYTES_MAX => Some(Test { keys: equal, verdict: Verdict::Unknown }),
        Comparison::Gt | Comparison::Lt => None,
        _ => Some(passing(equal)),
    };
    Some(unequal.into_iter().chain(equal).collect())
}

fn passing<'a>(keys: Range<Vec<u8>>) -> Test<'a> {
    Test { keys, verdict: Verdict::Passes }
}

/// The range with the key of one value.
fn only(value: &Value<'_>) -> Range<Vec<u8>> {
    let mut key = Vec::new();
    encode_key(value, &mut key);
    let end = [&key[..], &[0]].concat();
    key..end
}

/// The keys of all values of the same type.
fn bracket(value: &Value<'_>) -> Range<Vec<u8>> {
    let rank = document::order::type_rank(value);
    vec![rank]..vec![rank + 1]
}

/// Evaluates conditions on one segment.
pub(crate) struct Selector<'a> {
    pub(crate) segment: &'a Segment,
    pub(crate) filters: &'a [Vec<PostingsRun>],
    pub(crate) cx: &'a EvalContext,
    /// Whether the postings have decided everything so far.
    pub(crate) is_certain: bool,
}

impl Selector<'_> {
    /// The words of a bitmap with the rows that match. Undecided rows count as `assumed`. Bits beyond the last row mean nothing.
    pub(crate) fn select(&mut self, condition: &Condition<'_>, assumed: bool) -> Result<Vec<u64>> {
        let count = self.segment.rows().div_ceil(64) as usize;
        self.cx.step(1 + count / 64)?;
        match condition {
            Condition::All(all) => {
                let Some((first, rest)) = all.split_first() else { return Ok(vec![u64::MAX; count]) };
                let mut words = self.select(first, assumed)?;
                let memory = self.cx.memory.clone();
                memory.grow(8 * count)?;
                for other in rest {
                    intersect(&mut words, &self.select(other, assumed)?);
                }
                Ok(words)
            }
            Condition::Not(inner) => {
                Ok(self.select(inner, !assumed)?.into_iter().map(|word| !word).collect())
            }
            Condition::Field(field, tests) => {
                let mut words = vec![0; count];
                for run in self.sound(self.filters.get(*field))? {
                    let bytes = run.extent.read(self.segment.file())?;
                    let (reader, words) =
                        self.sound(RunReader::new(run, &bytes).zip(words.get_mut(run.words.clone())))?;
                    tests.iter().try_for_each(|test| self.mark(test, assumed, &reader, words))?;
                }
                Ok(words)
            }
            Condition::Unknown => Ok(vec![if self.assume(assumed) { u64::MAX } else { 0 }; count]),
        }
    }

    fn mark(&mut self, test: &Test<'_>, assumed: bool, run: &RunReader<'_>, words: &mut [u64]) -> Result<()> {
        self.cx.step(8)?;
        let positions = self.sound(run.seek(&test.keys.start))?..self.sound(run.seek(&test.keys.end))?;
        if matches!(test.verdict, Verdict::Passes) {
            return self.sound(run.mark(positions, words));
        }
        let (collation, mut buffer) = (self.cx.collation(), Vec::new());
        for position in positions {
            self.cx.step(2)?;
            let whole = Some(self.sound(run.key(position))?).filter(|key| key.len() < KEY_BYTES_MAX);
            let text = whole.and_then(|key| key::decode_text(key, false, &mut buffer)).map(Value::String);
            let passes = match (&test.verdict, text) {
                (Verdict::Compared(comparison, operand), Some(text)) => {
                    comparison.holds(Some(&text), &Value::from(*operand), collation)
                }
                (Verdict::Listed(list), Some(text)) => list
                    .values()
                    .binary_search_by(|listed| collation.compare(&Value::from(listed), &text))
                    .is_ok(),
                _ => self.assume(assumed),
            };
            if passes {
                self.sound(run.mark(position..position + 1, words))?;
            }
        }
        Ok(())
    }

    fn assume(&mut self, assumed: bool) -> bool {
        self.is_certain = false;
        assumed
    }

    fn sound<T>(&self, read: Option<T>) -> Result<T> {
        read.ok_or_else(|| self.segment.file().damage("the postings of a filter field are invalid"))
    }
}

/// Keeps the bits that are in `other` too.
pub(crate) fn intersect(words: &mut Vec<u64>, other: &[u64]) {
    words.truncate(other.len());
    words.iter_mut().zip(other).for_each(|(word, other)| *word &= other);
}
