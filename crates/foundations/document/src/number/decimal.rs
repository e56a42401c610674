//! Decimal128 arithmetic: exact on big integers, then rounded once to 34 digits, half to even.
//!
//! Only `arithmetic` and `summation` call it. Exact results keep the standard's preferred exponent (1.0 + 2.00 is
//! 3.00). Reference: IEEE 754-2008, clause 5.
//!
//! Invariant: no operation fails. A result that cannot be represented becomes infinity, zero or NaN.

use std::str::FromStr;

use bigdecimal::BigDecimal;
use num_bigint::{BigInt, BigUint, Sign};

use super::{DIGITS_MAX, Decimal, EXPONENT_BIAS, truncate_to_double};

const EXPONENT_MIN: i64 = -(EXPONENT_BIAS as i64);
const EXPONENT_MAX: i64 = 6111;
/// If the exponents differ by more than this, the smaller operand of an addition only affects rounding.
const ALIGNMENT_MAX: i64 = 3 * DIGITS_MAX as i64;

/// Longest text that is parsed as a decimal, in bytes.
const TEXT_BYTES_MAX: usize = 20_000;
/// Largest exponent in a text that is parsed as a decimal.
const TEXT_EXPONENT_MAX: u64 = 100_000;

/// How a quotient by a power of ten is rounded to an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rounding {
    /// To the nearest, ties to the even neighbour.
    HalfEven,
    /// Towards zero.
    Truncate,
    /// Towards minus infinity.
    Floor,
    /// Towards infinity.
    Ceiling,
}

impl Decimal {
    pub(crate) const ZERO: Decimal = Decimal::Finite { negative: false, coefficient: 0, exponent: 0 };
    pub(crate) const NAN: Decimal = Decimal::NaN { negative: false };

    /// The 128 bits.
    pub fn to_bson(self) -> bson::Decimal128 {
        let (negative, bits) = match self {
            Decimal::NaN { negative } => (negative, 0x1F << 122),
            Decimal::Infinity { negative } => (negative, 0x1E << 122),
            Decimal::Finite { negative, coefficient, exponent } => {
                let biased = u128::try_from(exponent + EXPONENT_BIAS).unwrap_or(0);
                (negative, (biased << 113) | coefficient)
            }
        };
        bson::Decimal128::from_bytes((bits | (u128::from(negative) << 127)).to_le_bytes())
    }

    pub(crate) fn of_int(int: i64) -> Decimal {
        Decimal::Finite { negative: int < 0, coefficient: u128::from(int.unsigned_abs()), exponent: 0 }
    }

    /// Converts a double with its 15 significant digits.
    pub(crate) fn of_double(double: f64) -> Decimal {
        if !double.is_finite() {
            return Decimal::special(double);
        }
        if double == 0.0 {
            return Decimal::Finite { negative: double.is_sign_negative(), coefficient: 0, exponent: 0 };
        }
        Decimal::parse(&format!("{double:.14e}")).unwrap_or(Decimal::NAN)
    }

    /// A double's exact value, rounded to 34 digits.
    pub(crate) fn of_double_exact(double: f64) -> Decimal {
        if !double.is_finite() {
            return Decimal::special(double);
        }
        Decimal::parse(&format!("{double:.33e}")).unwrap_or(Decimal::NAN).reduced(0)
    }

    fn special(double: f64) -> Decimal {
        if double.is_nan() { Decimal::NAN } else { Decimal::Infinity { negative: double < 0.0 } }
    }

    /// Parses the text form of a decimal. `None` when the text is not a number.
    pub fn parse(text: &str) -> Option<Decimal> {
        let named = ["nan", "inf", "infinity"];
        let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
        if !named.iter().any(|name| unsigned.eq_ignore_ascii_case(name)) {
            check_digits(text)?;
        }
        match bson::Decimal128::from_str(text) {
            Ok(number) => Some(match Decimal::new(number) {
                // The library loses its sign.
                Decimal::NaN { .. } => Decimal::NaN { negative: text.starts_with('-') },
                number => number,
            }),
            // More digits than fit: parse them all and round.
            Err(_) => Some(Decimal::of_big(&BigDecimal::from_str(text).ok()?)),
        }
    }

    /// Parses a text for `$toDecimal`: further digits are dropped. `None` if it is not a number, or beyond the range.
    pub(crate) fn parse_truncated(text: &str) -> Option<Decimal> {
        let number = Decimal::parse(text)?;
        let has_digits = text.bytes().any(|byte| byte.is_ascii_digit());
        match number {
            Decimal::Infinity { .. } if has_digits => None,
            Decimal::Finite { .. } if !has_digits => None,
            Decimal::Finite { .. } if bson::Decimal128::from_str(text).is_err() => {
                let (digits, scale) = BigDecimal::from_str(text).ok()?.into_bigint_and_exponent();
                let drop = (digit_count(&digits) - i64::from(DIGITS_MAX)).max(0);
                let is_zero = digits.sign() == Sign::NoSign;
                let result =
                    round(divide_rounding(digits, drop, false, Rounding::Truncate), drop - scale, false);
                (is_zero || !result.is_zero()).then_some(result)
            }
            number => Some(number),
        }
    }

    pub(crate) fn of_big(number: &BigDecimal) -> Decimal {
        let (digits, scale) = number.as_bigint_and_exponent();
        round(digits, -scale, false)
    }

    /// The nearest double.
    pub(crate) fn to_double(self) -> f64 {
        match self {
            Decimal::NaN { .. } => f64::NAN,
            Decimal::Infinity { negative: true } => f64::NEG_INFINITY,
            Decimal::Infinity { negative: false } => f64::INFINITY,
            Decimal::Finite { negative, coefficient, exponent } => {
                let (below, exact) = truncate_to_double(coefficient, exponent);
                let magnitude =
                    if exact { below } else { format!("{coefficient}e{exponent}").parse().unwrap_or(below) };
                if negative { -magnitude } else { magnitude }
            }
        }
    }

    pub(crate) fn is_zero(self) -> bool {
        matches!(self, Decimal::Finite { coefficient: 0, .. })
    }

    pub(crate) fn is_nan(self) -> bool {
        matches!(self, Decimal::NaN { .. })
    }

    /// The result of an operation that has none: the first operand that is NaN, with its sign, or else a new NaN.
    pub(super) fn nan_of(self, other: Decimal) -> Decimal {
        [self, other].into_iter().find(|operand| operand.is_nan()).unwrap_or(Decimal::NAN)
    }

    pub(crate) fn is_negative(self) -> bool {
        match self {
            Decimal::NaN { .. } => false,
            Decimal::Infinity { negative } => negative,
            Decimal::Finite { negative, coefficient, .. } => negative && coefficient != 0,
        }
    }

    /// The number with the opposite sign. NaN keeps its one.
    pub(crate) fn negate(self) -> Decimal {
        match self {
            Decimal::NaN { .. } => self,
            Decimal::Infinity { negative } => Decimal::Infinity { negative: !negative },
            Decimal::Finite { negative, coefficient, exponent } => {
                Decimal::Finite { negative: !negative, coefficient, exponent }
            }
        }
    }

    pub(crate) fn abs(self) -> Decimal {
        match self {
            Decimal::NaN { .. } => Decimal::NAN,
            Decimal::Infinity { negative: true } | Decimal::Finite { negative: true, .. } => self.negate(),
            _ => self,
        }
    }

    /// The square root. NaN for a number below zero.
    pub(crate) fn sqrt(self) -> Decimal {
        match self.parts() {
            None if self.is_negative() => Decimal::NAN,
            None => self,
            Some((_, exponent)) if self.is_zero() => {
                round(BigInt::default(), exponent.div_euclid(2), false).with_sign(self.has_minus())
            }
            Some((digits, exponent)) if digits.sign() == Sign::Plus => {
                // Scale by an even power of ten, so that the root has at least two more digits than are kept.
                let shift = i64::from(2 * DIGITS_MAX + 4) + exponent.rem_euclid(2);
                let scaled = digits * power(shift);
                let root = scaled.sqrt();
                let is_exact = &root * &root == scaled;
                let result = round(root, (exponent - shift) / 2, !is_exact);
                if is_exact { result.reduced(exponent.div_euclid(2)) } else { result }
            }
            Some(_) => Decimal::NAN,
        }
    }

    /// The digits with their sign, and the exponent, if they are so small that no sum or product of two must be rounded.
    fn small_parts(self) -> Option<(i128, i32)> {
        match self {
            Decimal::Finite {
                negative,
                coefficient: digits @ ..100_000_000_000_000_000,
                exponent: exponent @ -16..=0,
            } => Some((if negative { -digits.cast_signed() } else { digits.cast_signed() }, exponent)),
            _ => None,
        }
    }

    pub(crate) fn add(self, other: Decimal) -> Decimal {
        if let Some(((a, a_exponent), (b, b_exponent))) = self.small_parts().zip(other.small_parts()) {
            let exponent = a_exponent.min(b_exponent);
            let sum = a * 10_i128.pow(a_exponent.abs_diff(exponent))
                + b * 10_i128.pow(b_exponent.abs_diff(exponent));
            let negative = sum < 0 || (self.has_minus() && other.has_minus());
            return Decimal::Finite { negative, coefficient: sum.unsigned_abs(), exponent };
        }
        let (Some((a, a_exponent)), Some((b, b_exponent))) = (self.parts(), other.parts()) else {
            return match (self, other) {
                (Decimal::Infinity { negative: a }, Decimal::Infinity { negative: b }) if a != b => {
                    Decimal::NAN
                }
                (Decimal::NaN { .. }, _) | (_, Decimal::NaN { .. }) => self.nan_of(other),
                (infinite @ Decimal::Infinity { .. }, _) | (_, infinite) => infinite,
            };
        };
        let low = a_exponent.min(b_exponent);
        let high = a_exponent.max(b_exponent);
        if self.is_zero() && other.is_zero() {
            return round(a, low, false).with_sign(self.has_minus() && other.has_minus());
        }
        if high - low <= ALIGNMENT_MAX {
            return round(a * power(a_exponent - low) + b * power(b_exponent - low), low, false);
        }
        let (large, large_exponent, small) =
            if a_exponent > b_exponent { (a, a_exponent, b) } else { (b, b_exponent, a) };
        if large.sign() == Sign::NoSign {
            return round(small, low, false);
        }
        // The small operand is far below the last digit of the large one, so it only breaks a tie.
        let nudge = BigInt::from(match small.sign() {
            Sign::Minus => -1,
            Sign::NoSign => 0,
            Sign::Plus => 1,
        });
        let shift = i64::from(2 * DIGITS_MAX);
        round(large * power(shift) + nudge, large_exponent - shift, false)
    }

    pub(crate) fn multiply(self, other: Decimal) -> Decimal {
        if let Some(((a, a_exponent), (b, b_exponent))) = self.small_parts().zip(other.small_parts()) {
            let negative = self.has_minus() != other.has_minus();
            return Decimal::Finite {
                negative,
                coefficient: (a * b).unsigned_abs(),
                exponent: a_exponent + b_exponent,
            };
        }
        match (self.parts(), other.parts()) {
            (Some((a, a_exponent)), Some((b, b_exponent))) => {
                round(a * b, a_exponent + b_exponent, false).with_sign(self.has_minus() != other.has_minus())
            }
            _ if self.is_nan() || other.is_nan() || self.is_zero() || other.is_zero() => self.nan_of(other),
            _ => Decimal::Infinity { negative: self.is_negative() != other.is_negative() },
        }
    }

    pub(crate) fn divide(self, other: Decimal) -> Decimal {
        let (Some((a, a_exponent)), Some((b, b_exponent))) = (self.parts(), other.parts()) else {
            return match (self, other) {
                (Decimal::Infinity { .. }, Decimal::Finite { .. }) => {
                    Decimal::Infinity { negative: self.is_negative() != other.is_negative() }
                }
                (Decimal::Finite { .. }, Decimal::Infinity { .. }) => {
                    Decimal::UNDERFLOW.with_sign(self.has_minus() != other.has_minus())
                }
                _ => self.nan_of(other),
            };
        };
        if b.sign() == Sign::NoSign {
            return if self.is_zero() {
                Decimal::NAN
            } else {
                Decimal::Infinity { negative: self.is_negative() != other.is_negative() }
            };
        }
        // Scale so that the quotient has at least two more digits than are kept.
        let shift = i64::from(2 * DIGITS_MAX + 2);
        let numerator = a * power(shift);
        let quotient = &numerator / &b;
        let inexact = &quotient * &b != numerator;
        let preferred = a_exponent - b_exponent;
        let result = round(quotient, preferred - shift, inexact);
        let result = if inexact { result } else { result.reduced(preferred) };
        // Zero has a sign too.
        result.with_sign(self.has_minus() != other.has_minus())
    }

    /// The remainder with the sign of `self`. NaN when `other` is zero or `self` infinite.
    pub(crate) fn remainder(self, other: Decimal) -> Decimal {
        let (Some((a, a_exponent)), Some((b, b_exponent))) = (self.parts(), other.parts()) else {
            return match (self, other) {
                (Decimal::Finite { .. }, Decimal::Infinity { .. }) => self,
                _ => self.nan_of(other),
            };
        };
        if b.sign() == Sign::NoSign {
            return Decimal::NAN;
        }
        let low = a_exponent.min(b_exponent);
        round((a * power(a_exponent - low)) % (b * power(b_exponent - low)), low, false)
            .with_sign(self.has_minus())
    }

    /// The multiple of `10^exponent` next to this number, with this exponent. If that needs more than 34 digits, it has zeros
    /// up to the last one.
    pub(crate) fn quantize(self, exponent: i64, rounding: Rounding) -> Decimal {
        let Some((digits, own_exponent)) = self.parts() else {
            return self;
        };
        if own_exponent >= exponent {
            if self.is_zero() {
                return round(digits, exponent, false).with_sign(self.has_minus());
            }
            let free = i64::from(DIGITS_MAX) - digit_count(&digits);
            let zeros = free.min(own_exponent - exponent);
            return round(digits * power(zeros), own_exponent - zeros, false);
        }
        let drop = exponent - own_exponent;
        let rounded = divide_rounding(digits, drop, false, rounding);
        round(rounded, exponent, false).with_sign(self.has_minus())
    }

    /// The same number, with trailing zeros removed until its exponent reaches `preferred`.
    pub(crate) fn reduced(self, preferred: i64) -> Decimal {
        let Decimal::Finite { negative, mut coefficient, mut exponent } = self else {
            return self;
        };
        while i64::from(exponent) < preferred && coefficient % 10 == 0 && i64::from(exponent) < EXPONENT_MAX {
            coefficient /= 10;
            exponent += 1;
        }
        Decimal::Finite { negative, coefficient, exponent }
    }

    /// The number with this sign, also if it is zero. NaN has none.
    fn with_sign(self, negative: bool) -> Decimal {
        let magnitude = self.abs();
        if negative { magnitude.negate() } else { magnitude }
    }

    /// Whether the number has a minus sign. Minus zero has one.
    pub(super) fn has_minus(self) -> bool {
        matches!(self, Decimal::Finite { negative: true, .. } | Decimal::Infinity { negative: true })
    }

    pub(super) fn parts(self) -> Option<(BigInt, i64)> {
        let Decimal::Finite { negative, coefficient, exponent } = self else {
            return None;
        };
        let sign = if negative { Sign::Minus } else { Sign::Plus };
        Some((BigInt::from_biguint(sign, BigUint::from(coefficient)), i64::from(exponent)))
    }
}

/// Rounds `digits * 10^exponent` to a decimal. `sticky` says that the exact value is a little farther from zero.
pub(super) fn round(digits: BigInt, exponent: i64, sticky: bool) -> Decimal {
    let negative = digits.sign() == Sign::Minus;
    let count = digit_count(&digits);
    let drop = (count - i64::from(DIGITS_MAX)).max(EXPONENT_MIN - exponent).max(0);
    if drop > count + 1 {
        return Decimal::Finite { negative, coefficient: 0, exponent: EXPONENT_MIN as i32 };
    }
    let mut rounded = divide_rounding(digits, drop, sticky, Rounding::HalfEven);
    let mut exponent = exponent + drop;
    if digit_count(&rounded) > i64::from(DIGITS_MAX) {
        rounded /= 10;
        exponent += 1;
    }
    let mut coefficient = u128::try_from(rounded.magnitude()).expect("34 digits fit 128 bits");
    if exponent > EXPONENT_MAX {
        let excess = exponent - EXPONENT_MAX;
        if coefficient != 0 {
            let room = i64::from(DIGITS_MAX) - i64::from(coefficient.ilog10() + 1);
            if excess > room {
                return Decimal::Infinity { negative };
            }
            coefficient *= 10_u128.pow(u32::try_from(excess).expect("at most 34"));
        }
        exponent = EXPONENT_MAX;
    }
    Decimal::Finite {
        negative,
        coefficient,
        exponent: i32::try_from(exponent).expect("checked against the range"),
    }
}

fn divide_rounding(digits: BigInt, drop: i64, sticky: bool, rounding: Rounding) -> BigInt {
    if drop <= 0 {
        return digits;
    }
    // If all digits are dropped, the quotient is below a tenth. So dropping count + 1 digits gives the same result.
    let drop = drop.min(digit_count(&digits) + 1);
    let divisor = power(drop);
    let (quotient, remainder) = (&digits / &divisor, &digits % &divisor);
    let inexact = remainder.sign() != Sign::NoSign || sticky;
    let away = match rounding {
        Rounding::Truncate => false,
        Rounding::Floor => inexact && digits.sign() == Sign::Minus,
        Rounding::Ceiling => inexact && digits.sign() == Sign::Plus,
        Rounding::HalfEven => {
            let twice = remainder.magnitude() * 2_u32;
            match twice.cmp(divisor.magnitude()) {
                std::cmp::Ordering::Less => false,
                std::cmp::Ordering::Equal => sticky || quotient.bit(0),
                std::cmp::Ordering::Greater => true,
            }
        }
    };
    match (away, digits.sign()) {
        (false, _) | (_, Sign::NoSign) => quotient,
        (true, Sign::Minus) => quotient - 1,
        (true, Sign::Plus) => quotient + 1,
    }
}

/// Returns `None` for text that is not a number, or whose length or exponent is too large for the parsers that are
/// called next.
fn check_digits(text: &str) -> Option<()> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let exponent = text.split_once(['e', 'E']).map_or(Ok(0), |(_, exponent)| exponent.parse::<i64>()).ok()?;
    let bounded = text.len() <= TEXT_BYTES_MAX && exponent.unsigned_abs() <= TEXT_EXPONENT_MAX;
    (plain && bounded).then_some(())
}

fn digit_count(digits: &BigInt) -> i64 {
    match u128::try_from(digits.magnitude()) {
        Ok(0) => 1,
        Ok(small) => i64::from(small.ilog10()) + 1,
        Err(_) => i64::try_from(digits.magnitude().to_str_radix(10).len()).expect("a length in memory"),
    }
}

pub(super) fn power(exponent: i64) -> BigInt {
    BigInt::from(10_u32).pow(u32::try_from(exponent).expect("aligned exponents are not negative"))
}
