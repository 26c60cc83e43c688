//! Counts, sizes and lists of numbers as messages and tables show them.

/// `1 partition`, `2 partitions`.
pub fn count(n: usize, noun: &str) -> String {
    if n == 1 { format!("1 {noun}") } else { format!("{n} {noun}s") }
}

/// A readable size in bytes.
pub fn show_bytes(bytes: i64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value.abs() >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

/// Comma-separated numbers; `-` for none.
pub fn list<T: std::fmt::Display>(all: &[T]) -> String {
    if all.is_empty() { "-".into() } else { all.iter().map(T::to_string).collect::<Vec<_>>().join(",") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_words() {
        assert_eq!((count(1, "replica"), count(0, "partition")), ("1 replica".into(), "0 partitions".into()));
    }

    #[test]
    fn sizes_have_binary_units() {
        assert_eq!((show_bytes(1023), show_bytes(1536), show_bytes(3 << 30)), ("1023 B".into(), "1.5 KiB".into(), "3.0 GiB".into()));
    }
}
