//! Means, medians, quantiles and the interval of a mean of few values (Student's t). Pure.

/// The mean; 0 of nothing.
pub fn mean(values: &[f64]) -> f64 {
    if values.is_empty() { 0.0 } else { values.iter().sum::<f64>() / values.len() as f64 }
}

/// The median; 0 of nothing.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    quantile(&values, 0.5)
}

/// A quantile of sorted values, the nearest rank; 0 of nothing.
pub fn quantile(sorted: &[f64], q: f64) -> f64 {
    let Some(last) = sorted.len().checked_sub(1) else { return 0.0 };
    sorted[((last as f64 * q).round() as usize).min(last)]
}

/// The mean and half the width of its confidence interval at level 1 - `alpha`; infinite for fewer than two values.
pub fn interval(values: &[f64], alpha: f64) -> (f64, f64) {
    let mean = mean(values);
    if values.len() < 2 {
        return (mean, f64::INFINITY);
    }
    let n = values.len() as f64;
    let variance = values.iter().map(|v| (v - mean).powi(2)).sum::<f64>() / (n - 1.0);
    (mean, t_quantile(1.0 - alpha / 2.0, n - 1.0) * (variance / n).sqrt())
}

/// The quantile `p` of Student's t with at least one degree of freedom.
pub fn t_quantile(p: f64, df: f64) -> f64 {
    distrs::StudentsT::ppf(p, df)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_t_distribution_is_that_of_the_books() {
        for (p, df, expected) in
            [(0.975, 1.0, 12.706), (0.975, 4.0, 2.776), (0.975, 9.0, 2.262), (0.975, 30.0, 2.042), (0.995, 6.0, 3.707), (0.95, 7.0, 1.895)]
        {
            let t = t_quantile(p, df);
            assert!((t - expected).abs() < 0.001, "t({p}, {df}) is {t}, not {expected}");
        }
    }

    #[test]
    fn quantiles_and_intervals() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), 2.0);
        assert_eq!(quantile(&[], 0.5), 0.0);
        assert_eq!(quantile(&[1.0, 2.0, 3.0, 4.0], 0.99), 4.0);
        let (mean, half) = interval(&[1.0, 2.0, 3.0, 4.0, 5.0], 0.05);
        assert!((mean - 3.0).abs() < 1e-12 && (half - 1.963).abs() < 0.001, "{mean} {half}");
        assert_eq!(interval(&[1.0], 0.05).1, f64::INFINITY);
    }
}
