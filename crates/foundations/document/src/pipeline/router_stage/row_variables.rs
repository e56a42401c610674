//! `let` of a stage: variables that are computed from each row, for the pipeline within the stage.

use base::Result;
use bson::Bson;

use crate::context::{EvalContext, Variables};
use crate::expression::{Expression, check_variable_name};
use crate::value::DocRef;

/// The variables of a stage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RowVariables {
    variables: Vec<(String, Expression)>,
}

impl RowVariables {
    /// Parses the document of names and expressions. An expression can use the variables of the enclosing pipeline, but
    /// not the others of the same document.
    pub(crate) fn parse(document: DocRef<'_>, outer: &Variables) -> Result<RowVariables> {
        let mut variables = Vec::new();
        for (name, value) in document.iter() {
            check_variable_name(name)?;
            let value = outer.folding.failing_late(|| Expression::parse(&value, outer))?;
            variables.push((name.to_owned(), value));
        }
        Ok(RowVariables { variables })
    }

    /// Adds a variable.
    pub(crate) fn push(&mut self, name: &str, value: Expression) {
        self.variables.push((name.to_owned(), value));
    }

    /// Whether the variable is defined here.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.variables.iter().any(|(known, _)| known == name)
    }

    /// The names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.variables.iter().map(|(name, _)| name.as_str())
    }

    /// The expressions.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.variables.iter().map(|(_, expression)| expression)
    }

    /// Defines the variables without values, to check the pipeline that uses them.
    pub(crate) fn declare(&self, variables: &mut Variables) {
        self.names().for_each(|name| variables.declare(name));
    }

    /// Computes the variables for a row and defines them in addition to those of the enclosing pipeline. A missing value
    /// is undefined.
    pub fn define(&self, row: DocRef<'_>, variables: &mut Variables, cx: &EvalContext) -> Result<()> {
        for (name, expression) in &self.variables {
            variables.insert(name, expression.evaluate(row, cx)?.unwrap_or(Bson::Undefined));
        }
        Ok(())
    }
}
