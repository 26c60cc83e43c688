//! The few files that may use `unsafe`, and the reason beside each use.

use crate::source::Source;

pub(crate) const RULE: &str = "`unsafe` has few homes, and each use says `// SAFETY:` why it is sound, or a crate does it for us. Think: does \
nix, rustix or a safe type already do this?";

/// Files and folders that may hold `unsafe`. The test of the process takes rights away from its child between fork and exec; the client
/// program asks librdkafka for a member's generation, which no crate does. The storing floor borrows a descriptor that its library gives
/// only as a number.
const UNSAFE_HOMES: &[&str] = &[
    "bench-harness/src/floor/store/disk.rs",
    "storage/reactor/",
    "storage/src/io/",
    "broker/common/auth/src/kerberos/library.rs",
    "broker/server/dataplane/src/net/sendfile.rs",
    "broker/server/dataplane/src/sys.rs",
    "broker/tests/cluster/sick.rs",
    "broker/tests/node/process.rs",
    "broker/tests/node/service.rs",
    "broker/tests/clients/rust-rdkafka/src/member.rs",
];

/// Checks where `unsafe` is and that a `SAFETY:` comment stands within the four lines above it.
pub(crate) fn unsafe_homes(source: &Source) -> Vec<String> {
    let lines: Vec<&str> = source.text.lines().collect();
    let mut complaints = Vec::new();
    for (i, line) in lines.iter().enumerate() {
        let code = line.split("//").next().unwrap_or("");
        if !words(code).any(|w| w == "unsafe") {
            continue;
        }
        if !UNSAFE_HOMES.iter().any(|home| source.path.starts_with(home)) {
            complaints.push(format!("{}:{}: `unsafe` outside its homes", source.path, i + 1));
        } else if !lines[i.saturating_sub(4)..=i].iter().any(|l| l.contains("SAFETY:") || l.contains("# Safety")) {
            complaints.push(format!("{}:{}: `unsafe` without a SAFETY comment", source.path, i + 1));
        }
    }
    complaints
}

/// Identifiers of a line: `unsafe_code` is one word. Text in double quotes is not looked at.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split('"').step_by(2).flat_map(|part| part.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_is_found_outside_and_unexplained() {
        let found = |path: &str, text: &str| unsafe_homes(&Source::new(path, text)).len();
        assert_eq!(found("broker/server/dataplane/src/net/send.rs", "// SAFETY: fine\nunsafe { f() }\n"), 1);
        assert_eq!(found("storage/src/io/aligned.rs", "unsafe { f() }\n"), 1);
        assert_eq!(found("storage/src/io/aligned.rs", "// SAFETY: the length was checked\nunsafe { f() }\n"), 0);
        assert_eq!(
            found("broker/server/dataplane/src/net/send.rs", "// unsafe would be wrong here\nlet s = \"unsafe\"; #[allow(unsafe_code)]\n"),
            0
        );
    }
}
