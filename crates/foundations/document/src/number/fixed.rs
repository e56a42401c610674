//! Elementary functions in binary fixed-point arithmetic: series on big integers, for [`super::transcendental`].
//!
//! A number is a multiple of 2^-320, which is about 10^-96. The functions are exact to at least 80 digits after the
//! point, and results have 34 digits, so that rounding once gives the correct result. The reductions and series are
//! those of Brent and Zimmermann, "Modern Computer Arithmetic", chapter 4.
//!
//! Invariant: all series end, because their arguments are reduced before.

use std::ops::{Add, Div, Mul, Sub};
use std::sync::LazyLock;

use num_bigint::{BigInt, Sign};

use super::decimal::power;

/// Bits after the point.
const BITS: u64 = 320;
/// Bits after the point of a pi by which every decimal128 can be reduced: the greatest one has 20,412 bits.
const WIDE_BITS: u64 = 20_900;
/// Bits after the point of a pi by which numbers below 2^200 can be reduced.
const NARROW_BITS: u64 = 640;

static LN_2: LazyLock<Fixed> = LazyLock::new(|| Fixed(inverse_series(3, BITS, false) * 2));
static LN_10: LazyLock<Fixed> = LazyLock::new(|| Fixed(&LN_2.0 * 3 + inverse_series(9, BITS, false) * 2));
static PI: LazyLock<Fixed> = LazyLock::new(|| Fixed(half_pi(BITS) * 2));
static WIDE_HALF_PI: LazyLock<BigInt> = LazyLock::new(|| half_pi(WIDE_BITS));
static NARROW_HALF_PI: LazyLock<BigInt> = LazyLock::new(|| half_pi(NARROW_BITS));

/// A number as a multiple of 2^-320.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fixed(BigInt);

impl Fixed {
    /// `digits * 10^exponent`.
    pub(super) fn of_decimal(digits: &BigInt, exponent: i64) -> Fixed {
        Fixed(scaled(digits, exponent, BITS))
    }

    pub(super) fn of_int(int: i64) -> Fixed {
        Fixed(BigInt::from(int) << BITS)
    }

    /// The ratio of the circumference of a circle to its diameter.
    pub(super) fn pi() -> Fixed {
        PI.clone()
    }

    /// The natural logarithm of 10.
    pub(super) fn ln_10() -> Fixed {
        LN_10.clone()
    }

    /// The number's first `digits` digits after the point, as an integer.
    pub(super) fn digits(&self, digits: i64) -> BigInt {
        (&self.0 * power(digits)) >> BITS
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.sign() == Sign::NoSign
    }

    pub(super) fn is_negative(&self) -> bool {
        self.0.sign() == Sign::Minus
    }

    pub(super) fn abs(&self) -> Fixed {
        if self.is_negative() { Fixed(-&self.0) } else { self.clone() }
    }

    pub(super) fn half(&self) -> Fixed {
        Fixed(&self.0 >> 1_u32)
    }

    /// The square root of a number that is not below zero.
    pub(super) fn sqrt(&self) -> Fixed {
        Fixed((&self.0 << BITS).sqrt())
    }

    /// The power of e as `mantissa * 10^exponent`, with a mantissa from 1 to 10.
    pub(super) fn exp(&self) -> (Fixed, i64) {
        /// Halving the argument this often makes the series short; squaring the result as often reverses it.
        const HALVINGS: u32 = 8;
        let mut exponent = &self.0 / &LN_10.0;
        if self.is_negative() {
            exponent -= 1;
        }
        let reduced = (&self.0 - &exponent * &LN_10.0) >> HALVINGS;
        let (mut sum, mut term, mut index) = (Fixed::of_int(1), Fixed::of_int(1), 0_u32);
        while !term.is_zero() {
            index += 1;
            term = Fixed(((&term.0 * &reduced) >> BITS) / index);
            sum = &sum + &term;
        }
        for _ in 0..HALVINGS {
            sum = &sum * &sum;
        }
        (sum, i64::try_from(exponent).unwrap_or(i64::MAX))
    }

    /// The natural logarithm of a number above zero.
    pub(super) fn ln(&self) -> Fixed {
        // The number is `mantissa * 2^exponent`, with a mantissa from 3/4 to 3/2.
        let mut exponent = i64::try_from(self.0.bits()).unwrap_or(i64::MAX) - BITS as i64;
        let mut mantissa = if exponent >= 0 { &self.0 >> exponent } else { &self.0 << -exponent };
        if !mantissa.bit(BITS - 2) {
            mantissa <<= 1;
            exponent -= 1;
        }
        let (mantissa, one) = (Fixed(mantissa), Fixed::of_int(1));
        let ratio = &(&mantissa - &one) / &(&mantissa + &one);
        Fixed(odd_series(&ratio, false).0 * 2 + &LN_2.0 * exponent)
    }

    /// The angle whose tangent is this number, which must not be below zero.
    pub(super) fn atan(&self) -> Fixed {
        /// Each halving of the angle makes the series shorter.
        const HALVINGS: u32 = 3;
        let one = Fixed::of_int(1);
        if *self > one {
            return &PI.half() - &(&one / self).atan();
        }
        let mut tangent = self.clone();
        for _ in 0..HALVINGS {
            let root = (&one + &(&tangent * &tangent)).sqrt();
            tangent = &tangent / &(&one + &root);
        }
        Fixed(odd_series(&tangent, true).0 << HALVINGS)
    }
}

/// The sine and the cosine of the angle `digits * 10^exponent`, which must not be below zero.
pub(super) fn sin_cos(digits: &BigInt, exponent: i64) -> (Fixed, Fixed) {
    let is_wide = exponent >= 0 && digits.bits() + 4 * exponent.unsigned_abs() > 200;
    let (bits, half_pi) = if is_wide { (WIDE_BITS, &*WIDE_HALF_PI) } else { (NARROW_BITS, &*NARROW_HALF_PI) };
    let angle = scaled(digits, exponent, bits);
    let quadrant = &angle / half_pi;
    let reduced = Fixed((angle - &quadrant * half_pi) >> (bits - BITS));
    let (sin, cos) = (power_series(&reduced, true), power_series(&reduced, false));
    let negative = |number: Fixed| Fixed(-number.0);
    match (quadrant.bit(1), quadrant.bit(0)) {
        (false, false) => (sin, cos),
        (false, true) => (cos, negative(sin)),
        (true, false) => (negative(sin), negative(cos)),
        (true, true) => (negative(cos), sin),
    }
}

/// `x - x^3/3! + x^5/5! ..` (the sine) or `1 - x^2/2! + x^4/4! ..` (the cosine).
fn power_series(x: &Fixed, is_odd: bool) -> Fixed {
    let square = x * x;
    let (mut term, mut index) = if is_odd { (x.clone(), 1_u32) } else { (Fixed::of_int(1), 0) };
    let (mut sum, mut adds) = (term.clone(), false);
    while !term.is_zero() {
        term = Fixed((&term * &square).0 / ((index + 1) * (index + 2)));
        sum = if adds { &sum + &term } else { &sum - &term };
        (index, adds) = (index + 2, !adds);
    }
    sum
}

/// `x + x^3/3 + x^5/5 ..` (the inverse hyperbolic tangent), or with alternating signs (the inverse tangent).
fn odd_series(x: &Fixed, alternates: bool) -> Fixed {
    let square = x * x;
    let (mut sum, mut power, mut index, mut adds) = (x.clone(), x.clone(), 1_u32, true);
    loop {
        power = &power * &square;
        index += 2;
        let term = Fixed(&power.0 / index);
        if term.is_zero() {
            return sum;
        }
        adds = !alternates || !adds;
        sum = if adds { &sum + &term } else { &sum - &term };
    }
}

/// [`odd_series`] of `1 / divisor`, as a multiple of `2^-bits`.
fn inverse_series(divisor: u32, bits: u64, alternates: bool) -> BigInt {
    let mut power = (BigInt::from(1) << bits) / divisor;
    let (mut sum, mut index, mut adds) = (power.clone(), 1_u32, true);
    while power.sign() != Sign::NoSign {
        power /= divisor * divisor;
        index += 2;
        adds = !alternates || !adds;
        let term = &power / index;
        sum = if adds { sum + term } else { sum - term };
    }
    sum
}

/// Half of pi as a multiple of `2^-bits`, by Machin's formula.
fn half_pi(bits: u64) -> BigInt {
    inverse_series(5, bits, true) * 8 - inverse_series(239, bits, true) * 2
}

/// `digits * 10^exponent` as a multiple of `2^-bits`.
fn scaled(digits: &BigInt, exponent: i64, bits: u64) -> BigInt {
    let shifted = digits << bits;
    if exponent >= 0 { shifted * power(exponent) } else { shifted / power(-exponent) }
}

impl Add for &Fixed {
    type Output = Fixed;

    fn add(self, other: &Fixed) -> Fixed {
        Fixed(&self.0 + &other.0)
    }
}

impl Sub for &Fixed {
    type Output = Fixed;

    fn sub(self, other: &Fixed) -> Fixed {
        Fixed(&self.0 - &other.0)
    }
}

impl Mul for &Fixed {
    type Output = Fixed;

    fn mul(self, other: &Fixed) -> Fixed {
        Fixed((&self.0 * &other.0) >> BITS)
    }
}

impl Div for &Fixed {
    type Output = Fixed;

    fn div(self, other: &Fixed) -> Fixed {
        Fixed((&self.0 << BITS) / &other.0)
    }
}
