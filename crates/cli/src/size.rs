//! Sizes in the arguments and in the output of commands. `server::parse_size` has the units.

use std::ops::RangeInclusive;

pub(crate) use server::MIB;

/// Parses the value of an option whose numbers without a unit are bytes.
pub(crate) fn bytes(text: &str) -> Result<u64, String> {
    server::parse_size(text, 1)
}

/// Parses a size with limits. `bare` are the bytes of a number without a unit.
pub(crate) fn within(text: &str, bare: u64, limits: RangeInclusive<u64>) -> Result<u64, String> {
    let bytes = server::parse_size(text, bare)?;
    let [least, most] = [*limits.start(), *limits.end()]
        .map(|limit| if limit < 1 << 10 { format!("{limit} B") } else { shown(limit) });
    if limits.contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!("'{text}' is no size from {least} to {most}"))
    }
}

/// A size with one decimal place and a unit.
pub(crate) fn shown(bytes: u64) -> String {
    let (unit, shift) =
        [("GiB", 30), ("MiB", 20)].into_iter().find(|(_, shift)| bytes >> shift > 0).unwrap_or(("KiB", 10));
    format!("{:.1} {unit}", bytes as f64 / f64::from(1 << shift))
}
