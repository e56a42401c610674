//! The file `identity.json`: to which node a data directory belongs, and which format it has.
//!
//! Invariant: the file has a spare among the saved files, which takes its place if it is damaged or missing. A node that knows
//! who it is can ask its cluster for everything else.

use std::path::Path;

use base::NodeId;
use serde::{Deserialize, Serialize};

use super::{saved, set_aside};
use crate::files::{PRIVATE_FILE, read_if_present, replace_file};
use crate::{Fault, FaultKind, Result};

pub(super) const IDENTITY_FILE: &str = "identity.json";
/// The name of the spare among the saved files.
pub(super) const SPARE: &str = "identity";

/// The version of a data directory. A program refuses a directory with a version that it does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Format(u32);

impl Format {
    /// Format 3 with encrypted files. Only a directory with a keyring has an encrypted format.
    const ENCRYPTED_EDITS: Format = Format(4);
    /// The format that the engines write. The keys of the store's blocks can share their prefixes.
    pub(super) const CURRENT: Format = Format(5);
    /// The same with encrypted files.
    const ENCRYPTED_CURRENT: Format = Format(6);
    /// The newest format that this program reads.
    const NEWEST: Format = Format::ENCRYPTED_CURRENT;

    pub(super) fn is_encrypted(self) -> bool {
        matches!(self, Format::ENCRYPTED_EDITS | Format::ENCRYPTED_CURRENT)
    }

    /// The same format with encrypted files.
    pub(super) fn encrypted(self) -> Format {
        if self < Format::CURRENT { Format::ENCRYPTED_EDITS } else { Format::ENCRYPTED_CURRENT }
    }
}

/// The owner of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The cluster's id: a UUID as text.
    pub cluster_id: String,
    /// The node's id within the cluster.
    pub node_id: NodeId,
}

/// The identity file's contents.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format_version: Format,
    #[serde(flatten)]
    identity: Identity,
    /// CRC-32 of the other fields, in hexadecimal.
    checksum: String,
}

/// The identity and the format of a directory; `None` for a new one. Restores the file or its spare if one is damaged.
pub(super) fn read(directory: &Path) -> Result<Option<(Identity, Format)>> {
    let path = directory.join(IDENTITY_FILE);
    let text = read_if_present(&path)?;
    let parsed = text.as_deref().map(|text| parse(directory, text)).transpose();
    let spare = saved::load(directory, SPARE);
    match (parsed, spare) {
        (Ok(Some(found)), spare) => {
            if spare.ok().flatten() != text {
                saved::save(directory, SPARE, text.as_deref().unwrap_or_default())?;
            }
            Ok(Some(found))
        }
        (Err(fault), _) if fault.kind != FaultKind::Corruption => Err(fault),
        (_, Ok(Some(spare))) => {
            let found = parse(directory, &spare)?;
            tracing::warn!(file = %path.display(), "the identity file is damaged or missing; its spare replaces it");
            set_aside::keep_file(directory, &path)?;
            replace_file(&path, &spare, PRIVATE_FILE)?;
            Ok(Some(found))
        }
        (Ok(None), Ok(None)) => Ok(None),
        (Err(fault), _) | (Ok(None), Err(fault)) => Err(fault),
    }
}

/// The identity in the file or in its spare, if one can be read. Restores nothing. Fails for a newer format.
pub(super) fn peek(directory: &Path) -> Result<Option<(Identity, Format)>> {
    let file = read_if_present(&directory.join(IDENTITY_FILE)).ok().flatten();
    let mut parsed =
        file.into_iter().chain(saved::peek(directory, SPARE)).map(|text| parse(directory, &text));
    let found =
        parsed.find(|parsed| !parsed.as_ref().is_err_and(|fault| fault.kind == FaultKind::Corruption));
    found.transpose()
}

/// Writes the file and its spare, durably.
pub(super) fn write(directory: &Path, identity: &Identity, format: Format) -> Result<()> {
    let file = IdentityFile {
        format_version: format,
        identity: identity.clone(),
        checksum: checksum(format, identity),
    };
    let text = serde_json::to_string_pretty(&file).expect("plain fields always encode") + "\n";
    replace_file(&directory.join(IDENTITY_FILE), text.as_bytes(), PRIVATE_FILE)?;
    saved::save(directory, SPARE, text.as_bytes())
}

fn parse(directory: &Path, text: &[u8]) -> Result<(Identity, Format)> {
    let damaged = |what: &str| {
        let path = directory.join(IDENTITY_FILE);
        Fault::corruption(format!("The identity file {} is damaged: {what}.", path.display()))
    };
    let any: serde_json::Value = serde_json::from_slice(text).map_err(|error| damaged(&error.to_string()))?;
    let version = any.get("format_version").and_then(serde_json::Value::as_u64);
    let version = version.ok_or_else(|| damaged("it has no format version"))?;
    let file = serde_json::from_value::<IdentityFile>(any);
    // One wrong bit in the version must not pass for a newer format.
    let fits = |file: &IdentityFile, format| file.checksum == checksum(format, &file.identity);
    let is_of_known_format =
        file.as_ref().is_ok_and(|file| (1..=Format::NEWEST.0).any(|known| fits(file, Format(known))));
    // A newer format may have other fields and another checksum.
    if version > u64::from(Format::NEWEST.0) && !is_of_known_format {
        return Err(Fault::directory(format!(
            "The data directory {} has format version {version}, written by a newer psdb; this one reads up to \
             version {}. Use the newer program.",
            directory.display(),
            Format::NEWEST.0
        )));
    }
    let file = file.map_err(|error| damaged(&error.to_string()))?;
    if !fits(&file, file.format_version) {
        return Err(damaged("its checksum does not match"));
    }
    Ok((file.identity, file.format_version))
}

fn checksum(format: Format, identity: &Identity) -> String {
    let text = format!("{} {} {}", format.0, identity.cluster_id, identity.node_id.get());
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}
