//! Users, ACLs and quotas, and which rule decides a request.

use coreline_reports::cluster::allowed::Allowed;
use coreline_reports::embed::show_bytes;
use coreline_reports::rights::{self, Rules};
use coreline_reports::{quota, user};
use coreline_wire::acl::{Acl, EVERYBODY, Operation, PatternType, Permission, WILDCARD};
use maud::{Markup, html};

use crate::changes::access::{DEFAULT, OPERATIONS, RESOURCES};
use crate::changes::advice;
use crate::changes::line::Line;
use crate::layout::{Page, Section};
use crate::params::link;
use crate::parts::{NONE, action, badge, command, empty, filter, name, notice, paged, passes_filter, select, sentence, table, tabs};
use crate::reply::Trouble;
use crate::site::Visit;

const TABS: &[(&str, &str)] =
    &[("/access", "Users"), ("/access/acls", "ACLs"), ("/access/quotas", "Quotas"), ("/access/check", "Check a request")];
/// Options of `coreline acl check` with the labels of their fields.
const CHECK_OPTIONS: &[(&str, &str)] = &[("host", "From address"), ("member-of", "Member of")];

/// The tabs stay when one of them is refused, because each needs another right.
fn frame(visit: &Visit<'_>, actions: Markup, body: Result<Markup, Trouble>) -> Page {
    let status = body.as_ref().map_or_else(|trouble| trouble.status, |_| 200);
    let body = html! { (tabs(visit, TABS, &[])) (body.unwrap_or_else(|trouble| notice("bad", &trouble.why))) };
    Page { status, actions, ..Page::new(Section::Access, "Access", body) }
}

pub(super) fn users(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let body = user_list(visit);
    Ok(frame(visit, action(visit, "primary", "Create user", "create-user", &[]), body))
}

fn user_list(visit: &mut Visit<'_>) -> Result<Markup, Trouble> {
    let mut all = user::describe(visit.kafka()?, None)?;
    all.retain(|user| passes_filter(visit, &user.name));
    let (shown, pager) = paged(visit, "page", &all)?;
    let rows = html! {
        @for user in shown { tr {
            td.name { a href=(link("/access/acls", &[("principal", &format!("User:{}", user.name))])) { (name(&user.name)) } }
            td { @for mechanism in user.mechanisms.keys() { (badge("plain", mechanism)) } }
            td.n {
                (action(visit, "small", "Grant", "grant", &[("user", &user.name)]))
                (action(visit, "small", "New password", "set-password", &[("user", &user.name)]))
                (action(visit, "small danger", "Delete", "delete-user", &[("user", &user.name)]))
            }
        } }
    };
    Ok(html! {
        @if !visit.site.has_login() {
            (notice("info", "The console's listener has no SASL, so nobody logs in there. See docs/operate/security.md."))
        }
        .card {
            (filter(visit, "Filter users", html! {}))
            @if all.is_empty() { (empty("No users found", "Create one here, or with `coreline user create NAME`.")) }
            @else { (table(&["User", "Mechanisms", ""], rows)) (pager) }
        }
    })
}

pub(super) fn acls(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let mode = Rules::settings(visit.kafka()?).map(|rules| rules.mode).unwrap_or_default();
    let actions = html! {
        @if mode != "off" { (action(visit, "primary", "Grant a role", "grant", &[])) (action(visit, "", "Add ACL", "add-acl", &[])) }
        (action(visit, "", "Change mode", "acl-mode", &[("mode", if mode == "off" { "report" } else { &mode })]))
    };
    let next = "Everybody may do everything. Change the mode to `report` to add ACLs without refusing anybody yet.";
    let body = if mode == "off" { Ok(html! { .card { (empty("Authorization is off", next)) } }) } else { acl_list(visit, &mode) };
    Ok(frame(visit, actions, body))
}

fn acl_list(visit: &mut Visit<'_>, mode: &str) -> Result<Markup, Trouble> {
    let mut all = Vec::from_iter(rights::describe(visit.kafka()?)?.iter().cloned());
    all.sort_by(|a, b| a.principal.cmp(&b.principal));
    let principal = visit.params.get("principal");
    all.retain(|acl| principal.is_empty() || [principal, EVERYBODY].contains(&acl.principal.as_str()));
    let chosen = html! {
        @if !principal.is_empty() {
            input type="hidden" name="principal" value=(principal);
            a.button href="/access/acls" title="Show the ACLs of all users" { (name(principal)) " ×" }
        }
    };
    all.retain(|acl| passes_filter(visit, &acl.principal) || passes_filter(visit, &acl.name));
    let (shown, pager) = paged(visit, "page", &all)?;
    let rows = html! {
        @for acl in shown { tr {
            td.name { (name(&acl.principal)) }
            td { (badge(if acl.permission == Permission::Allow { "good" } else { "bad" }, acl.permission.word())) }
            td { (acl.operation.word()) }
            td { (acl.resource.word()) }
            td.name { (name(&acl.name)) @if acl.pattern == PatternType::Prefixed { " " (badge("plain", "prefix")) } }
            td { (name(&acl.host)) }
            td.n { (removal(visit, acl)) }
        } }
    };
    Ok(html! {
        @if mode == "report" {
            (notice("warn", "The mode is `report`: everything is served, and what these ACLs would refuse is logged."))
        }
        .card {
            (filter(visit, "Filter by user or name", chosen))
            @if all.is_empty() { (empty("No ACLs found", "Grant a user a role, such as producer or consumer of a topic.")) }
            @else { (table(&["Principal", "Permission", "Operation", "Resource", "Name", "Host", ""], rows)) (pager) }
        }
    })
}

/// `coreline acl remove` cannot name every rule that other tools can add, and must not hit a similar one.
fn removal(visit: &Visit<'_>, acl: &Acl) -> Markup {
    let is_prefix = acl.pattern == PatternType::Prefixed;
    let has_plain_name = !acl.name.contains('*') || acl.name == WILDCARD && !is_prefix;
    if !has_plain_name || RESOURCES.iter().all(|known| known.0 != acl.resource.word()) {
        return action(visit, "small danger", "Remove all of user", "remove-acls", &[("user", &acl.principal)]);
    }
    let fields = [
        ("user", acl.principal.as_str()),
        ("permission", acl.permission.word()),
        ("operation", acl.operation.word()),
        ("resource", acl.resource.word()),
        ("name", &format!("{}{}", acl.name, if is_prefix { "*" } else { "" })),
        ("host", &acl.host),
    ];
    action(visit, "small danger", "Remove", "remove-acl", &fields)
}

pub(super) fn quotas(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let body = quota_list(visit);
    Ok(frame(visit, action(visit, "primary", "Set quota", "set-quota", &[]), body))
}

fn quota_list(visit: &mut Visit<'_>) -> Result<Markup, Trouble> {
    let all = quota::describe(visit.kafka()?, &[])?;
    // Brokers tell no rights to a user who may read settings and not describe the cluster.
    if !visit.offers.cluster.has(Operation::Describe) {
        visit.offers.cluster = Allowed::default();
    }
    let (shown, pager) = paged(visit, "page", &all)?;
    let rows = html! {
        @for row in shown { tr {
            @let parts = [&row.user, &row.client_id, &row.ip].map(|part| part.as_ref().map(|name| name.as_deref().unwrap_or(DEFAULT)));
            @let ([user, client, ip], value) = (parts.map(Option::unwrap_or_default), row.value.to_string());
            @let fields = [("user", user), ("client-id", client), ("ip", ip), ("quota", &row.quota), ("value", &value)];
            @for part in parts { td.name { (name(part.unwrap_or(NONE))) } }
            td.mono { (row.quota) }
            td.n { @if row.quota.ends_with("byte_rate") { (show_bytes(row.value as i64)) "/s" } @else { (value) } }
            td.n {
                // In a form these names would mean another entity.
                @if [&row.user, &row.client_id].into_iter().flatten().flatten().all(|name| !name.is_empty() && name != DEFAULT) {
                    (action(visit, "small", "Edit", "set-quota", &fields))
                    (action(visit, "small danger", "Remove", "unset-quota", &fields[..4]))
                }
            }
        } }
    };
    Ok(html! {
        .card {
            @if all.is_empty() { (empty("No quotas", "Set one to limit the bytes or requests of a user, a client id or an address.")) }
            @else { (table(&["User", "Client id", "Address", "Quota", "#Value", ""], rows)) (pager) }
        }
    })
}

pub(super) fn check(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let params = visit.params;
    let result = params.has("user").then(|| decide(visit)).transpose();
    let status = result.as_ref().map_or_else(|trouble| trouble.status, |_| 200);
    let body = html! {
        .card {
            form.toolbar {
                label.wide { "User" input name="user" value=(params.get("user")) required; }
                label { "Member of" input name="groups" value=(params.get("groups")) placeholder="group; group"; }
                label { "Operation" (select("operation", "Operation", OPERATIONS, params.get("operation"))) }
                label { "Resource" (select("resource", "Resource", RESOURCES, params.get("resource"))) }
                label.wide { "Name" input name="name" value=(params.get("name")); }
                label { "From address" input name="host" value=(params.get("host")) placeholder="any"; }
                button.primary { "Check" }
            }
        }
        @match result {
            Ok(Some(verdict)) => { (verdict) }
            Ok(None) => { (empty("May this user do that?", "Describe a request to see which ACL decides it.")) }
            Err(trouble) => { (notice("bad", &trouble.why)) }
        }
    };
    Ok(Page { status, ..frame(visit, html! {}, Ok(body)) })
}

fn decide(visit: &mut Visit<'_>) -> Result<Markup, Trouble> {
    let params = visit.params;
    let line = Line::new("acl check").name(params.get("user")).name(params.choice("operation", OPERATIONS)?);
    let line = line.name(params.choice("resource", RESOURCES)?).option("host", params.get("host").trim());
    // Not commas, because groups from LDAP have those in their names.
    let line = params.get("groups").split(';').fold(line, |line, group| line.option("member-of", group.trim()));
    let line = if params.has("name") { line.name(params.get("name")) } else { line };
    let ran = visit.run(&line.words(), Vec::new())?;
    let is_allowed = ran.output["allowed"].as_bool().ok_or_else(|| Trouble::of_command(400, ran.notes.join("\n")))?;
    Ok(html! {
        section.verdict.(if is_allowed { "good" } else { "bad" }) {
            h2 { @if is_allowed { "Allowed" } @else { "Denied" } }
            p { "Reason: " (sentence(ran.output["reason"].as_str().unwrap_or_default())) }
            @if !is_allowed && ran.output["mode"] == "report" { p.muted { "It is served nevertheless, because the mode is report." } }
            @for note in &ran.notes { p.muted { (sentence(&advice::for_form(note, CHECK_OPTIONS))) } }
        }
        (command(&line.shown()))
    })
}
