//! The simple values of a result, compared so that a number counts by its value and not by how it is written.

use std::cmp::Ordering;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// How many units in the last place a float may change. A decimal type that is stored as a float rounds several times in
/// each direction.
const ROUNDING_STEPS: f64 = 8.0;

#[derive(Clone, Copy, Debug)]
pub(super) enum Scalar {
    Integer(i128),
    Float {
        value: f64,
        /// The relative precision of the float's type.
        epsilon: f64,
    },
    /// The hash of any other value.
    Other(u64),
}

impl Scalar {
    pub(super) fn other(value: impl Hash) -> Self {
        Self::Other(hash(value))
    }

    pub(super) fn text(mut text: &str) -> Self {
        // The sign of `-0,50` or `-0:30` belongs to the digits after the zero.
        let is_zero = !text.contains(|it| matches!(it, '1'..='9'));
        let mut sum = 0;
        while let Some(at) = text.find(|it: char| it.is_ascii_digit()) {
            let (before, rest) = text.split_at(at);
            let (number, after) = Numeral::read(rest);
            sum = if is_zero {
                // Zero has no sign, also in a form such as `-$0.00`.
                hash((sum, before.replace('-', ""), number))
            } else {
                hash((sum, before, number))
            };
            text = after;
        }
        Self::other((sum, text))
    }

    /// Whether `again` is this value, apart from the rounding of a float.
    pub(super) fn reads_back_as(self, again: Self) -> bool {
        match (self, again) {
            (Self::Float { value, epsilon }, Self::Float { value: again, .. }) => {
                let tolerance = value.abs() * epsilon * ROUNDING_STEPS;
                value.total_cmp(&again).is_eq()
                    || value.is_nan() && again.is_nan()
                    || value.is_finite() && (value - again).abs() <= tolerance
            }
            _ => self.exact().is_some() && self.exact() == again.exact(),
        }
    }

    /// Orders numbers by their value, so that two sorted lists can be compared pairwise.
    pub(super) fn order(self, other: Self) -> Ordering {
        let by_size = self.size().total_cmp(&other.size());
        by_size.then_with(|| self.exact().cmp(&other.exact()))
    }

    /// Returns what identifies the value exactly, which is nothing for a float with a fraction.
    #[expect(clippy::cast_possible_truncation, reason = "the float is checked")]
    pub(super) fn exact(self) -> Option<Result<i128, u64>> {
        match self {
            Self::Integer(value) => Some(Ok(value)),
            Self::Float { value, .. } => {
                let is_integer = value.fract() == 0.0 && value.abs() < 2_f64.powi(127);
                is_integer.then_some(Ok(value as i128))
            }
            Self::Other(hash) => Some(Err(hash)),
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "`order` breaks ties exactly")]
    fn size(self) -> f64 {
        match self {
            Self::Integer(value) => value as f64,
            // The addition turns -0.0 into 0.0.
            Self::Float { value, .. } => value + 0.0,
            Self::Other(_) => f64::NAN,
        }
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// An unsigned decimal number inside a string. Its value is `digits` times ten to the power of `exponent`.
#[derive(Hash)]
struct Numeral {
    /// The digits without the zeros at either end, so zero has none.
    digits: String,
    exponent: i64,
    /// Leading zeros are significant, because `01234` is a code and not an amount.
    padding: usize,
}

impl Numeral {
    /// Reads the number at the start of `text`, and returns it with the rest.
    fn read(text: &str) -> (Self, &str) {
        let (whole, rest) = split_digits(text);
        let fraction = rest.strip_prefix('.').map(split_digits);
        let fraction = fraction.filter(|(digits, _)| !digits.is_empty());
        let (fraction, rest) = fraction.unwrap_or(("", rest));
        let (power, rest) = read_power(rest).unwrap_or((0, rest));

        let all = [whole, fraction].concat();
        let digits = all.trim_matches('0').to_owned();
        let up_to_last_digit = all.trim_end_matches('0').len();
        let shift = whole.len().cast_signed() - up_to_last_digit.cast_signed();
        let exponent = if digits.is_empty() {
            0
        } else {
            i64::from(power) + shift as i64
        };

        let padding = whole.len() - whole.trim_start_matches('0').len().max(1);
        let number = Self {
            digits,
            exponent,
            padding,
        };
        (number, rest)
    }
}

/// Reads an exponent such as `e-7`.
fn read_power(text: &str) -> Option<(i32, &str)> {
    let signed = text.strip_prefix(['e', 'E'])?;
    let (_, rest) = split_digits(signed.strip_prefix(['+', '-']).unwrap_or(signed));
    let power = signed.get(..signed.len() - rest.len())?.parse().ok()?;
    Some((power, rest))
}

fn split_digits(text: &str) -> (&str, &str) {
    let end = text.find(|it: char| !it.is_ascii_digit());
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::hint::black_box;
    use std::time::Instant;

    use super::*;

    /// Hex has an `e` every few bytes, so a cost for the rest of the string would be quadratic.
    #[test]
    fn reading_an_exponent_does_not_visit_the_rest_of_the_string() {
        // The fastest of many calls does not depend on the machine's load.
        let fastest = |rest: usize| {
            let text = format!("e7{}", "a".repeat(rest));
            let time = |_| {
                let began = Instant::now();
                assert_matches!(read_power(black_box(&text)), Some((7, _)));
                began.elapsed().as_nanos().max(100)
            };
            (0..200).map(time).min().expect("there are calls")
        };

        let (short, long) = (fastest(10), fastest(50_000_000));
        assert!(long < short * 50, "{short} ns and {long} ns");
    }
}
