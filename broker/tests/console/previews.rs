//! The console carries out what it has shown. The steps in Chromium are in `clients/browser/previews.js`.

use coreline_testkit::needs;
use coreline_testkit::toolchain::{Recipe, prepare};

use crate::CORELINE;
use crate::browser::{CHROMIUM, PLAYWRIGHT, drive_with};
use crate::visitor::{Node, SECURED};

pub(crate) static PREVIEWS: Recipe = Recipe { run: &["node", "./previews.js"], ..PLAYWRIGHT };

fn in_browser(case: &str) {
    needs!(CHROMIUM);
    let Some(program) = prepare(&PREVIEWS) else { return };
    // No regular round of retention comes within five minutes.
    let node = Node::start_in(
        &[("TZ", "EST5"), ("CORELINE_RETENTION_FIRST_MS", "3600000")],
        &["offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"],
    );
    drive_with(&program, &node.visitor(), &[CORELINE, &node.broker.addr.to_string(), case]);
}

#[test]
fn a_reset_to_a_time_commits_the_offsets_of_its_preview() {
    in_browser("reset");
}

#[test]
fn a_trim_spares_what_was_written_after_its_preview() {
    in_browser("trim");
}

#[test]
fn a_download_begins_where_its_list_began() {
    in_browser("download");
}

#[test]
fn a_local_time_is_that_of_the_browser_and_is_shown_as_it_was_understood() {
    in_browser("zone");
}

#[test]
fn no_record_from_before_the_chosen_time_is_listed_or_downloaded() {
    in_browser("disorder");
}

#[test]
fn a_retention_that_deletes_is_previewed_and_a_harmless_one_applies_at_once() {
    in_browser("retention");
}

#[test]
fn a_trim_of_a_compacted_or_protected_topic_is_refused_at_its_preview() {
    in_browser("refusal");
}

#[test]
fn a_protected_topic_refuses_what_would_let_its_records_go_later() {
    in_browser("protection");
}

#[test]
fn a_preview_of_a_retention_says_when_and_is_shown_again_for_one_more_record() {
    in_browser("expiry");
}

#[test]
fn an_undelete_that_deletes_another_topic_says_so_first_also_on_a_phone() {
    in_browser("replacement");
}

#[test]
fn no_preview_form_or_download_goes_over_to_a_new_topic_with_the_name() {
    in_browser("successor");
}

#[test]
fn a_trim_of_many_partitions_counts_all_and_shows_the_command_that_does_the_same() {
    in_browser("many");
}

#[test]
fn a_rule_that_is_added_after_the_preview_is_not_removed_unseen() {
    let node = Node::start(SECURED);
    node.add_user("admin", "--admin");
    node.run("acl add bob --allow read --topic a", "");
    let (visitor, path) = (node.logged_in("admin"), "/change/remove-acls");
    let previewed = visitor.post(path, path, "user=bob").previewed();
    node.run("acl add bob --deny read --topic b", "");
    visitor.post(path, path, &format!("user=bob&confirm=bob&{previewed}")).is(200, "no longer that of the last preview");
    assert_eq!(node.run("acl list", "").matches("bob").count(), 2);

    node.add_user("bob", "");
    node.run("acl add bobby --allow read --topic c", "");
    let own_rules = visitor.get("/access").all("<td class=\"name\"><a href=\"", "\"").pop().unwrap();
    assert!(!visitor.get(&own_rules).is(200, "name=b&").0.contains("bobby"));
    let removed = visitor.change("remove-acl", "user=User:bob&permission=deny&operation=read&resource=topic&name=b&host=*");
    removed.is(200, "Undo</a><div class=\"command\"><code>coreline acl add User:bob --deny read --topic b<");
}
