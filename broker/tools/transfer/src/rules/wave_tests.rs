//! Stories of two operators and a migration in waves, told to `for_wave` and `for_cancel`.

use proptest::prelude::*;

use super::*;

/// Both clusters and the ledger.
#[derive(Clone, Debug, Default)]
struct World {
    sides: Sides,
    marks: Marks,
    scope: Scope,
}

impl World {
    fn with_source(rules: &[&str]) -> World {
        let mut world = World::default();
        world.sides.source = rules.iter().map(|text| rule(text)).collect();
        world
    }

    /// The wave of this topic begins, and its rules are brought up to date.
    fn wave(&mut self, topic: &str) -> RulePlan {
        self.scope.wave = [topic.to_owned()].into();
        self.scope.coming_topics.insert(topic.to_owned());
        let plan = for_wave(&self.sides, &self.marks, &self.scope);
        self.marks = plan.marks.clone();
        self.write(&plan.changes);
        self.marks.confirm(plan.changes.iter());
        plan
    }

    fn write(&mut self, changes: &[RuleChange]) {
        for change in changes {
            assert_eq!(self.sides.target.get(&change.rule), change.before.as_ref());
            set(&mut self.sides.target, change.rule.clone(), change.after.clone());
        }
    }

    fn cut_over(&mut self, topic: &str) {
        _ = self.wave(topic);
        self.scope.coming_topics.remove(topic);
        self.scope.open_topics.insert(topic.to_owned());
    }

    fn on_source(&mut self, edits: &[&str]) {
        edit(&mut self.sides.source, edits);
    }

    fn on_target(&mut self, edits: &[&str]) {
        edit(&mut self.sides.target, edits);
    }

    #[track_caller]
    fn assert_target(&self, rules: &[&str]) {
        assert_eq!(self.sides.target, rules.iter().map(|text| rule(text)).collect());
    }
}

/// `allow USER TYPE NAME` or `deny ...`, where a name that ends in `+` is a prefix; `quota USER VALUE`; `setting GROUP VALUE`.
fn rule(text: &str) -> (Rule, String) {
    match Vec::from_iter(text.split(' '))[..] {
        ["quota", user, value] => (Rule::Quota { entity: [("user".into(), Some(user.into()))].into(), name: "rate".into() }, value.into()),
        ["setting", group, value] => (Rule::GroupSetting { group: group.into(), name: "level".into() }, value.into()),
        [permission, user, resource, name] => {
            let resource = *ResourceType::ALL.iter().find(|one| one.word() == resource).unwrap();
            let acl = Acl {
                pattern: if name.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal },
                permission: if permission == "deny" { Permission::Deny } else { Permission::Allow },
                ..Acl::allow(&format!("User:{user}"), Operation::All, resource, name.trim_end_matches('+'))
            };
            (Rule::Acl(acl), String::new())
        }
        _ => panic!("no rule: {text}"),
    }
}

/// A leading `-` removes the rule.
fn edit(entries: &mut Entries, edits: &[&str]) {
    for text in edits {
        let (rule, value) = rule(text.trim_start_matches('-'));
        set(entries, rule, Some(value).filter(|_| !text.starts_with('-')));
    }
}

fn set(entries: &mut Entries, rule: Rule, value: Option<String>) {
    match value {
        Some(value) => _ = entries.insert(rule, value),
        None => _ = entries.remove(&rule),
    }
}

fn blocking(plan: &RulePlan) -> usize {
    plan.kept.iter().filter(|kept| kept.blocks_cutover).count()
}

#[test]
fn what_the_source_changes_between_waves_arrives_also_in_a_third() {
    let mut world = World::with_source(&["allow bob topic c", "deny eve topic c+", "allow bob group g", "quota bob 1", "setting g x"]);
    world.cut_over("a");
    world.on_source(&["-allow bob group g", "quota bob 2", "allow ann cluster kafka-cluster"]);
    world.cut_over("b");
    world.on_source(&["-allow bob topic c", "-deny eve topic c+", "-setting g x", "quota bob 3", "deny ann topic c"]);
    assert!(world.wave("c").kept.is_empty());
    assert_eq!(world.sides.target, world.sides.source);
}

#[test]
fn what_the_target_changes_stays_and_is_named_in_every_wave() {
    let all = ["allow bob topic *", "deny eve topic b", "allow bob cluster kafka-cluster", "quota bob 1", "quota ann 1", "setting g x"];
    let mut world = World::with_source(&all);
    world.cut_over("a");
    world.on_target(&["-allow bob topic *", "-deny eve topic b", "-allow bob cluster kafka-cluster", "-quota ann 1"]);
    world.on_target(&["quota bob 9", "setting g y", "allow own topic b"]);
    world.on_source(&["quota bob 2"]);
    for topic in ["b", "c"] {
        let plan = world.wave(topic);
        assert_eq!(plan.kept.len(), all.len());
        assert_eq!(blocking(&plan), 0);
        world.assert_target(&["quota bob 9", "setting g y", "allow own topic b"]);
        world.cut_over(topic);
    }
}

#[test]
fn tidying_or_fencing_the_source_leaves_the_clients_of_the_target_alone() {
    let all = ["allow bob topic a", "allow bob group g", "allow bob transactional-id t+", "setting g x"];
    let mut world = World::with_source(&all);
    world.cut_over("a");
    world.scope.live_groups.insert("g".into());
    world.scope.live_transactional_ids.insert("t-1".into());
    world.sides.source.clear();
    world.on_source(&["deny * topic a", "deny * group g", "allow ann topic a"]);
    let plan = world.wave("b");
    assert_eq!(plan.kept.len(), 7);
    assert_eq!(blocking(&plan), 0);
    world.assert_target(&all);
    world.on_source(&["allow ann group g"]);
    assert_eq!(world.wave("b").changes.len(), 1, "a further client of a group that spans waves");
}

#[test]
fn a_new_pattern_reaches_only_the_topics_that_are_still_to_open() {
    let mut world = World::default();
    world.cut_over("shop-a");
    world.on_source(&["allow bob topic shop-+", "deny eve topic *", "allow ann topic shop-b+"]);
    world.cut_over("shop-b");
    let of_second = ["allow bob topic shop-b", "deny eve topic shop-b", "allow ann topic shop-b+"];
    world.assert_target(&of_second);
    assert_eq!(world.wave("shop-c").kept.len(), 2);
    world.assert_target(&[&of_second[..], &["allow bob topic shop-c", "deny eve topic shop-c"]].concat());
    world.on_source(&["-allow bob topic shop-+"]);
    _ = world.wave("shop-c");
    world.assert_target(&[&of_second[..], &["deny eve topic shop-c"]].concat());
}

#[test]
fn no_grant_arrives_without_the_denial_that_limits_it() {
    let mut world = World::with_source(&["allow * topic pay-+", "allow bob topic later", "deny bob topic *", "allow ann topic logs-+"]);
    world.on_source(&["allow * group *", "deny bob group *", "allow ann group of-ann"]);
    world.scope.open_topics.insert("own".to_owned());
    world.scope.live_groups.insert("own".to_owned());
    let of_first = ["allow * topic pay-1", "deny bob topic pay-1", "allow ann topic logs-+", "allow ann group of-ann"];
    for _ in 0..2 {
        _ = world.wave("pay-1");
        world.assert_target(&of_first);
    }
    world.cut_over("pay-1");
    _ = world.wave("later");
    world.assert_target(&[&of_first[..], &["allow bob topic later", "deny bob topic later"]].concat());
}

#[test]
fn a_revoked_pattern_that_live_topics_need_blocks_only_the_waves_that_it_covers() {
    let administrator = ["allow root topic *", "allow root cluster kafka-cluster"];
    let mut world = World::with_source(&["allow bob topic shop-+", "deny eve topic *"]);
    world.on_source(&administrator);
    world.on_target(&administrator);
    world.cut_over("shop-a");
    world.sides.source.clear();
    assert_eq!(blocking(&world.wave("logs")), 0);
    let plan = world.wave("shop-b");
    assert_eq!(blocking(&plan), 1);
    assert!(plan.changes.is_empty());
    world.on_target(&["-allow bob topic shop-+"]);
    assert_eq!(blocking(&world.wave("shop-b")), 0);
}

#[test]
fn after_a_wave_without_marks_nothing_is_guessed() {
    let mut world = World::with_source(&["allow bob topic a", "allow ann topic b", "allow ann group of-b", "allow bob group other"]);
    world.on_source(&["quota bob 1", "quota ann 1", "allow cy topic c"]);
    world.on_target(&["allow eve topic b", "quota bob 9"]);
    world.scope = Scope { open_topics: ["a".into()].into(), coming_groups: ["of-b".into()].into(), ..Scope::default() };
    // A copy of that wave has noted that it brought the quota, which the operator has raised since.
    world.marks = Marks::first([mark_of(&rule("quota bob 1").0)].into_iter(), true);
    let plan = world.wave("b");
    assert_eq!(blocking(&plan), 1);
    assert_eq!(plan.kept.len(), 6);
    world.assert_target(&["allow eve topic b", "quota bob 9", "allow ann topic b", "allow ann group of-b"]);
    world.cut_over("b");
    world.on_source(&["quota cy 5"]);
    assert_eq!(world.wave("c").changes.len(), 2, "the rule of the third wave, and the quota that is new for certain");
}

#[test]
fn a_cancel_takes_only_what_was_copied_and_is_unchanged() {
    let mut world = World::with_source(&["allow bob topic a", "allow both topic a", "quota bob 1", "quota ann 1", "quota own 1"]);
    world.on_target(&["allow both topic a", "quota own 7"]);
    _ = world.wave("a");
    world.on_target(&["quota ann 9"]);
    world.write(&for_cancel(&world.sides.target, &world.marks));
    world.assert_target(&["allow both topic a", "quota own 7", "quota ann 9"]);
}

#[test]
fn what_the_operator_has_changed_outlasts_any_number_of_cancels_also_those_that_end_midway() {
    for written in 0..=2 {
        let all =
            ["allow bob topic a", "allow both topic a", "deny eve topic a", "quota bob 1", "quota ann 1", "setting g x", "setting h x"];
        let mut world = World::with_source(&all);
        world.on_target(&["allow both topic a"]);
        _ = world.wave("a");
        world.on_target(&["-allow bob topic a", "-quota bob 1", "quota ann 9", "-setting g x"]);
        for round in 0..2 {
            let removed = for_cancel(&world.sides.target, &world.marks);
            assert_eq!(removed.len(), 2);
            world.marks = marks_for_cancel(&world.sides.target, &world.marks);
            world.write(&removed[..written]);
            if round == 0 {
                world.on_target(&["-allow both topic a", "-quota ann 9"]);
            }
            _ = world.wave("a");
            world.assert_target(&["deny eve topic a", "setting h x"]);
        }
        world.on_target(&["allow bob topic a"]);
        assert_eq!(for_cancel(&world.sides.target, &world.marks).len(), 2, "the operator has added this one");
    }
}

#[test]
fn rules_that_are_not_listed_for_a_while_keep_their_marks() {
    let mut world = World::with_source(&["allow bob topic b"]);
    world.cut_over("a");
    let without_acls = Sides { unlisted: vec![Kind::Acl], ..Sides::default() };
    world.marks = for_wave(&without_acls, &world.marks, &world.scope).marks;
    world.sides.source.clear();
    _ = world.wave("b");
    world.assert_target(&[]);
}

proptest! {
    #[test]
    fn a_command_that_ends_among_its_changes_is_finished_by_the_next(
        before in proptest::collection::vec(0..3u8, 4),
        after in proptest::collection::vec(0..3u8, 4),
        written in 0..5usize,
    ) {
        let quotas = |values: &[u8]| -> Entries {
            values.iter().enumerate().filter(|(_, value)| **value > 0).map(|(user, value)| rule(&format!("quota {user} {value}"))).collect()
        };
        let mut world = World::default();
        world.sides.source = quotas(&before);
        world.cut_over("a");
        world.sides.source = quotas(&after);
        let plan = for_wave(&world.sides, &world.marks, &world.scope);
        world.marks = plan.marks;
        world.write(&plan.changes[..written.min(plan.changes.len())]);
        prop_assert!(world.wave("b").kept.is_empty());
        prop_assert_eq!(&world.sides.target, &world.sides.source);
        prop_assert_eq!(for_cancel(&world.sides.target, &world.marks).len(), world.sides.target.len());
    }
}
