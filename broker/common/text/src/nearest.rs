//! Suggests the name that was probably meant.

/// The name with the smallest edit distance, if that is at most 2 or a quarter of the length, as for a typing error.
pub fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // A name far longer than any key is not compared: the cost is the product of both lengths.
    if name.len() > 128 {
        return None;
    }
    let allowed = (name.len() / 4).max(2);
    names.map(|candidate| (strsim::levenshtein(name, candidate), candidate)).min().filter(|(d, _)| *d <= allowed).map(|(_, n)| n)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_finds_its_name_and_nonsense_does_not() {
        let names = || ["num.partitions", "log.retention.ms"].into_iter();
        assert_eq!((nearest("num.partition", names()), nearest("zookeeper.connect", names())), (Some("num.partitions"), None));
    }
}
