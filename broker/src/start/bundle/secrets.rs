//! Takes secrets out of the texts of a bundle. Pure.
//!
//! The broker prints no secret setting. But a URL may hold a password, and a log file also has the lines of other programs.

use coreline_metadata::config::Config;
use regex::Regex;

const HIDDEN: &str = "(hidden)";

/// Hides the login and the query of each URL.
pub(super) fn without_logins(text: &str) -> String {
    let text = replaced(text, r#"(://)[^/ "\n]+@"#, "${1}(hidden)@");
    replaced(&text, r#"(://[^ "?\n]+\?)[^ "\n]+"#, "${1}(hidden)")
}

/// Hides the values of the secret settings, and the rest of a line after an assignment to something that sounds like one.
pub(super) fn without_secrets(log: &str, config: Option<&Config>) -> String {
    let secrets = config.iter().flat_map(|config| config.named_entries()).filter(|(_, key, _)| key.is_sensitive());
    let secrets = secrets.filter_map(|(_, _, entry)| entry.value.text()).filter(|secret| !secret.is_empty());
    let log = secrets.fold(log.to_owned(), |log, secret| log.replace(&secret, HIDDEN));
    replaced(&log, r#"(?i)((?:password|secret|secret.key|jaas.config|token)"? ?= ?).+"#, "${1}(hidden)")
}

fn replaced(text: &str, pattern: &str, by: &str) -> String {
    Regex::new(pattern).expect("the patterns are constant").replace_all(text, by).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_its_host_and_path() {
        let hidden = without_logins("url = \"https://me:p@ss@id.example/keys?key=k\" # PLAINTEXT://a:1");
        assert_eq!(hidden, "url = \"https://(hidden)@id.example/keys?(hidden)\" # PLAINTEXT://a:1");
    }
}
