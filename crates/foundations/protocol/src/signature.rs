//! The signature of `$clusterTime`, which says who has issued that time, and when.
//!
//! Drivers send the signature back unchanged, also to other servers. It proves nothing: as in MongoDB without authentication, a client can
//! make one up. Its `keyId` names the cluster. Its `hash` has the wall clock, and then zeros, which no signature of MongoDB has.

use document::Value;

/// The length of `hash`, which some drivers expect.
const HASH_BYTES: usize = 20;

/// The origin of a `$clusterTime` of PSDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The name of the cluster.
    pub cluster_key: i64,
    /// The wall clock of the node. Unlike the cluster time, it is not ahead after a restart.
    pub issued_ms: i64,
}

impl Signature {
    /// Reads the field `signature`. `None` for one of MongoDB, or of a release that names no cluster.
    #[inline]
    pub fn of(signature: Value<'_>) -> Option<Signature> {
        let signature = signature.as_document()?;
        let (Value::Binary { bytes, .. }, Value::Int64(cluster_key)) =
            (signature.get("hash")?, signature.get("keyId")?)
        else {
            return None;
        };
        let (issued, rest) = bytes.split_first_chunk()?;
        (cluster_key != 0 && rest == [0; HASH_BYTES - size_of::<i64>()])
            .then(|| Signature { cluster_key, issued_ms: i64::from_be_bytes(*issued) })
    }

    #[inline]
    pub(crate) fn hash(self) -> [u8; HASH_BYTES] {
        let mut hash = [0; HASH_BYTES];
        hash[..size_of::<i64>()].copy_from_slice(&self.issued_ms.to_be_bytes());
        hash
    }
}
