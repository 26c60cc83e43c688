//! Numbers as people read them.

/// A number with three significant digits, or all digits of its integer part.
pub(crate) fn number(value: f64) -> String {
    let magnitude = value.abs();
    match magnitude {
        _ if magnitude == 0.0 => "0".into(),
        _ if magnitude >= 99.95 => grouped(value),
        _ if magnitude >= 0.001 => decimals(value, (2.0 - magnitude.log10().floor()) as usize),
        _ => format!("{value:.1e}"),
    }
}

/// A measured figure: a large one has three significant digits too.
pub(crate) fn rounded(value: f64) -> String {
    let unit = 10f64.powf(value.abs().log10().floor() - 2.0);
    number(if unit > 1.0 { (value / unit).round() * unit } else { value })
}

/// A number with at most `decimals` decimals, without trailing zeros.
pub(crate) fn decimals(value: f64, most: usize) -> String {
    format!("{value:.most$}").trim_end_matches('0').trim_end_matches('.').to_string()
}

/// An integer with a comma every three digits.
fn grouped(value: f64) -> String {
    let digits = format!("{:.0}", value.abs());
    let mut out = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    if value < 0.0 { format!("-{out}") } else { out }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_shown_as_people_read_them() {
        let shown: Vec<String> = [0.0, 1_234_567.4, 999.94, 12.345, 50.0, 0.1234, 0.000_012, -4_321.0].into_iter().map(number).collect();
        assert_eq!(shown, ["0", "1,234,567", "1,000", "12.3", "50", "0.123", "1.2e-5", "-4,321"]);
        assert_eq!([0.0, 1_539_309.567, 99.96, 0.012_345].map(rounded), ["0", "1,540,000", "100", "0.0123"]);
    }
}
