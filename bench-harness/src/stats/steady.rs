//! Steady state: whether throughput and p99 of the last seconds still drift, by the confidence interval of their slope.

/// Seconds in the window.
pub const SECONDS: usize = 10;

/// Whether the series is steady: the interval of its slope contains 0, or the drift over the window is below 1 % of the mean.
pub fn is_steady(values: &[f64]) -> bool {
    let Some(window) = values.len().checked_sub(SECONDS).map(|from| &values[from..]) else { return false };
    let points: Vec<(f64, f64)> = window.iter().enumerate().map(|(index, value)| (index as f64, *value)).collect();
    let Some((slope, half)) = super::slope(&points) else { return false };
    let mean = window.iter().sum::<f64>() / SECONDS as f64;
    slope.abs() <= half || slope.abs() * SECONDS as f64 <= 0.01 * mean.abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_is_steady_and_a_trend_is_not() {
        let noise = [100.0, 103.0, 98.0, 101.0, 99.0, 102.0, 97.0, 100.0, 103.0, 99.0];
        assert!(is_steady(&noise));
        let climbing: Vec<f64> = noise.iter().enumerate().map(|(i, n)| n + 5.0 * i as f64).collect();
        assert!(!is_steady(&climbing));
        let falling: Vec<f64> = noise.iter().enumerate().map(|(i, n)| n * 0.8f64.powi(i as i32)).collect();
        assert!(!is_steady(&falling));
        assert!(is_steady(&[5.0; 10]), "a constant");
        assert!(!is_steady(&noise[..9]), "too short to tell");
        let (slope, half) =
            crate::stats::slope(&(0..10).map(|i| (f64::from(i), 2.0 * f64::from(i))).collect::<Vec<_>>()).expect("ten values");
        assert!((slope - 2.0).abs() < 1e-9 && half < 1e-9);
    }
}
