//! `Mix`: a distribution of sizes, and a few sizes with weights that have its mean. Pure.

use crate::number::decimals;

/// Two buckets for each power of two.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Mix(Vec<Bucket>);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Bucket {
    count: f64,
    sum: f64,
}

impl Bucket {
    fn mean(self) -> f64 {
        self.sum / self.count
    }
}

impl Mix {
    pub(super) fn add(&mut self, size: usize) {
        let power = size.max(2).ilog2();
        let index = if size < 2 { size } else { 2 * power as usize + ((size >> (power - 1)) & 1) };
        self.add_at(index, Bucket { count: 1.0, sum: size as f64 });
    }

    /// Adds each size of another `times` times.
    pub(super) fn absorb(&mut self, other: &Mix, times: f64) {
        for (index, bucket) in other.0.iter().enumerate() {
            self.add_at(index, Bucket { count: bucket.count * times, sum: bucket.sum * times });
        }
    }

    fn add_at(&mut self, index: usize, more: Bucket) {
        if self.0.len() <= index {
            self.0.resize(index + 1, Bucket::default());
        }
        self.0[index].count += more.count;
        self.0[index].sum += more.sum;
    }

    pub(super) fn mean(&self) -> f64 {
        self.0.iter().map(|bucket| bucket.sum).sum::<f64>() / self.0.iter().map(|bucket| bucket.count).sum::<f64>().max(f64::MIN_POSITIVE)
    }

    /// Whole sizes in ascending order, with their shares. `change` is applied to each first.
    pub(super) fn sizes(&self, change: impl Fn(f64) -> f64) -> Vec<(u64, f64)> {
        let mut buckets: Vec<Bucket> = self.0.iter().copied().filter(|bucket| bucket.count > 0.0).collect();
        let count: f64 = buckets.iter().map(|bucket| bucket.count).sum();
        let sum = buckets.iter().map(|bucket| bucket.sum).sum::<f64>().max(1.0);
        // A rare size stays apart if it has many of the bytes.
        let weight = |bucket: Bucket| (bucket.count / count).max(bucket.sum / sum);
        let loss = |pair: &[Bucket]| weight(pair[0]).min(weight(pair[1])) * ((pair[1].mean() + 1.0) / (pair[0].mean() + 1.0)).ln().powi(2);
        while let Some((at, least)) = buckets.windows(2).map(loss).enumerate().min_by(|a, b| a.1.total_cmp(&b.1))
            && (buckets.len() > SIZES_MAX || least < LOSS_UNSEEN)
        {
            let next = buckets.remove(at + 1);
            buckets[at] = Bucket { count: buckets[at].count + next.count, sum: buckets[at].sum + next.sum };
        }
        let mut sizes: Vec<(u64, f64)> = Vec::new();
        for bucket in buckets {
            let mean = change(bucket.mean());
            // Rounding 1.4 would lose more than a quarter, so it becomes some of 1 and some of 2.
            let above = if (mean.round() - mean).abs() > 0.015 * mean { mean.fract() } else { mean.fract().round() };
            for (size, part) in [(mean as u64, 1.0 - above), (mean as u64 + 1, above)].into_iter().filter(|(_, part)| *part > 0.0) {
                match sizes.iter_mut().find(|(known, _)| *known == size) {
                    Some((_, share)) => *share += part * bucket.count / count,
                    None => sizes.push((size, part * bucket.count / count)),
                }
            }
        }
        sizes
    }
}

/// As a scenario has them: `100:90, 4096:10`.
pub(super) fn show(sizes: &[(u64, f64)]) -> String {
    sizes.iter().map(|(size, share)| format!("{size}:{}", rounded(100.0 * share))).collect::<Vec<_>>().join(", ")
}

/// A number of TOML with three significant digits, or all digits of its integer part.
pub(super) fn rounded(value: f64) -> String {
    match value {
        _ if value <= 0.0 => "0".to_owned(),
        _ if value >= 99.95 => format!("{value:.0}"),
        _ => decimals(value, (2.0 - value.log10().floor()) as usize),
    }
}

const SIZES_MAX: usize = 5;
/// As when a tenth of the records are a half larger than the others.
const LOSS_UNSEEN: f64 = 0.016;

#[cfg(test)]
mod tests {
    use super::*;

    fn of(sizes: impl IntoIterator<Item = usize>) -> Mix {
        let mut mix = Mix::default();
        sizes.into_iter().for_each(|size| mix.add(size));
        mix
    }

    #[test]
    fn few_sizes_keep_the_mean() {
        for mix in [of(0..5_000), of([1, 1, 1, 2, 2, 3, 4, 5, 5, 9]), of((0..20).map(|power| 1 << power))] {
            let sizes = mix.sizes(|size| size);
            let mean: f64 = sizes.iter().map(|(size, share)| *size as f64 * share).sum();
            assert!(sizes.len() <= 2 * SIZES_MAX && (mean / mix.mean() - 1.0).abs() < 0.015, "{sizes:?}");
        }
    }

    #[test]
    fn close_sizes_become_one_and_a_rare_large_one_stays() {
        assert_eq!(show(&of(120..141).sizes(|size| size)), "130:100");
        assert_eq!(show(&of([100; 9_999].into_iter().chain([900_000])).sizes(|size| size)), "100:100, 900000:0.01");
        assert_eq!(show(&of([0, 9, 200, 200]).sizes(|size| size.max(32.0))), "32:50, 200:50");
    }
}
