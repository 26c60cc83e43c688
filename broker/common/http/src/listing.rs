//! Reads one page of a bucket's listing, in the forms that services give it, and says what a storage class means for reading. Pure.

use std::collections::BTreeMap;

use rusty_s3::actions::ListObjectsV2;

const ROOT: &str = "<ListBucketResult";
const ROOT_END: &str = "</ListBucketResult>";
const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";
const AMAZON_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// Classes whose objects can always be read.
const ONLINE_CLASSES: [&str; 8] =
    ["STANDARD", "STANDARD_IA", "ONEZONE_IA", "REDUCED_REDUNDANCY", "GLACIER_IR", "EXPRESS_ONEZONE", "NEARLINE", "COLDLINE"];
/// Classes whose objects can be read only for some days after a request to restore them.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// A listed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its size.
    pub bytes: u64,
    /// The storage class of an object.
    pub class: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page {
    /// By key.
    pub(super) entries: BTreeMap<String, Entry>,
    /// `None` on the last page.
    pub(super) next: Option<Next>,
    /// The service has listed them in the order of their keys.
    pub(super) is_sorted: bool,
}

/// How to ask for the next page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Token(String),
    /// A service that answers in version 1 of the listing continues after a key.
    After(String),
}

impl Entry {
    /// True if it can be read only after a request to restore it.
    pub fn is_archived(&self) -> bool {
        self.class.as_deref().is_some_and(|class| ARCHIVE_CLASSES.contains(&class))
    }

    /// False if only a read can tell: INTELLIGENT_TIERING may archive an object, and ARCHIVE is readable at some services only.
    pub fn is_online(&self) -> bool {
        self.class.as_deref().is_none_or(|class| class.is_empty() || ONLINE_CLASSES.contains(&class))
    }
}

pub(super) fn parse(text: &str) -> Result<Page, String> {
    let (_, rest) = text.split_once(ROOT).ok_or("it has no ListBucketResult")?;
    let (_, body) = rest.split_once('>').ok_or("it ends in its first tag")?;
    // The parser takes the end of the text for the end of the list.
    if !body.contains(ROOT_END) {
        return Err("it is cut off".into());
    }
    let is_truncated = body.contains(TRUNCATED);
    // The parser takes only Amazon's namespace, and no truncated page without a token.
    let text = format!("{ROOT} xmlns=\"{AMAZON_NAMESPACE}\">{}", body.replace(TRUNCATED, ""));
    let parsed = ListObjectsV2::parse_response(&text).map_err(|why| why.to_string())?;
    let next = match (parsed.next_continuation_token, parsed.contents.last()) {
        (Some(token), _) => Some(Next::Token(token)),
        (None, _) if !is_truncated => None,
        (None, Some(last)) => Some(Next::After(last.key.clone())),
        (None, None) => return Err("it is truncated, and does not say where it continues".into()),
    };
    let is_sorted = parsed.contents.is_sorted_by_key(|object| &object.key);
    let mut entries = BTreeMap::new();
    for object in parsed.contents {
        // A file that was left out would count as missing.
        let bytes = object.size.ok_or_else(|| format!("it gives no size for '{}'", object.key))?;
        entries.insert(object.key, Entry { bytes, class: object.storage_class });
    }
    Ok(Page { entries, next, is_sorted })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &str = "<Contents><Key>p/a</Key><Generation>17</Generation><Size>3</Size></Contents>";

    fn page(attributes: &str, body: &str) -> Result<Page, String> {
        parse(&format!("<?xml version='1.0' encoding='UTF-8'?><ListBucketResult{attributes}><Name>b</Name>{body}</ListBucketResult>"))
    }

    #[test]
    fn any_namespace_or_none_is_read() {
        for attributes in [" xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"", "\n  xmlns='http://doc.s3.amazonaws.com/2006-03-01'", ""] {
            let entries = [("p/a".to_owned(), Entry { bytes: 3, class: None })].into();
            assert_eq!(page(attributes, OBJECT), Ok(Page { entries, next: None, is_sorted: true }), "{attributes}");
        }
    }

    #[test]
    fn a_page_that_is_not_whole_never_ends_the_listing() {
        let next = |body: &str| page("", body).map(|page| page.next);
        let token = "<NextContinuationToken>t</NextContinuationToken>";
        assert_eq!(next(&format!("{TRUNCATED}{token}{OBJECT}")), Ok(Some(Next::Token("t".into()))));
        assert_eq!(next(&format!("{TRUNCATED}<NextMarker>p/a</NextMarker>{OBJECT}")), Ok(Some(Next::After("p/a".into()))));
        assert_eq!(next(&format!("<IsTruncated>false</IsTruncated>{token}{OBJECT}")), Ok(None));
        assert!(next(TRUNCATED).is_err());
        assert!(next("<Contents><Key>p/a</Key></Contents>").is_err());
        assert!(parse("<html>Please log in</html>").is_err());
        assert!(parse(&format!("<ListBucketResult>{OBJECT}")).is_err());
    }

    #[test]
    fn an_unknown_class_is_neither_online_nor_archived() {
        let entry = |class: &str| Entry { bytes: 1, class: Some(class.into()) };
        assert!(entry("GLACIER_IR").is_online());
        assert!(entry("GLACIER").is_archived());
        assert!(!entry("INTELLIGENT_TIERING").is_online());
        assert!(!entry("INTELLIGENT_TIERING").is_archived());
    }
}
