//! Compares the lines of two versions of a schema. Pure.

/// Cells of the table of common lines. Beyond, all lines between the first and the last difference count as changed.
const CELLS_MAX: usize = 250_000;

#[derive(Debug, PartialEq)]
pub(super) enum Line<'a> {
    Kept(&'a str),
    Removed(&'a str),
    Added(&'a str),
}

/// Keeps as many lines as it can.
pub(super) fn compare<'a>(old: &'a [String], new: &'a [String]) -> Vec<Line<'a>> {
    // A member that is added to the end of a list gives the one before it a comma, which is no change of that one.
    let is_same = |(a, b): &(&String, &String)| a.trim_end_matches(',') == b.trim_end_matches(',');
    let head = old.iter().zip(new).take_while(is_same).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(is_same).count();
    let (removed, added) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    // The number of lines that `removed[i..]` and `added[j..]` have in common.
    let mut common = Vec::new();
    if (removed.len() + 1) * (added.len() + 1) <= CELLS_MAX {
        common = vec![vec![0u16; added.len() + 1]; removed.len() + 1];
        for i in (0..removed.len()).rev() {
            crate::pace::step();
            for j in (0..added.len()).rev() {
                common[i][j] =
                    if is_same(&(&removed[i], &added[j])) { common[i + 1][j + 1] + 1 } else { common[i + 1][j].max(common[i][j + 1]) };
            }
        }
    }
    let mut lines: Vec<Line<'a>> = new[..head].iter().map(|line| Line::Kept(line)).collect();
    let (mut i, mut j) = (0, 0);
    while i < removed.len() && j < added.len() && !common.is_empty() {
        if is_same(&(&removed[i], &added[j])) {
            lines.push(Line::Kept(&added[j]));
            i += 1;
            j += 1;
        } else if common[i + 1][j] >= common[i][j + 1] {
            lines.push(Line::Removed(&removed[i]));
            i += 1;
        } else {
            lines.push(Line::Added(&added[j]));
            j += 1;
        }
    }
    lines.extend(removed[i..].iter().map(|line| Line::Removed(line)));
    lines.extend(added[j..].iter().map(|line| Line::Added(line)));
    lines.extend(new[new.len() - tail..].iter().map(|line| Line::Kept(line)));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(old: &str, new: &str) -> String {
        let lines = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let sign = |line: &Line<'_>| match line {
            Line::Kept(text) => format!(" {text}"),
            Line::Removed(text) => format!(" -{text}"),
            Line::Added(text) => format!(" +{text}"),
        };
        compare(&lines(old), &lines(new)).iter().map(sign).collect()
    }

    #[test]
    fn only_what_differs_is_marked_and_nothing_is_lost_in_a_large_text() {
        assert_eq!(shown("a b c d e", "a x c e, f"), " a -b +x c -d e, +f");
        assert_eq!([shown("a a", "a"), shown("", "a")], [" a -a", " +a"]);
        let large = shown(&format!("h {} t", "a b ".repeat(400)), &format!("h {} t", "b a ".repeat(400)));
        assert_eq!((large.matches('-').count(), large.matches('+').count()), (800, 800));
    }
}
