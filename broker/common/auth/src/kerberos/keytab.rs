//! Picks the entries of some principals out of the bytes of a keytab, in the format that MIT, Heimdal, Java and `ktpass` write. Pure.

/// The first bytes of that format.
const MARK: [u8; 2] = [5, 2];

/// A keytab with only the entries whose principal, as `NAME/INSTANCE@REALM`, is wanted. `None` if there is none.
///
/// It ends before an entry that is cut short, because `ktadd` may be appending it.
pub(super) fn only(keytab: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<Vec<u8>> {
    let (mut rest, mut picked) = (keytab.strip_prefix(&MARK)?, MARK.to_vec());
    while let Some((size, after)) = rest.split_first_chunk()
        && let length = i32::from_be_bytes(*size)
        && length != 0
        && let Some((entry, after)) = after.split_at_checked(length.unsigned_abs() as usize)
    {
        // A negative length is that of a removed entry.
        if length > 0 && principal(entry).is_some_and(|name| is_wanted(&name)) {
            picked.extend([&size[..], entry].concat());
        }
        rest = after;
    }
    (picked.len() > MARK.len()).then_some(picked)
}

fn principal(entry: &[u8]) -> Option<String> {
    let (count, mut rest) = entry.split_first_chunk()?;
    let mut text = || {
        let (length, after) = rest.split_first_chunk()?;
        let (bytes, after) = after.split_at_checked(u16::from_be_bytes(*length).into())?;
        rest = after;
        std::str::from_utf8(bytes).ok()
    };
    let realm = text()?;
    let parts: Vec<&str> = (0..u16::from_be_bytes(*count)).map(|_| text()).collect::<Option<_>>()?;
    Some(format!("{}@{realm}", parts.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_principals_holes_and_a_torn_end_are_left_out() {
        let entry = |service: u8| [&[0, 0, 0, 14, 0, 2, 0, 1, b'R', 0, 1, service, 0, 1, b'h'][..], b"key"].concat();
        let hole = [&(-14_i32).to_be_bytes()[..], &entry(b'k')[4..]].concat();
        let keytab = [&MARK[..], &entry(b'x'), &hole, &entry(b'k'), &entry(b'k')].concat();
        let wanted = [&MARK[..], &entry(b'k')].concat();
        for length in 0..keytab.len() {
            let is_whole = length >= keytab.len() - entry(b'k').len();
            assert_eq!(only(&keytab[..length], |name| name == "k/h@R").as_ref(), is_whole.then_some(&wanted), "{length}");
        }
    }
}
