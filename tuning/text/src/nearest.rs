//! Suggests the name that was probably meant.

/// The name with the smallest edit distance, if that is at most 2 or a quarter of the length, as for a typing error.
pub fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // A name far longer than any key is not compared: the cost is the product of both lengths.
    if name.len() > 128 {
        return None;
    }
    let allowed = (name.len() / 4).max(2);
    names.map(|candidate| (edit_distance(name, candidate), candidate)).min().filter(|(d, _)| *d <= allowed).map(|(_, n)| n)
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b = b.as_bytes();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(x != *y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_finds_its_name_and_nonsense_does_not() {
        let names = || ["num.partitions", "log.retention.ms"].into_iter();
        assert_eq!((nearest("num.partition", names()), nearest("zookeeper.connect", names())), (Some("num.partitions"), None));
        assert_eq!(edit_distance("kitten", "sitting"), 3);
    }
}
