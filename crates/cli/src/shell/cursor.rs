//! A cursor of the shell: a request that methods can still change, and that is sent when its first document is needed.

use bson::{Bson, Document, doc};
use client::{ClientError, DocumentCursor};

use super::server::Server;
use crate::execute::Outcome;
use crate::request::{self, Answer, Request};

/// See the module's comment.
pub struct Cursor {
    pub(super) database: String,
    pub(super) request: Request,
    /// Set after `explain()` of a collection: the result is the plan, and not the documents.
    pub(super) verbosity: Option<String>,
    is_sent: bool,
    open: Option<Box<DocumentCursor>>,
    /// The document that `hasNext` has read.
    ahead: Option<Document>,
}

impl Cursor {
    pub(super) fn new(database: String, request: Request, verbosity: Option<String>) -> Cursor {
        Cursor { database, request, verbosity, is_sent: false, open: None, ahead: None }
    }

    /// Whether it stands for a sequence of documents that can be printed as they arrive.
    pub(super) fn is_stream(&self) -> bool {
        self.verbosity.is_none() && matches!(self.request.answer, Answer::Documents { .. })
    }

    /// Whether it stands for a finished value, as after `toArray` or `findOne`, which must not be read later.
    pub(super) fn is_result(&self) -> bool {
        self.verbosity.is_some() || self.request.answer != Answer::Documents { all: false }
    }

    /// Whether its pipeline ends with a stage that writes.
    pub(super) fn writes(&self) -> bool {
        let last =
            self.request.command.get_array("pipeline").ok().and_then(|stages| stages.last()?.as_document());
        last.is_some_and(|stage| stage.contains_key("$out") || stage.contains_key("$merge"))
    }

    /// Sets a field of the command. Returns false if the command was sent already.
    pub(super) fn set(&mut self, field: &str, value: Bson) -> bool {
        match (self.request.command.get_array_mut("pipeline"), field) {
            _ if self.is_sent => return false,
            (Ok(stages), "sort" | "skip" | "limit") => {
                stages.push(doc! { format!("${field}"): value }.into())
            }
            (Ok(stages), "projection") => stages.push(doc! { "$project": value }.into()),
            (Ok(_), "batchSize") => drop(self.request.command.insert("cursor", doc! { "batchSize": value })),
            _ => drop(self.request.command.insert(field, value)),
        }
        true
    }

    /// The `count` of the documents that a `find` matches. `None` for other commands.
    pub(super) fn count(&self, is_limited: bool) -> Option<Request> {
        let command = &self.request.command;
        let applies = |name: &str| match name {
            "skip" | "limit" => is_limited,
            _ => matches!(name, "hint" | "collation" | "maxTimeMS" | "readConcern"),
        };
        let options = command.clone().into_iter().filter(|(name, _)| applies(name)).collect();
        let filter = command.get_document("filter").cloned().unwrap_or_default();
        Some(request::count(command.get_str("find").ok()?, filter, options))
    }

    /// The next document, or `None` at the end.
    pub async fn next(&mut self, server: &dyn Server) -> Result<Option<Document>, ClientError> {
        self.has_next(server).await?;
        Ok(self.ahead.take())
    }

    pub(super) async fn has_next(&mut self, server: &dyn Server) -> Result<bool, ClientError> {
        if !std::mem::replace(&mut self.is_sent, true) {
            let mut request = self.request.clone();
            request.answer = Answer::Documents { all: request.answer != Answer::Documents { all: false } };
            if let Outcome::Cursor(open) = server.send(&self.database, request).await? {
                self.open = Some(open);
            }
        }
        if let (None, Some(open)) = (&self.ahead, &mut self.open) {
            self.ahead = open.next().await?;
        }
        Ok(self.ahead.is_some())
    }

    /// Whether there may be more documents, as far as that is known without the server.
    pub(super) fn has_more(&self) -> bool {
        !self.is_sent || self.ahead.is_some() || self.open.as_ref().is_some_and(|open| open.has_more())
    }

    pub(super) async fn close(&mut self) {
        (self.is_sent, self.ahead) = (true, None);
        if let Some(open) = self.open.take() {
            open.close().await;
        }
    }

    /// What the cursor stands for, with all remaining documents.
    pub(super) async fn finish(&mut self, server: &dyn Server) -> Result<Outcome, ClientError> {
        if let Some(verbosity) = &self.verbosity {
            return server.send(&self.database, self.request.clone().explained(verbosity)).await;
        }
        if !self.is_sent && !self.is_stream() {
            self.is_sent = true;
            return server.send(&self.database, self.request.clone()).await;
        }
        let mut documents = Vec::new();
        while let Some(document) = self.next(server).await? {
            documents.push(document);
        }
        Ok(match self.request.answer {
            Answer::Table => Outcome::Table(documents),
            _ => Outcome::Value(documents.into()),
        })
    }
}
