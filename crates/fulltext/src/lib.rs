//! Full-text search in segments.
