//! Sizes in options, variables and the configuration file: a number, with or without a unit.
//!
//! `KiB` to `TiB` are powers of 1,024, also without their last letters (`Mi`, `M`). `kB` to `TB` are powers of 1,000. Case does not
//! matter. Invariant: a number without a unit is in the unit of its option.

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// The unit of options that count mebibytes.
pub const MIB: u64 = 1 << 20;

/// The bytes of a size. `bare` are those of a number without a unit. Fails with a sentence.
pub fn parse_size(text: &str, bare: u64) -> Result<u64, String> {
    let trimmed = text.trim();
    let number = trimmed.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let wrong = || {
        format!(
            "'{text}' is no size: write a number with B, KiB, MiB, GiB, TiB, kB, MB, GB or TB, as in 256MiB"
        )
    };
    let unit = match trimmed[number.len()..].to_ascii_lowercase().as_bytes() {
        [] => bare,
        [b'b'] => 1,
        [prefix, rest @ ..] => {
            let power = (1..).zip(b"kmgt").find(|(_, known)| *known == prefix).ok_or_else(wrong)?.0;
            match rest {
                b"" | b"i" | b"ib" => 1_024_u64.pow(power),
                b"b" => 1_000_u64.pow(power),
                _ => return Err(wrong()),
            }
        }
    };
    let (whole, fraction) = number.trim_end().split_once('.').unwrap_or((number.trim_end(), ""));
    let digits: u128 = format!("{whole}{fraction}").parse().map_err(|_| wrong())?;
    // Part of a byte is a mistake, such as a forgotten unit.
    let scale = u32::try_from(fraction.len()).ok().filter(|places| *places == 0 || unit > 1);
    let scale = scale.and_then(|places| 10_u128.checked_pow(places)).ok_or_else(wrong)?;
    let bytes = digits.checked_mul(unit.into()).and_then(|scaled| u64::try_from(scaled / scale).ok());
    bytes.ok_or_else(|| format!("the size '{text}' is too large"))
}

/// A size in the configuration file: a number of bytes, or a string.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size(pub(crate) u64);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Size, D::Error> {
        deserializer.deserialize_any(SizeVisitor)
    }
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = Size;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a number of bytes, or a size such as \"256MiB\"")
    }

    fn visit_u64<E: Error>(self, bytes: u64) -> Result<Size, E> {
        Ok(Size(bytes))
    }

    fn visit_i64<E: Error>(self, bytes: i64) -> Result<Size, E> {
        self.visit_str(&bytes.to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Size, E> {
        parse_size(text, 1).map(Size).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_may_have_a_unit() {
        for (text, bytes) in [
            ("0", 0),
            ("18446744073709551615", u64::MAX),
            ("7B", 7),
            ("256MiB", 256 << 20),
            (" 1.5 gib ", 3 << 29),
            ("2Gi", 2 << 30),
            ("512m", 512 << 20),
            ("1TiB", 1 << 40),
            ("2kB", 2_000),
            ("0.5GB", 500_000_000),
        ] {
            assert_eq!(parse_size(text, 1), Ok(bytes), "{text}");
        }
        assert_eq!(
            ["20", "0.5", "1GiB"].map(|text| parse_size(text, MIB)),
            [Ok(20 << 20), Ok(1 << 19), Ok(1 << 30)]
        );
        for text in [
            "",
            "MiB",
            ".",
            "-1",
            "1.5",
            "1,5GiB",
            "1.2.3GiB",
            "1e9",
            "1 2",
            "1Mbit",
            "1PiB",
            "1\u{b5}B",
            "16777216TiB",
        ] {
            assert!(parse_size(text, 1).is_err(), "{text}");
        }
    }
}
