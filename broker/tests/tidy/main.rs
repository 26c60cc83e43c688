//! The repository checks itself: its layers, the homes of `unsafe` and of I/O, unread settings and metrics, and the truth of the manual.
//!
//! Every rule is a pure function from texts to complaints, so that its own tests can feed it something bad. A complaint says where, what,
//! and what to think about before the rule is changed. Generated documents are rewritten with `CORELINE_UPDATE_DOCS=1 cargo test --test
//! tidy`.

mod docs;
mod features;
mod layers;
mod origin;
mod paths;
mod quick;
mod source;
mod troubleshooting;
mod unread;
mod unsafe_code;
mod waits;

use source::{Source, workspace};

fn check(rule: &str, complaints: Vec<String>) {
    assert!(complaints.is_empty(), "{rule}\n\n{}\n", complaints.join("\n"));
}

fn each(sources: &[Source], rule: impl Fn(&Source) -> Vec<String>) -> Vec<String> {
    sources.iter().flat_map(rule).collect()
}

#[test]
fn crates_depend_downwards_only() {
    let complaints = layers::manifests(&source::manifests()).into_iter().chain(each(&workspace(), layers::crate_uses)).collect();
    check(layers::CRATE_RULE, complaints);
}

#[test]
fn the_running_server_does_not_use_the_command_line() {
    check(layers::COMMAND_LINE_RULE, each(&workspace(), layers::command_line_uses));
}

#[test]
fn the_console_and_the_load_tester_do_not_depend_on_the_command_line() {
    check(layers::COMMAND_LINE_CRATE_RULE, layers::command_line_dependents());
}

#[test]
fn no_crate_is_patched_or_copied() {
    check(origin::RULE, [each(&source::cargo_files(), origin::cargo_file), each(&workspace(), origin::copied)].concat());
}

#[test]
fn no_command_compiles_a_crate_a_second_time() {
    check(features::RULE, features::compiled_twice());
}

#[test]
fn tests_have_no_time_limits_of_their_own() {
    check(waits::RULE, each(&workspace(), waits::own_limits));
}

#[test]
fn the_quick_tests_need_no_other_program() {
    check(quick::RULE, quick::foreign_programs(&workspace()));
}

#[test]
fn broker_modules_depend_downwards_only() {
    check(layers::MODULE_RULE, layers::broker_modules(&workspace()));
}

#[test]
fn storage_modules_depend_downwards_only() {
    check(layers::STORAGE_RULE, layers::storage_modules(&workspace()));
}

#[test]
fn bench_modules_depend_downwards_only() {
    check(layers::BENCH_RULE, layers::bench_modules(&workspace()));
}

#[test]
fn only_shells_do_io() {
    check(layers::IO_RULE, each(&workspace(), layers::io_homes));
}

#[test]
fn unsafe_stays_in_its_homes_and_says_why_it_is_sound() {
    check(unsafe_code::RULE, each(&workspace(), unsafe_code::unsafe_homes));
}

#[test]
fn settings_and_metrics_that_are_declared_are_used() {
    check(unread::RULE, unread::check(&workspace()));
}

#[test]
fn the_readme_says_what_the_code_says() {
    check(docs::RULE, docs::check());
}

#[test]
fn every_alert_and_finding_has_its_steps_and_they_are_tried() {
    check(troubleshooting::RULE, troubleshooting::check(&workspace()));
}

#[test]
fn files_that_are_named_exist() {
    check(paths::RULE, paths::check(&workspace(), &source::documents()));
}

#[test]
fn links_lead_to_files_and_headings() {
    check(paths::RULE, source::documents().iter().flat_map(|(page, text)| paths::broken_links(&source::root(), page, text)).collect());
}

#[test]
fn metric_names_are_unique() {
    let all = coreline_dataplane::metrics::registry::all();
    let doubled = all.iter().filter(|m| all.iter().filter(|other| other.name == m.name).count() > 1);
    check("A metric has one name and one declaration.", doubled.map(|m| m.name.to_string()).collect());
}
