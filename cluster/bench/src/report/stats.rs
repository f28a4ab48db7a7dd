//! Summary statistics. Those of an empty sample are zero.

use std::f64::consts::FRAC_PI_2;

pub fn round(value: f64, decimals: i32) -> f64 {
    let scale = 10_f64.powi(decimals);
    (value * scale).round() / scale
}

pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).map_or(0.0, |upper| upper.midpoint(values[(values.len() - 1) / 2]))
}

/// Takes the upper median, so that an outage is never understated.
pub fn median_and_max(mut values: Vec<u64>) -> [u64; 2] {
    values.sort_unstable();
    [values.get(values.len() / 2), values.last()].map(|value| value.copied().unwrap_or(0))
}

/// The two-sided critical value of Student's t distribution with `freedom` ≥ 1 degrees of freedom.
///
/// With t = √ν tan θ, the density of θ is proportional to cosⁿ θ for n = ν − 1. The reduction formula
/// integrates that exactly, and bisection inverts it.
pub fn student_t(confidence: f64, freedom: usize) -> f64 {
    let integral = |angle: f64| {
        let (sin, cos) = angle.sin_cos();
        let powers = (1 + freedom % 2..freedom).step_by(2).map(|n| n as f64);
        powers.fold(angle, |lower, n| (cos.powf(n - 1.0) * sin + (n - 1.0) * lower) / n)
    };
    let (target, mut low, mut high) = (confidence * integral(FRAC_PI_2), 0.0_f64, FRAC_PI_2);
    for _ in 0..f64::MANTISSA_DIGITS {
        let middle = low.midpoint(high);
        (low, high) = if integral(middle) < target { (middle, high) } else { (low, middle) };
    }
    (freedom as f64).sqrt() * low.tan()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn critical_values_match_the_t_table() {
        let row =
            |confidence| [1, 2, 3, 4, 9, 30, 1000].map(|freedom| round(student_t(confidence, freedom), 3));
        assert_eq!(row(0.95), [12.706, 4.303, 3.182, 2.776, 2.262, 2.042, 1.962]);
        assert_eq!(row(0.99), [63.657, 9.925, 5.841, 4.604, 3.250, 2.750, 2.581]);
    }
}
