//! The interface of searches. It accepts each definition, and refuses each search.
#![allow(missing_docs)]

use document::metadata::Metadata;
use document::{DocBuf, DocRef, EvalContext};
use minicbor::{Decode, Encode};
use segments::{Builder, Output, Result, Snapshot};

pub const FORMAT: u32 = 0;
#[derive(Debug)]
pub struct Definition;
#[derive(Debug)]
pub struct Search(std::convert::Infallible);
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Synonyms {}
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Statistics {}
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct Totals {}
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    pub after: Option<&'a [u8]>,
    pub limit: usize,
    pub wants_totals: bool,
}
#[derive(Clone, Debug)]
pub struct Hit {
    pub rank: Vec<u8>,
    pub score: f32,
    pub segment: usize,
    pub key: bytes::Bytes,
}
#[derive(Clone, Debug, Default)]
pub struct Found {
    pub hits: Vec<Hit>,
    pub totals: Totals,
}
impl Statistics {
    pub fn merge(&mut self, _: Statistics) {}
}
impl Totals {
    pub fn merge(&mut self, _: Totals) {}
}
impl Definition {
    pub fn parse(_: DocRef<'_>) -> base::Result<Definition> {
        Ok(Definition)
    }
    pub fn synonym_collection(&self, _: &str) -> Option<&str> {
        None
    }
}
impl segments::Kind for Definition {
    fn reads(&self, _: &str) -> bool {
        false
    }
    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(Definition)
    }
}
impl Builder for Definition {
    fn add(&mut self, _: DocRef<'_>, _: &mut Output) -> Result<()> {
        Ok(())
    }
    fn is_full(&self) -> bool {
        false
    }
    fn finish(self: Box<Self>, _: &mut Output) -> Result<()> {
        Ok(())
    }
}
impl Search {
    pub fn parse(_: &Definition, _: DocRef<'_>) -> base::Result<Search> {
        Err(base::Error::bad_value("$search has no operators"))
    }
    pub fn synonym_mappings(&self) -> Vec<String> {
        match self.0 {}
    }
    pub fn add_synonyms(&self, _: &Definition, _: &str, _: DocRef<'_>, _: &mut Synonyms) -> base::Result<()> {
        match self.0 {}
    }
    pub fn needs_statistics(&self) -> bool {
        match self.0 {}
    }
    pub fn statistics(
        &self,
        _: &Definition,
        _: &Synonyms,
        _: &Snapshot,
        _: &EvalContext,
    ) -> Result<Statistics> {
        match self.0 {}
    }
    pub fn run(
        &self,
        _: &Definition,
        _: &Synonyms,
        _: &Statistics,
        _: &Snapshot,
        _: Page<'_>,
        _: &EvalContext,
    ) -> Result<Found> {
        match self.0 {}
    }
    pub fn meta(&self, _: Totals) -> bson::Document {
        match self.0 {}
    }
    pub fn present(
        &self,
        _: &Definition,
        _: &Synonyms,
        _: &Statistics,
        _: DocBuf,
        _: &[u8],
        _: f32,
        _: &EvalContext,
    ) -> base::Result<(DocBuf, Metadata)> {
        match self.0 {}
    }
}
