//! The error messages that are part of the protocol, because programs match on Apache Kafka's wording of them.
//!
//! All other messages are this project's own. A text belongs here only if `kafka.md` names who matches on it; a test checks that.

use std::fmt::Display;

macro_rules! texts {
    ($($name:ident($($argument:ident),*) = $text:literal;)*) => {
        /// All texts, with their arguments in braces.
        pub const ALL: &[&str] = &[$($text),*];
        $(
            #[doc = concat!("`", $text, "`")]
            pub fn $name($($argument: impl Display),*) -> String {
                std::fmt::format(format_args!($text, $($argument = $argument),*))
            }
        )*
    };
}

texts! {
    dead_letter_rejected() = "Offset rejected by client.";
    dead_letter_exhausted() = "Offset delivery count exceeded the threshold.";
    same_partition_count(count) = "Topic already has {count} partition(s).";
    fewer_partitions(topic, count, asked) = "The topic {topic} currently has {count} partition(s); {asked} would not be an increase.";
    assignment_count(added, given) = "Attempted to add {added} additional partition(s), but only {given} assignment(s) were specified.";
    assignment_with_gaps() = "partitions should be a consecutive 0-based integer sequence";
    assignment_of_other_size(given, factor) = "The manual partition assignment includes a partition with {given} replica(s), \
        but this is not consistent with previous partitions, which have {factor} replica(s).";
    assignment_repeats_broker(id) = "The manual partition assignment includes the broker {id} more than once.";
    assignment_to_unknown_broker(id) = "The manual partition assignment includes broker {id}, but no such broker is registered.";
    replication_factor_changes(from, to) = "The replication factor is changed from {from} to {to}";
    election_in_unknown_topic(topic) = "No such topic as {topic}";
    no_preferred_leader() = "The preferred leader was not available.";
    setting_twice() = "Error due to duplicate config keys";
    null_setting(key) = "Null value not supported for : {key}";
    null_setting_of_new_topic(key) = "Null value not supported for topic configs: {key}";
    not_a_list(operation, key) = "Can't {operation} to key {key} because its type is not LIST.";
    invalid_setting(value, key, reason) = "Invalid value {value} for configuration {key}: {reason}";
    ratio_above(max) = "Value must be no more than {max}";
    below_setting(key, bound) = "{key} must be greater than or equal to {bound}";
    needs_restart(keys) = "Cannot update these configs dynamically: [{keys}]";
    unknown_group(group) = "Group {group} not found.";
    no_authorizer() = "No Authorizer is configured";
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_lists_exactly_these_texts() {
        let section = include_str!("../../../docs/reference/kafka.md")
            .split("\n## ")
            .find(|section| section.starts_with("Error messages"))
            .expect("a section");
        let listed: Vec<&str> = section.lines().filter_map(|row| Some(row.strip_prefix("| `")?.split_once("` | ")?.0)).collect();
        assert_eq!(listed, super::ALL);
    }
}
