//! Reads lists of CPUs in the kernel's format, such as `0-3,8`.

/// The CPUs of a list, in its order. The list may be empty and may have spaces. Every CPU must be below `limit`, which also bounds what a
/// range can allocate.
pub fn parse(text: &str, limit: usize) -> Result<Vec<usize>, String> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let number = |word: &str| {
        let word = word.trim();
        let cpu = word.parse::<usize>().ok().filter(|cpu| *cpu < limit);
        cpu.ok_or_else(|| format!("`{word}` is not a CPU; use a list such as 1 or 2-3,6"))
    };
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first = number(first)?;
        let last = number(last)?;
        if first > last {
            return Err(format!("`{part}` counts downwards"));
        }
        cpus.extend(first..=last);
    }
    Ok(cpus)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_the_kernel_writes_them() {
        for (text, cpus) in [("\n", &[][..]), ("7", &[7]), ("5,0-2\n", &[5, 0, 1, 2]), (" 3 , 4 - 5 ", &[3, 4, 5])] {
            assert_eq!(parse(text, 8).as_deref(), Ok(cpus), "{text}");
        }
        for text in ["x", "1,", "2-", "3-1", "8", "0-99999999999", "-1"] {
            assert!(parse(text, 8).is_err(), "{text}");
        }
    }
}
