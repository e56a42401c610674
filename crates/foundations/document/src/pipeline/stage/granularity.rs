//! The `granularity` of `$bucketAuto`: series of preferred numbers, to which the boundaries of buckets are rounded.
//!
//! A series has the numbers of one decade and repeats in all others. The Renard series R5 to R80 follow ISO 3, the series E6 to E192 IEC 60063. R40 lacks 335 and R80 has only the numbers
//! between those of R40, as in MongoDB.
//!
//! Invariant: a boundary is rounded up to a number above it, and down to one below it, so that ranges contain their
//! values. Zero and infinity stay.

use std::cmp::Ordering;

use bson::Bson;

use crate::number::Decimal;
use crate::number::arithmetic::Numeric;

/// A way to round boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Granularity {
    /// To the numbers of a series, times powers of ten.
    Series(&'static [u16]),
    /// To powers of two.
    PowersOfTwo,
}

impl Granularity {
    /// The granularity with MongoDB's name.
    pub(super) fn find(name: &str) -> Option<Granularity> {
        if name == "POWERSOF2" {
            return Some(Granularity::PowersOfTwo);
        }
        SERIES.iter().find(|(known, _)| *known == name).map(|(_, series)| Granularity::Series(series))
    }

    /// The next number above. `number` must not be negative or NaN.
    pub(super) fn round_up(self, number: Numeric) -> Bson {
        self.round(number, Ordering::Greater)
    }

    /// The next number below. `number` must not be negative or NaN.
    pub(super) fn round_down(self, number: Numeric) -> Bson {
        self.round(number, Ordering::Less)
    }

    fn round(self, number: Numeric, side: Ordering) -> Bson {
        if number.is_zero() || !number.number().is_finite() {
            return number.to_bson();
        }
        let rounded = match self {
            Granularity::Series(series) => round_to_series(series, number, side),
            Granularity::PowersOfTwo => round_to_power(number, side),
        };
        rounded.to_bson()
    }
}

/// The member of the series next to `number`: the least one above it, or the greatest one below it.
fn round_to_series(series: &[u16], number: Numeric, side: Ordering) -> Numeric {
    let (Some(&first), Some(&last)) = (series.first(), series.last()) else { return number };
    let mut scale = Scale::new(number);
    // The nearest decade that has a member on this side.
    let (mut members, edge): (Box<dyn Iterator<Item = &u16>>, u16) = match side {
        Ordering::Less => (Box::new(series.iter().rev()), first),
        _ => (Box::new(series.iter()), last),
    };
    type Step = fn(Scale) -> Scale;
    let (nearer, farther): (Step, Step) = match side {
        Ordering::Less => (Scale::times_ten, Scale::tenth),
        _ => (Scale::tenth, Scale::times_ten),
    };
    while scale.compare(edge, number) != side {
        scale = farther(scale);
    }
    while nearer(scale).compare(edge, number) == side {
        scale = nearer(scale);
    }
    let member = members.find(|member| scale.compare(**member, number) == side);
    scale.member(member.copied().unwrap_or(edge))
}

/// A power of ten with the type of the number that is rounded.
#[derive(Clone, Copy)]
enum Scale {
    Double(f64),
    Decimal(Decimal),
}

impl Scale {
    fn new(number: Numeric) -> Scale {
        if number.is_decimal() { Scale::Decimal(Decimal::of_int(1)) } else { Scale::Double(1.0) }
    }

    fn times_ten(self) -> Scale {
        match self {
            Scale::Double(power) => Scale::Double(power * 10.0),
            Scale::Decimal(power) => Scale::Decimal(power.multiply(Decimal::of_int(10))),
        }
    }

    fn tenth(self) -> Scale {
        match self {
            Scale::Double(power) => Scale::Double(power / 10.0),
            Scale::Decimal(power) => Scale::Decimal(power.divide(Decimal::of_int(10))),
        }
    }

    /// A member of the series in this decade.
    fn member(self, member: u16) -> Numeric {
        let member = f64::from(member);
        match self {
            Scale::Double(power) => Numeric::Double(member * power),
            Scale::Decimal(power) => Numeric::Decimal(Decimal::of_double(member).multiply(power)),
        }
    }

    fn compare(self, member: u16, number: Numeric) -> Ordering {
        self.member(member).number().compare(number.number())
    }
}

/// The next power of two: an int or a long if it is whole, otherwise a double. A decimal for a decimal.
fn round_to_power(number: Numeric, side: Ordering) -> Numeric {
    let logarithm = number.to_f64().log2();
    let exponent = if side == Ordering::Greater { logarithm.floor() + 1.0 } else { logarithm.ceil() - 1.0 };
    let power = exponent.exp2();
    if number.is_decimal() {
        Numeric::Decimal(Decimal::of_double_exact(power))
    } else if (0.0..63.0).contains(&exponent) {
        Numeric::int_or_long(power as i64)
    } else {
        Numeric::Double(power)
    }
}

type Series = (&'static str, &'static [u16]);

static SERIES: [Series; 12] = [
    ("1-2-5", &[10, 20, 50]),
    ("E6", &[10, 15, 22, 33, 47, 68]),
    ("E12", &[10, 12, 15, 18, 22, 27, 33, 39, 47, 56, 68, 82]),
    (
        "E24",
        &[10, 11, 12, 13, 15, 16, 18, 20, 22, 24, 27, 30, 33, 36, 39, 43, 47, 51, 56, 62, 68, 75, 82, 91],
    ),
    (
        "E48",
        &[
            100, 105, 110, 115, 121, 127, 133, 140, 147, 154, 162, 169, 178, 187, 196, 205, 215, 226, 237,
            249, 261, 274, 287, 301, 316, 332, 348, 365, 383, 402, 422, 442, 464, 487, 511, 536, 562, 590,
            619, 649, 681, 715, 750, 787, 825, 866, 909, 953,
        ],
    ),
    (
        "E96",
        &[
            100, 102, 105, 107, 110, 113, 115, 118, 121, 124, 127, 130, 133, 137, 140, 143, 147, 150, 154,
            158, 162, 165, 169, 174, 178, 182, 187, 191, 196, 200, 205, 210, 215, 221, 226, 232, 237, 243,
            249, 255, 261, 267, 274, 280, 287, 294, 301, 309, 316, 324, 332, 340, 348, 357, 365, 374, 383,
            392, 402, 412, 422, 432, 442, 453, 464, 475, 487, 499, 511, 523, 536, 549, 562, 576, 590, 604,
            619, 634, 649, 665, 681, 698, 715, 732, 750, 768, 787, 806, 825, 845, 866, 887, 909, 931, 953,
            976,
        ],
    ),
    (
        "E192",
        &[
            100, 101, 102, 104, 105, 106, 107, 109, 110, 111, 113, 114, 115, 117, 118, 120, 121, 123, 124,
            126, 127, 129, 130, 132, 133, 135, 137, 138, 140, 142, 143, 145, 147, 149, 150, 152, 154, 156,
            158, 160, 162, 164, 165, 167, 169, 172, 174, 176, 178, 180, 182, 184, 187, 189, 191, 193, 196,
            198, 200, 203, 205, 208, 210, 213, 215, 218, 221, 223, 226, 229, 232, 234, 237, 240, 243, 246,
            249, 252, 255, 258, 261, 264, 267, 271, 274, 277, 280, 284, 287, 291, 294, 298, 301, 305, 309,
            312, 316, 320, 324, 328, 332, 336, 340, 344, 348, 352, 357, 361, 365, 370, 374, 379, 383, 388,
            392, 397, 402, 407, 412, 417, 422, 427, 432, 437, 442, 448, 453, 459, 464, 470, 475, 481, 487,
            493, 499, 505, 511, 517, 523, 530, 536, 542, 549, 556, 562, 569, 576, 583, 590, 597, 604, 612,
            619, 626, 634, 642, 649, 657, 665, 673, 681, 690, 698, 706, 715, 723, 732, 741, 750, 759, 768,
            777, 787, 796, 806, 816, 825, 835, 845, 856, 866, 876, 887, 898, 909, 920, 931, 942, 953, 965,
            976, 988,
        ],
    ),
    ("R5", &[10, 16, 25, 40, 63]),
    ("R10", &[100, 125, 160, 200, 250, 315, 400, 500, 630, 800]),
    (
        "R20",
        &[100, 112, 125, 140, 160, 180, 200, 224, 250, 280, 315, 355, 400, 450, 500, 560, 630, 710, 800, 900],
    ),
    (
        "R40",
        &[
            100, 106, 112, 118, 125, 132, 140, 150, 160, 170, 180, 190, 200, 212, 224, 236, 250, 265, 280,
            300, 315, 355, 375, 400, 425, 450, 475, 500, 530, 560, 600, 630, 670, 710, 750, 800, 850, 900,
            950,
        ],
    ),
    (
        "R80",
        &[
            103, 109, 115, 122, 128, 136, 145, 155, 165, 175, 185, 195, 206, 218, 230, 243, 258, 272, 290,
            307, 325, 345, 365, 387, 412, 437, 462, 487, 515, 545, 575, 615, 650, 690, 730, 775, 825, 875,
            925, 975,
        ],
    ),
];
