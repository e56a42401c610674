//! Vector search in segments.
