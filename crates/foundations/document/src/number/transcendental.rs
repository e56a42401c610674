//! Exponentials, logarithms and trigonometric functions of decimals.
//!
//! Expressions use them. [`super::fixed`] computes the digits, which are rounded once to 34, half to even.
//!
//! Invariants: no operation fails. A result that does not exist is NaN. The operators of expressions refuse such
//! arguments with MongoDB's errors.

use num_bigint::BigInt;

use super::decimal::round;
use super::fixed::{self, Fixed};
use super::{Decimal, Scaled};

/// Digits after the point that results are computed with, before they are rounded.
const DIGITS: i64 = 90;
/// Below 10^-18, `x` and `sin(x)` differ by less than half a unit of the 34th digit. The same holds for `tan` and others.
const LINEAR_BELOW: i32 = -18;
/// The first power of ten whose exponential is above or below every decimal.
const EXPONENT_DIGITS_MAX: i32 = 5;
/// From here on, `e^-x` is too small to change `sinh`, `cosh` and `tanh`.
const HYPERBOLIC_MAX: i64 = 60;
/// Magnitudes that `$pow` can represent: MongoDB computes it with binary numbers of 128 bits.
const POWER_ADJUSTED: std::ops::RangeInclusive<i32> = -4965..=4931;

impl Decimal {
    pub(crate) const ONE: Decimal = Decimal::Finite { negative: false, coefficient: 1, exponent: 0 };
    /// Zero as the result of an underflow.
    pub(super) const UNDERFLOW: Decimal =
        Decimal::Finite { negative: false, coefficient: 0, exponent: -6176 };
    const INFINITY: Decimal = Decimal::Infinity { negative: false };

    /// The power of e.
    pub(crate) fn exp(self) -> Decimal {
        match self {
            Decimal::NaN { .. } => self,
            Decimal::Infinity { negative: true } => Decimal::ZERO,
            Decimal::Infinity { negative: false } => Decimal::INFINITY,
            Decimal::Finite { .. } if self.adjusted() >= EXPONENT_DIGITS_MAX => {
                if self.is_negative() {
                    Decimal::UNDERFLOW
                } else {
                    Decimal::INFINITY
                }
            }
            Decimal::Finite { .. } => {
                let (mantissa, exponent) = self.to_fixed().exp();
                rounded(&mantissa, exponent).whole()
            }
        }
    }

    /// The natural logarithm. NaN for a number that is not above zero.
    pub(crate) fn ln(self) -> Decimal {
        match self {
            Decimal::Infinity { negative: false } => self,
            Decimal::Finite { .. } if !self.is_zero() && !self.is_negative() => {
                signed(&self.ln_fixed()).whole()
            }
            _ => Decimal::NAN,
        }
    }

    /// The logarithm to the base 10. NaN for a number that is not above zero.
    pub(crate) fn log10(self) -> Decimal {
        match self {
            Decimal::Infinity { negative: false } => self,
            Decimal::Finite { .. } if !self.is_zero() && !self.is_negative() => {
                signed(&(&self.ln_fixed() / &Fixed::ln_10())).whole()
            }
            _ => Decimal::NAN,
        }
    }

    /// This number to the power of `exponent`. NaN for a number below zero, unless the exponent is an integer.
    pub(crate) fn power(self, exponent: Decimal) -> Decimal {
        if exponent.is_zero() || self == Decimal::ONE {
            return one_with_all_digits();
        }
        if self.is_nan() || exponent.is_nan() {
            return self.nan_of(exponent);
        }
        let (is_whole, is_odd) = exponent.whole_and_odd();
        if self.is_negative() && !is_whole && matches!(self, Decimal::Finite { .. }) {
            return Decimal::NAN;
        }
        let magnitude = self.abs().magnitude_power(exponent);
        if self.is_negative() && is_odd && !magnitude.is_zero() { magnitude.negate() } else { magnitude }
    }

    /// `self` must not be below zero, and `exponent` not be zero.
    fn magnitude_power(self, exponent: Decimal) -> Decimal {
        let overflow = if exponent.is_negative() { Decimal::UNDERFLOW } else { Decimal::INFINITY };
        let underflow = if exponent.is_negative() { Decimal::INFINITY } else { Decimal::UNDERFLOW };
        if self.is_zero() || self.adjusted() < *POWER_ADJUSTED.start() {
            return underflow;
        }
        if self.adjusted() > *POWER_ADJUSTED.end() {
            return overflow;
        }
        let logarithm = self.ln_fixed();
        if logarithm.is_zero() {
            return one_with_all_digits();
        }
        let grows = !logarithm.is_negative();
        // The least logarithm is 10^-34, so a greater exponent overflows or underflows.
        if exponent.adjusted() > 40 {
            return if grows { overflow } else { underflow };
        }
        let power = &logarithm * &exponent.to_fixed();
        if power.abs() > Fixed::of_int(20_000) {
            return if grows { overflow } else { underflow };
        }
        let (mantissa, adjusted) = power.exp();
        let result = rounded(&mantissa, adjusted);
        match result.adjusted() {
            adjusted if adjusted > *POWER_ADJUSTED.end() => Decimal::INFINITY,
            adjusted if adjusted < *POWER_ADJUSTED.start() => Decimal::UNDERFLOW,
            _ => result,
        }
    }

    /// The sine. NaN for an infinite number.
    pub(crate) fn sin(self) -> Decimal {
        self.odd(|digits, exponent| fixed::sin_cos(digits, exponent).0)
    }

    /// The cosine. NaN for an infinite number.
    pub(crate) fn cos(self) -> Decimal {
        let Some((digits, exponent)) = self.abs().parts() else { return Decimal::NAN };
        signed(&fixed::sin_cos(&digits, exponent).1).whole()
    }

    /// The tangent. NaN for an infinite number.
    pub(crate) fn tan(self) -> Decimal {
        self.odd(|digits, exponent| {
            let (sin, cos) = fixed::sin_cos(digits, exponent);
            &sin / &cos
        })
    }

    /// The angle whose sine is this number. NaN beyond -1 and 1.
    pub(crate) fn asin(self) -> Decimal {
        if !self.abs().is_at_most_one() {
            return Decimal::NAN;
        }
        self.odd(|digits, exponent| &Fixed::pi().half() - &acos(&Fixed::of_decimal(digits, exponent)))
    }

    /// The angle whose cosine is this number. NaN beyond -1 and 1.
    pub(crate) fn acos(self) -> Decimal {
        if !self.abs().is_at_most_one() {
            return Decimal::NAN;
        }
        let angle = acos(&self.abs().to_fixed());
        signed(&if self.is_negative() { &Fixed::pi() - &angle } else { angle }).whole()
    }

    /// The angle whose tangent is this number.
    pub(crate) fn atan(self) -> Decimal {
        self.atan2(Decimal::ONE)
    }

    /// The angle between the positive x axis and the point `(x, self)`, from minus pi to pi.
    pub(crate) fn atan2(self, x: Decimal) -> Decimal {
        if self.is_nan() || x.is_nan() {
            return self.nan_of(x);
        }
        let (is_left, is_below) = (x.has_minus(), self.has_minus());
        let angle = match (self.abs(), x.abs()) {
            (Decimal::Infinity { .. }, Decimal::Infinity { .. }) => Fixed::pi().half().half(),
            (Decimal::Infinity { .. }, _) => Fixed::pi().half(),
            (y, x) if y.is_zero() || matches!(x, Decimal::Infinity { .. }) => Fixed::of_int(0),
            (_, x) if x.is_zero() => Fixed::pi().half(),
            (y, x) => {
                let ratio = y.divide(x);
                match ratio.adjusted() {
                    adjusted if adjusted < LINEAR_BELOW && !is_left => {
                        return if is_below { ratio.negate() } else { ratio };
                    }
                    adjusted if adjusted > DIGITS as i32 => Fixed::pi().half(),
                    _ => y.ratio(x).atan(),
                }
            }
        };
        let angle = signed(&if is_left { &Fixed::pi() - &angle } else { angle });
        if is_below { angle.negate() } else { angle }
    }

    /// The hyperbolic sine.
    pub(crate) fn sinh(self) -> Decimal {
        match self.hyperbolic() {
            Some((growing, shrinking)) => self.odd(|_, _| (&growing - &shrinking).half()),
            None => {
                let magnitude = self.abs().exp_half();
                if self.is_negative() { magnitude.negate() } else { magnitude }
            }
        }
    }

    /// The hyperbolic cosine.
    pub(crate) fn cosh(self) -> Decimal {
        match self.hyperbolic() {
            Some((growing, shrinking)) => signed(&(&growing + &shrinking).half()).whole(),
            None => self.abs().exp_half(),
        }
    }

    /// The hyperbolic tangent.
    pub(crate) fn tanh(self) -> Decimal {
        match self.hyperbolic() {
            Some((growing, shrinking)) => {
                self.odd(|_, _| &(&growing - &shrinking) / &(&growing + &shrinking)).whole()
            }
            None if self.is_nan() => self,
            None if self.is_negative() => Decimal::ONE.negate(),
            None => Decimal::ONE,
        }
    }

    /// The number whose hyperbolic sine is this one.
    pub(crate) fn asinh(self) -> Decimal {
        if self.adjusted() > DIGITS as i32 / 2 {
            let magnitude = self.abs().ln_double();
            return if self.is_negative() { magnitude.negate() } else { magnitude };
        }
        self.odd(|digits, exponent| {
            let number = Fixed::of_decimal(digits, exponent);
            (&number + &(&(&number * &number) + &Fixed::of_int(1)).sqrt()).ln()
        })
    }

    /// The number that is not below zero and whose hyperbolic cosine is this one. NaN below 1.
    pub(crate) fn acosh(self) -> Decimal {
        if self.is_negative() || self.is_nan() {
            return Decimal::NAN;
        }
        if self.adjusted() > DIGITS as i32 / 2 {
            return self.ln_double();
        }
        let (number, one) = (self.to_fixed(), Fixed::of_int(1));
        if number < one {
            return Decimal::NAN;
        }
        let root = (&(&number - &one) * &(&number + &one)).sqrt();
        signed(&(&number + &root).ln()).whole()
    }

    /// The number whose hyperbolic tangent is this one. Infinite for -1 and 1, NaN beyond.
    pub(crate) fn atanh(self) -> Decimal {
        if !self.abs().is_at_most_one() {
            return Decimal::NAN;
        }
        let one = Fixed::of_int(1);
        if self.abs().to_fixed() == one {
            return Decimal::Infinity { negative: self.is_negative() };
        }
        self.odd(|digits, exponent| {
            let number = Fixed::of_decimal(digits, exponent);
            (&(&one + &number) / &(&one - &number)).ln().half()
        })
    }

    /// Computes a function with `f(-x) = -f(x)` that is close to `x` near zero. `f` gets the magnitude.
    fn odd(self, f: impl FnOnce(&BigInt, i64) -> Fixed) -> Decimal {
        let Some((digits, exponent)) = self.abs().parts() else {
            return Decimal::NAN;
        };
        if self.is_zero() || self.adjusted() < LINEAR_BELOW {
            return self;
        }
        let result = signed(&f(&digits, exponent));
        if self.is_negative() { result.negate() } else { result }
    }

    /// `e^x` and `e^-x` for the magnitude `x`. `None` when it is so large that the second one does not matter.
    fn hyperbolic(self) -> Option<(Fixed, Fixed)> {
        self.parts()?;
        if self.adjusted() > 2 {
            return None;
        }
        let magnitude = self.abs().to_fixed();
        if magnitude > Fixed::of_int(HYPERBOLIC_MAX) {
            return None;
        }
        let (mantissa, exponent) = magnitude.exp();
        let growing = &mantissa * &Fixed::of_decimal(&BigInt::from(1), exponent);
        let shrinking = &Fixed::of_int(1) / &growing;
        Some((growing, shrinking))
    }

    /// Half of the power of e.
    fn exp_half(self) -> Decimal {
        if !matches!(self, Decimal::Finite { .. }) || self.adjusted() >= EXPONENT_DIGITS_MAX {
            return self.exp();
        }
        let (mantissa, exponent) = self.to_fixed().exp();
        rounded(&mantissa.half(), exponent)
    }

    /// The natural logarithm of twice this number, which must be above zero.
    fn ln_double(self) -> Decimal {
        match self {
            Decimal::Finite { .. } => signed(&(&self.ln_fixed() + &Fixed::of_int(2).ln())),
            other => other,
        }
    }

    /// The natural logarithm of a finite number above zero.
    fn ln_fixed(self) -> Fixed {
        let Decimal::Finite { coefficient, exponent, .. } = self else { return Fixed::of_int(0) };
        let Scaled { adjusted, digits } = Scaled::new(coefficient, exponent);
        let mantissa = Fixed::of_decimal(&BigInt::from(digits), -33);
        &mantissa.ln() + &(&Fixed::ln_10() * &Fixed::of_int(i64::from(adjusted)))
    }

    /// This number divided by another one. Both must be finite, and the quotient not be very small or large.
    fn ratio(self, other: Decimal) -> Fixed {
        match (self.parts(), other.parts()) {
            (Some((a, a_exponent)), Some((b, b_exponent))) => {
                &Fixed::of_decimal(&a, a_exponent - b_exponent) / &Fixed::of_decimal(&b, 0)
            }
            _ => Fixed::of_int(0),
        }
    }

    /// The power of ten of the first digit. Zero and infinity have the least and the greatest one.
    fn adjusted(self) -> i32 {
        match self {
            Decimal::Finite { coefficient: 0, .. } => i32::MIN,
            Decimal::Finite { coefficient, exponent, .. } => Scaled::new(coefficient, exponent).adjusted,
            Decimal::Infinity { .. } => i32::MAX,
            Decimal::NaN { .. } => 0,
        }
    }

    /// A finite number as a fixed-point number.
    fn to_fixed(self) -> Fixed {
        self.parts().map_or(Fixed::of_int(0), |(digits, exponent)| Fixed::of_decimal(&digits, exponent))
    }

    /// Whether the number is an integer, and whether it is an odd one.
    fn whole_and_odd(self) -> (bool, bool) {
        let Some((digits, exponent)) = self.reduced(0).parts() else { return (false, false) };
        (exponent >= 0, exponent == 0 && digits.bit(0))
    }

    fn is_at_most_one(self) -> bool {
        matches!(self, Decimal::Finite { .. }) && (self.adjusted() < 0 || self.to_fixed() == Fixed::of_int(1))
    }

    /// An integer without zeros after the point, as these functions return it. Other numbers keep their 34 digits.
    fn whole(self) -> Decimal {
        match self.reduced(0) {
            whole @ Decimal::Finite { exponent: 0, coefficient: 1.., .. } => whole,
            _ => self,
        }
    }
}

/// The angle from 0 to pi/2 whose cosine is this number from 0 to 1.
fn acos(cosine: &Fixed) -> Fixed {
    if cosine.is_zero() {
        return Fixed::pi().half();
    }
    let one = Fixed::of_int(1);
    let sine = (&(&one - cosine) * &(&one + cosine)).sqrt();
    (&sine / cosine).atan()
}

/// `mantissa * 10^exponent`, rounded to a decimal. The mantissa must not be below zero.
fn rounded(mantissa: &Fixed, exponent: i64) -> Decimal {
    round(mantissa.digits(DIGITS), exponent - DIGITS, !mantissa.is_zero())
}

/// Every power has 34 digits, also an exact one.
fn one_with_all_digits() -> Decimal {
    rounded(&Fixed::of_int(1), 0)
}

/// The number, rounded to a decimal.
fn signed(number: &Fixed) -> Decimal {
    if number.is_zero() {
        return Decimal::ZERO;
    }
    let magnitude = rounded(&number.abs(), 0);
    if number.is_negative() { magnitude.negate() } else { magnitude }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decimal(text: &str) -> Decimal {
        Decimal::parse(text).expect("a decimal")
    }

    fn check(results: &[(Decimal, &str)]) {
        for (result, expected) in results {
            assert_eq!(result.to_bson().to_string(), *expected);
        }
    }

    /// The digits are those of tables of constants (OEIS A001113, A002392, A007524, A000796, A049469, A049470, ..).
    #[test]
    fn functions_return_34_correct_digits() {
        check(&[
            (decimal("1").exp(), "2.718281828459045235360287471352662"),
            (decimal("-1").exp(), "0.3678794411714423215955237701614609"),
            (decimal("10").ln(), "2.302585092994045684017991454684364"),
            (decimal("2").log10(), "0.3010299956639811952137388947244930"),
            (decimal("-1").acos(), "3.141592653589793238462643383279503"),
            (decimal("1").sin(), "0.8414709848078965066525023216302990"),
            (decimal("1").cos(), "0.5403023058681397174009366074429766"),
            (decimal("1").tan(), "1.557407724654902230506974807458360"),
            (decimal("1").sinh(), "1.175201193643801456882381850595601"),
            (decimal("1").cosh(), "1.543080634815243778477905620757062"),
            (decimal("1").tanh(), "0.7615941559557648881194582826047936"),
            (decimal("1").atan(), "0.7853981633974483096156608458198757"),
        ]);
    }

    #[test]
    fn angles_of_any_size_are_reduced_exactly() {
        // The sines of 10^22 and of the greatest decimal are known test values of argument reduction.
        check(&[(decimal("1E22").sin(), "-0.8522008497671888017727058937530294")]);
        let greatest = decimal("9.999999999999999999999999999999999E+6144");
        let (sin, cos) = (greatest.sin(), greatest.cos());
        let sum = sin.multiply(sin).add(cos.multiply(cos)).add(decimal("-1"));
        assert!(sum.abs().adjusted() < -32, "{sum:?}");
    }

    #[test]
    fn inverse_functions_return_their_argument() {
        for text in ["0.3", "-0.75", "0.9999", "1E-10", "-1E-30"] {
            let number = decimal(text);
            for result in [
                number.sin().asin(),
                number.tan().atan(),
                number.sinh().asinh(),
                number.tanh().atanh(),
                number.exp().ln(),
            ] {
                let difference = result.add(number.negate()).abs().to_double();
                assert!(difference < 1e-30, "{text}: {result:?}");
            }
        }
    }

    #[test]
    fn results_beyond_the_range_are_infinite_or_zero() {
        check(&[
            (decimal("15000").exp(), "Infinity"),
            (decimal("-15000").exp(), "0E-6176"),
            (decimal("1E-6143").exp(), "1"),
            (decimal("0").cos(), "1"),
            (decimal("1").ln(), "0"),
            (decimal("1E-6176").log10(), "-6176"),
            (decimal("2").power(decimal("10")), "1024.000000000000000000000000000000"),
            (decimal("-8").power(decimal("3")), "-512.0000000000000000000000000000000"),
            (decimal("-8").power(decimal("0.5")), "NaN"),
            (decimal("10").power(decimal("1E50")), "Infinity"),
        ]);
    }
}
