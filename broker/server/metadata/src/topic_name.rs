//! Validates topic names, with Kafka's rules and messages.
//!
//! A name has 1 to 249 characters of `[a-zA-Z0-9._-]` and is not `.` or `..`. Two names must not differ only by `.` and `_`, because metric
//! names replace one with the other. Callers: `controller/src/topic.rs`, the image, the metadata handler.

/// Longest name, in characters.
pub(crate) const NAME_LEN_MAX: usize = 249;
/// Kafka's metadata log; a topic with this name cannot be created.
pub const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// Validates a name; returns the error message for the client.
pub fn validate(name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("A topic needs a name".to_owned());
    }
    if name == "." || name == ".." {
        return Err(format!("A topic cannot be named '{name}'"));
    }
    // Kafka counts UTF-16 units; a name that is too long here is also too long there.
    if name.chars().count() > NAME_LEN_MAX {
        return Err(format!("A topic cannot be named '{name}': the limit is {NAME_LEN_MAX} characters"));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        return Err(format!("A topic cannot be named '{name}': use only a-z, A-Z, 0-9, '.', '_' and '-'"));
    }
    Ok(())
}

/// True if the name contains `.` or `_`, so that it can collide.
pub fn may_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}

/// A normal form that is equal for colliding names.
pub fn collision_form(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_refused_in_kafka_s_words() {
        let long = "x".repeat(250);
        let cases = [
            ("", Some("A topic needs a name".to_owned())),
            (".", Some("A topic cannot be named '.'".to_owned())),
            ("..", Some("A topic cannot be named '..'".to_owned())),
            (&long, Some(format!("A topic cannot be named '{long}': the limit is 249 characters"))),
            ("a b/c", Some("A topic cannot be named 'a b/c': use only a-z, A-Z, 0-9, '.', '_' and '-'".to_owned())),
            (&long[..249], None),
            ("...", None),
            ("Az09._-", None),
            ("__consumer_offsets", None),
        ];
        for (name, want) in cases {
            assert_eq!(validate(name).err(), want, "name {name:?}");
        }
    }

    #[test]
    fn dots_and_underscores_collide() {
        assert_eq!(collision_form("v.o"), collision_form("v_o"));
        assert_ne!(collision_form("v-o"), collision_form("v_o"));
        assert!(may_collide("a.b") && may_collide("a_b") && !may_collide("a-b"));
    }
}
