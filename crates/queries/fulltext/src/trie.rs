//! The first bytes of all terms of a field, as a trie in the cache.
//!
//! With two edits, an automaton rejects nothing before the third character. It would seek in every page of the dictionary, which
//! takes many times as long as this walk.

use segments::Result;

use crate::automaton::{Automaton, intersect};
use crate::dictionary::{FieldNumber, common_prefix};
use crate::reader::Reader;

/// Longer terms are completed from the dictionary.
const DEPTH: usize = 7;

/// The nodes of each depth, in the order of the terms.
#[derive(Default)]
struct Trie([Nodes; DEPTH]);

#[derive(Default)]
struct Nodes {
    labels: Vec<u8>,
    /// For each node: twice the index of its first child, plus one if it ends a term.
    links: Vec<u32>,
}

impl Trie {
    fn build(reader: &Reader<'_>, field: FieldNumber) -> Result<(Trie, usize)> {
        let (mut trie, mut previous, memory) = (Trie::default(), Vec::new(), reader.memory.clone());
        reader.scan(field, &(Vec::new()..vec![u8::MAX]), &mut |term, _| {
            let head = &term[..term.len().min(DEPTH)];
            for (depth, label) in head.iter().enumerate().skip(common_prefix(&previous, head)) {
                let link = 2 * trie.nodes_at(depth + 1) as u32 + u32::from(depth + 1 == term.len());
                trie.0[depth].labels.push(*label);
                trie.0[depth].links.push(link);
                memory.grow(size_of_val(label) + size_of_val(&link))?;
            }
            head.clone_into(&mut previous);
            Ok(())
        })?;
        for Nodes { labels, links } in &mut trie.0 {
            labels.shrink_to_fit();
            links.shrink_to_fit();
        }
        Ok((trie, size_of::<Trie>() + memory.used()))
    }

    fn nodes_at(&self, depth: usize) -> usize {
        self.0.get(depth).map_or(0, |nodes| nodes.labels.len())
    }
}

/// Visits the terms that an automaton accepts, except the empty one.
pub(crate) fn search<A: Automaton>(
    reader: &Reader<'_>,
    field: FieldNumber,
    automaton: &mut A,
    visit: &mut dyn FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let trie = reader.file().decoded(field.0.into(), || Trie::build(reader, field))?;
    // For each depth, the state before it and the siblings that are left.
    let (mut stack, mut term) = (vec![(automaton.start()?, 0..trie.nodes_at(0))], [0; DEPTH]);
    'nodes: while let Some((state, mut siblings)) = stack.pop() {
        let depth = stack.len();
        let Nodes { labels, links } = &trie.0[depth];
        while let Some(node) = siblings.next() {
            let Some(next) = automaton.step(state, labels[node])? else { continue };
            reader.cx.step(4)?;
            term[depth] = labels[node];
            if depth + 1 == DEPTH {
                intersect(reader, field, &term, automaton, Some(next), &mut |term, _| visit(term))?;
                continue;
            }
            if links[node] % 2 == 1 && automaton.accepts(next)? {
                visit(&term[..=depth])?;
            }
            let end = links.get(node + 1).map_or(trie.nodes_at(depth + 1), |link| *link as usize / 2);
            stack.extend([(state, siblings), (next, links[node] as usize / 2..end)]);
            continue 'nodes;
        }
    }
    Ok(())
}
