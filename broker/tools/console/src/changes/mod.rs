//! `Change`: a form that stands for a `coreline` command. The console shows that command and runs it, so both have the same verdict.
//!
//! `topics`, `cluster` and `access` list the changes, `form` draws them, `line` builds the commands, and `resend` feeds one a record.
//! `plan` holds a change to what its preview has shown, and `advice` rewords what a command advises.

pub(crate) mod access;
pub(crate) mod advice;
mod cluster;
mod form;
pub(crate) mod line;
mod plan;
mod resend;
mod topics;

use std::collections::BTreeMap;

use coreline_client::metadata::Topics;
use coreline_reports::embed::Ran;
use coreline_reports::topic;
use coreline_text::visible::harmless;
use maud::{Markup, html};

use self::line::Line;
use self::plan::{Plan, Promise};
use crate::layout::{Page, Section};
use crate::pages::topics::{ID_FIELD, named};
use crate::params::{Params, link};
use crate::parts::notice;
use crate::reply::{Reply, Trouble};
use crate::site::Visit;
use crate::{locked, login, outage, times};

struct Change {
    /// The end of its address.
    name: &'static str,
    /// Of the page and of its button.
    title: &'static str,
    about: &'static str,
    fields: &'static [Field],
    /// The field whose value the user must type, because the change destroys something. A new name in the field `as` takes its place.
    confirm: Option<&'static str>,
    preview: Option<Preview>,
    /// What the preview stands for.
    promise: Promise,
    /// The command's input is the record that the fields name.
    takes_record: bool,
    line: fn(&Params) -> Result<Line, Trouble>,
    /// Values for fields that its empty form begins with.
    suggested: fn(&mut Visit<'_>) -> Vec<(&'static str, String)>,
    /// What its form shows beside the fixed fields, with labels.
    facts: fn(&mut Visit<'_>) -> Vec<(&'static str, String)>,
    aftermath: Aftermath,
    /// The page to go to afterwards.
    then: fn(&Params) -> String,
}

/// What most changes have.
const PLAIN: Change = Change {
    name: "",
    title: "",
    about: "",
    fields: &[],
    confirm: None,
    preview: None,
    promise: Promise::Rows,
    takes_record: false,
    line: |_| Ok(Line::default()),
    suggested: |_| Vec::new(),
    facts: |_| Vec::new(),
    aftermath: Aftermath::Plain,
    then: |_| "/".to_owned(),
};

/// What follows a change, beside the report of its command.
#[derive(Clone, Copy, PartialEq)]
enum Aftermath {
    Plain,
    /// The change of this name takes it back, with the same fields.
    Undo(&'static str),
    /// The deleted topic can be brought back, if it is kept.
    Undelete,
    /// The command's verdict would soon be out of date, so the live one of the next page takes its place.
    Drained,
    /// The session has the old password, if that is its user's.
    NewPassword,
}

/// How a command is told to only show its effect. The user must have seen that before the change is made.
#[derive(Clone, Copy, PartialEq)]
enum Preview {
    WithDryRun,
    WithoutExecute,
    /// With `--dry-run` for the preview, and `--execute` once that is confirmed.
    Both,
}

/// Name, label, kind, and a hint below it.
struct Field(&'static str, &'static str, Kind, &'static str);

#[derive(PartialEq)]
enum Kind {
    /// Comes with the address.
    Fixed,
    Required,
    Optional,
    /// A whole number from this one up, or nothing.
    Number(i32),
    Lines,
    Password,
    Check,
    Menu(&'static [(&'static str, &'static str)]),
}

enum Step {
    Previewed(Markup, Plan),
    Done(Markup),
}

/// The field with which the user agrees that more records go than a preview has counted.
const GROWS: &str = "grows";

/// The present id of each name, all zeros if no topic has it.
fn topic_ids<'a>(visit: &mut Visit<'_>, names: impl Iterator<Item = &'a str>) -> Result<BTreeMap<String, String>, Trouble> {
    let names = Vec::from_iter(std::collections::BTreeSet::from_iter(names).into_iter().map(str::to_owned));
    let topics = if names.is_empty() { Vec::new() } else { visit.kafka()?.metadata(Topics::Named(&names))?.topics };
    Ok(topics.into_iter().map(|topic| (topic.name, topic.id.to_string())).collect())
}

fn find(name: &str) -> Option<&'static Change> {
    [topics::ALL, cluster::ALL, access::ALL].into_iter().flatten().find(|change| change.name == name)
}

pub(crate) fn answer(visit: &mut Visit<'_>, name: &str) -> Result<Reply, Trouble> {
    let (change, params) = (find(name).ok_or_else(|| Trouble::new(404, "The console has no such form."))?, visit.params);
    if visit.site.options.is_read_only {
        return Err(Trouble::new(403, "This console changes nothing, because `console.read.only` is true. Use the command line."));
    }
    // The script asks for the command while the user types.
    if visit.request.is_refresh {
        return Ok(Reply::of("text/plain; charset=utf-8", change.shown(params, None).into_bytes()));
    }
    let suggested = if visit.request.is_post { Vec::new() } else { (change.suggested)(visit) };
    if !suggested.is_empty() && suggested.iter().all(|(field, _)| !params.has(field)) {
        return Ok(Reply::redirect(visit.here(&Vec::from_iter(suggested.iter().map(|(field, value)| (*field, value.as_str()))))));
    }
    let then = (change.then)(params);
    let is_own_password = change.aftermath == Aftermath::NewPassword && visit.site.has_login() && params.get("user") == visit.session.user;
    let (status, message, preview) = match visit.request.is_post.then(|| change.submit(visit)) {
        None => (200, html! {}, None),
        Some(Err(trouble)) => (trouble.status, notice("bad", &outage::explained(visit, trouble).why), None),
        Some(Ok(Step::Previewed(preview, plan))) => (200, html! {}, Some((preview, plan))),
        Some(Ok(Step::Done(_))) if is_own_password => return Ok(login::ask_for_new_password(visit)),
        Some(Ok(Step::Done(result))) => {
            let done = &mut locked(&visit.session.seen).done;
            *done = (done.0 + 1, Some(result));
            return Ok(Reply::redirect(link(&then, &[("done", &done.0.to_string())])));
        }
    };
    let section = Section::of(then.split('?').next().unwrap_or_default());
    let (facts, topic_id) = ((change.facts)(visit), change.bound_topic(visit));
    let body = form::form(visit, change, section, form::Parts { message, preview, facts, topic_id });
    Ok(Page { status, ..Page::new(section, change.title, body) }.reply(visit))
}

impl Change {
    fn command(&self, params: &Params) -> Result<Line, Trouble> {
        for Field(key, title, kind, _) in self.fields {
            if let (Kind::Number(least), text) = (kind, params.get(key).trim())
                && !text.is_empty()
                && !text.parse().is_ok_and(|number: i32| number >= *least)
            {
                return Err(Trouble::input(format!("{title}: '{text}' is not a whole number from {least} to {}.", i32::MAX)));
            }
        }
        (self.line)(params)
    }

    /// The command for the preview.
    fn tried(&self, line: Line) -> Line {
        line.flag("dry-run", matches!(self.preview, Some(Preview::WithDryRun | Preview::Both)))
    }

    /// The command that makes the change.
    fn applied(&self, line: Line, is_confirmed: bool) -> Line {
        line.flag("execute", self.preview == Some(Preview::WithoutExecute) || is_confirmed && self.preview == Some(Preview::Both))
    }

    /// The name that the user must type.
    fn to_type<'a>(&self, params: &'a Params) -> Option<&'a str> {
        let new_name = Some(params.get("as").trim()).filter(|name| !name.is_empty() && self.fields.iter().any(|field| field.0 == "as"));
        self.confirm.map(|field| new_name.unwrap_or(params.get(field)))
    }

    /// The topic that loses records by the change.
    fn victim<'a>(&self, params: &'a Params) -> Option<&'a str> {
        self.to_type(params).filter(|name| self.confirm == Some("topic") && !name.is_empty())
    }

    /// The id of the topic that a form without a preview is about. The form sends it back.
    fn bound_topic(&self, visit: &mut Visit<'_>) -> Option<String> {
        let params = visit.params;
        match params.has(ID_FIELD) {
            _ if self.preview.is_some() || self.victim(params).is_none() && !self.takes_record => None,
            true => Some(params.get(ID_FIELD).to_owned()),
            false => named(visit).ok().map(|topic| topic.id.to_string()),
        }
    }

    /// The plan of the preview that the user has confirmed, unless the fields have changed since.
    fn confirmed(&self, params: &Params) -> Option<Plan> {
        let (plan, command) = params.get("previewed").split_once('|')?;
        Plan::parse(plan).filter(|_| command == self.shown(params, None))
    }

    /// The command that keeps to the offsets of a plan.
    fn planned(&self, line: Line, plan: Option<&Plan>) -> Line {
        match plan.and_then(|plan| self.promise.offsets(plan)) {
            Some(offsets) => line.with_offsets(&offsets),
            None => line,
        }
    }

    /// The command that makes the change, by this plan if it has one, or a comment that says why there is none.
    fn shown(&self, params: &Params, plan: Option<&Plan>) -> String {
        match self.command(params).map(|line| self.applied(self.planned(line, plan), plan.is_some()).shown()) {
            Ok(line) if line.len() > crate::limits::VALUE_BYTES_SHOWN => "# The command is too long to show.".to_owned(),
            Ok(line) => line,
            Err(trouble) => format!("# {:.300}", harmless(&trouble.why)),
        }
    }

    fn submit(&self, visit: &mut Visit<'_>) -> Result<Step, Trouble> {
        let params = visit.params;
        let (line, mut confirmed) = (self.command(params)?, self.confirmed(params));
        let time = line.time().map(times::read).transpose()?;
        // The record would get an id of this cluster's registry, which means something else to its readers.
        if (params.has("schema") || params.has("key-schema")) && visit.site.options.schemas.has_other_registry() {
            return Err(Trouble::input("This console decodes by another registry. Encode with `coreline produce --registry URL`."));
        }
        if params.has(ID_FIELD) {
            named(visit)?;
        }
        let mut again = None;
        if let Some(plan) = &confirmed {
            let is_same = topic_ids(visit, plan.topics.keys().map(String::as_str))? == plan.topics;
            let why = if is_same { "the effect is no longer that of the last preview" } else { "a topic was deleted or created anew" };
            again = Some(format!("Nothing was changed, because {why}. This is the present effect."));
            confirmed = confirmed.filter(|_| is_same);
        }
        let line = self.planned(line, confirmed.as_ref());
        if self.preview.is_some() {
            let mut ran = self.run(visit, self.tried(line.clone()))?;
            match self.promise.effect(&ran.output) {
                None => confirmed = None,
                Some(effect) if confirmed.as_ref().is_some_and(|plan| self.promise.holds(&plan.effect, &effect, params.has(GROWS))) => {}
                Some(effect) => {
                    let topics = topic_ids(visit, self.promise.topics(&ran.output).into_iter().chain(self.victim(params)))?;
                    ran.notes.splice(..0, again.or(time.map(times::understood)));
                    return Ok(Step::Previewed(form::preview(&ran), Plan { topics, effect }));
                }
            }
        }
        if let Some(wanted) = self.to_type(params).filter(|_| confirmed.is_some() || self.preview.is_none()).map(harmless)
            && params.get("confirm").trim() != wanted.trim()
        {
            return Err(Trouble::input(format!("Nothing was changed. Type `{wanted}` to confirm.")));
        }
        let ran = self.run(visit, self.applied(line, confirmed.is_some()))?;
        Ok(Step::Done(form::done(self, &ran, &self.shown(params, confirmed.as_ref()), self.undo(visit))))
    }

    /// The address of the form that takes the change back, and its command.
    fn undo(&self, visit: &mut Visit<'_>) -> Option<(String, String)> {
        let params = visit.params;
        let (name, id) = match self.aftermath {
            Aftermath::Undo(name) => (name, String::new()),
            // Older topics of this name may be kept too.
            Aftermath::Undelete => {
                let kept = topic::kept(visit.kafka().ok()?).ok()?;
                ("undelete-topic", kept.iter().rfind(|topic| topic.name == params.get("topic"))?.id.to_string())
            }
            _ => return None,
        };
        let fields = Vec::from_iter(self.fields.iter().map(|field| (field.0, params.get(field.0))).chain([("id", id.as_str())]));
        let address = link(&format!("/change/{name}"), &fields);
        let command = find(name)?.shown(&Params::parse(&[], address.split_once('?')?.1), None);
        Some((address, command))
    }

    fn run(&self, visit: &mut Visit<'_>, line: Line) -> Result<Ran, Trouble> {
        let mut ran = if self.takes_record { resend::run(visit, &line.words()) } else { visit.run(&line.words(), line.input) }?;
        if ran.code != 0 {
            let open = self.fields.iter().filter(|field| field.2 != Kind::Fixed);
            let labels = Vec::from_iter(open.map(|field| (field.0, field.1.split(';').next().unwrap_or_default())));
            // In a terminal they show that the command lives.
            ran.notes.retain(|note| !note.starts_with("waiting: "));
            return Err(Trouble::of_command(400, advice::for_form(&ran.notes.join("\n"), &labels)));
        }
        // Here a button does that.
        ran.notes.retain(|note| !note.contains("add --execute"));
        Ok(ran)
    }
}
