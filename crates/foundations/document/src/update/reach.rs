//! How deep an update writes into a document.
//!
//! `{$set: {a: {b: 1}}}` and `{$set: {"a.b": 1}}` may have the same result, but readers of change streams expect to see which
//! one it was. So `diff` looks into a changed value only if the update has written below it.

use smallvec::SmallVec;

use super::operator::Operator;
use super::tree::{Fields, Name, UpdateNode};
use super::{Form, Update};

/// How an update has written one value.
#[derive(Debug)]
pub enum Reach<'u> {
    /// As a whole.
    Whole,
    /// It has added elements to an array, perhaps at its end.
    Appended,
    /// It has computed the value, and any part may have stayed the same.
    Computed,
    /// It has written fields at any depth, and each array as a whole. A later undo needs the values that an undo has restored.
    Fields,
    /// It has written parts of it.
    Parts(Parts<'u>),
}

/// The operators below a value.
#[derive(Debug, Default)]
pub struct Parts<'u> {
    /// Those for fields and elements with a name.
    named: SmallVec<[&'u Fields; 1]>,
    /// Those for elements that depend on the document.
    positional: SmallVec<[&'u UpdateNode; 1]>,
    selects_elements: bool,
}

impl<'u> Parts<'u> {
    /// Whether `$[]` or `$[id]` selects the parts. MongoDB then shows the whole array if several elements have changed.
    pub(crate) fn selects_elements(&self) -> bool {
        self.selects_elements
    }

    fn add(&mut self, fields: &'u Fields) {
        self.named.push(fields);
        self.positional.extend(fields.positional.as_deref());
    }
}

impl Update {
    /// How it writes the document.
    pub fn reach(&self) -> Reach<'_> {
        match &self.form {
            Form::Replacement(_) => Reach::Whole,
            Form::Pipeline(_) => Reach::Computed,
            Form::Revert(_) => Reach::Fields,
            Form::Modifiers { modifiers, .. } => {
                let mut parts = Parts::default();
                parts.add(&modifiers.fields);
                Reach::Parts(parts)
            }
        }
    }
}

impl<'u> Reach<'u> {
    /// How the update has written a field or an element of this value.
    pub(crate) fn below(&self, name: &[u8]) -> Reach<'u> {
        let parts = match self {
            Reach::Whole | Reach::Appended => return Reach::Whole,
            Reach::Computed => return Reach::Computed,
            Reach::Fields => return Reach::Fields,
            Reach::Parts(parts) => parts,
        };
        let name = Name(String::from_utf8_lossy(name).into_owned());
        let named = parts.named.iter().filter_map(|fields| fields.named.get(&name));
        let mut below = Parts::default();
        for node in named.chain(parts.positional.iter().copied()) {
            match node {
                UpdateNode::Leaf(leaf) => match &leaf.operator {
                    Operator::Push(push) if push.appends() => return Reach::Appended,
                    Operator::AddToSet(_) => return Reach::Appended,
                    _ => return Reach::Whole,
                },
                UpdateNode::Fields(fields) => below.add(fields),
                UpdateNode::Elements(elements) => {
                    below.selects_elements = true;
                    below.positional.extend(elements.values());
                }
            }
        }
        Reach::Parts(below)
    }
}
