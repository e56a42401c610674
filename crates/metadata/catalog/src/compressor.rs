//! The compressors that a collection or the cluster can choose (`docs/decisions/121-compressors.md`).
//!
//! Invariant: a choice keeps the name that the client has used, so that MongoDB accepts the options of a dump again.

use base::{Error, Result};
use bson::{Document, doc};
use serde::{Deserialize, Serialize};
use storage::Compressor;

/// A compressor as clients call it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompressorName {
    /// `lz4`.
    #[default]
    Lz4,
    /// `zstd`.
    Zstd,
    /// `none`.
    None,
    /// `snappy`, MongoDB's fast compressor. LZ4 takes its place.
    Snappy,
    /// `zlib`, MongoDB's other strong compressor. Zstandard takes its place.
    Zlib,
}

impl CompressorName {
    /// Fails with `BadValue` (2) for an unknown name.
    pub fn parse(name: &str) -> Result<CompressorName> {
        let all = [Self::Lz4, Self::Zstd, Self::None, Self::Snappy, Self::Zlib];
        all.into_iter().find(|known| known.as_str() == name).ok_or_else(|| {
            let known = all.map(Self::as_str).join(", ");
            Error::bad_value(format!("'{name}' is not a block compressor: choose one of {known}"))
        })
    }

    /// The name in commands.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
            Self::None => "none",
            Self::Snappy => "snappy",
            Self::Zlib => "zlib",
        }
    }

    /// What the store uses for it.
    pub fn compressor(self) -> Compressor {
        match self {
            Self::Lz4 | Self::Snappy => Compressor::Lz4,
            Self::Zstd | Self::Zlib => Compressor::Zstd,
            Self::None => Compressor::None,
        }
    }

    /// The value of the option `storageEngine` that chooses it.
    pub(crate) fn to_document(self) -> Document {
        doc! { "wiredTiger": { "configString": format!("block_compressor={}", self.as_str()) } }
    }
}

impl From<Compressor> for CompressorName {
    fn from(compressor: Compressor) -> CompressorName {
        match compressor {
            Compressor::Lz4 => Self::Lz4,
            Compressor::Zstd => Self::Zstd,
            Compressor::None => Self::None,
        }
    }
}
