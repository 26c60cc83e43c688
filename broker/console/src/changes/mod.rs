//! `Change`: a form that stands for a `coreline` command. The console shows that command and runs it, so both have the same verdict.
//!
//! `topics`, `cluster` and `access` list the changes, `form` draws them, `line` builds the commands, and `resend` feeds one a record.

pub(crate) mod access;
mod cluster;
mod form;
pub(crate) mod line;
mod resend;
mod topics;

use coreline_text::visible::harmless;
use maud::{Markup, html};

use self::line::Line;
use crate::layout::{Page, Section};
use crate::locked;
use crate::params::{Params, link};
use crate::parts::notice;
use crate::reply::{Reply, Trouble};
use crate::site::Visit;

struct Change {
    /// The end of its address.
    name: &'static str,
    /// Of the page and of its button.
    title: &'static str,
    about: &'static str,
    fields: &'static [Field],
    /// The field whose value the user must type, because the change destroys something.
    confirm: Option<&'static str>,
    preview: Option<Preview>,
    /// The command's input is the record that the fields name.
    takes_record: bool,
    line: fn(&Params) -> Result<Line, Trouble>,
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
    takes_record: false,
    line: |_| Ok(Line::default()),
    then: |_| "/".to_owned(),
};

/// How a command is told to only show its effect. The user must have seen that before the change is made.
#[derive(Clone, Copy, PartialEq)]
enum Preview {
    WithDryRun,
    WithoutExecute,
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
    Previewed(Markup),
    Done(Markup),
}

pub(crate) fn answer(visit: &mut Visit<'_>, name: &str) -> Result<Reply, Trouble> {
    let found = [topics::ALL, cluster::ALL, access::ALL].into_iter().flatten().find(|change| change.name == name);
    let (change, params) = (found.ok_or_else(|| Trouble::new(404, "The console has no such form."))?, visit.params);
    if visit.site.options.is_read_only {
        return Err(Trouble::new(403, "This console changes nothing, because `console.read.only` is true. Use the command line."));
    }
    // The script asks for the command while the user types.
    if visit.request.is_refresh {
        return Ok(Reply::of("text/plain; charset=utf-8", change.shown(params).into_bytes()));
    }
    let then = (change.then)(params);
    let (status, message, preview) = match visit.request.is_post.then(|| change.submit(visit)) {
        None => (200, html! {}, None),
        Some(Err(trouble)) => (trouble.status, notice("bad", &trouble.why), None),
        Some(Ok(Step::Previewed(preview))) => (200, html! {}, Some(preview)),
        Some(Ok(Step::Done(result))) => {
            let done = &mut locked(&visit.session.seen).done;
            *done = (done.0 + 1, Some(result));
            return Ok(Reply::redirect(link(&then, &[("done", &done.0.to_string())])));
        }
    };
    let section = Section::of(then.split('?').next().unwrap_or_default());
    Ok(Page { status, ..Page::new(section, change.title, form::form(visit, change, section, message, preview)) }.reply(visit))
}

impl Change {
    fn command(&self, params: &Params, is_preview: bool) -> Result<Line, Trouble> {
        for Field(key, title, kind, _) in self.fields {
            if let (Kind::Number(least), text) = (kind, params.get(key).trim())
                && !text.is_empty()
                && !text.parse().is_ok_and(|number: i32| number >= *least)
            {
                return Err(Trouble::input(format!("{title}: '{text}' is not a whole number from {least} to {}.", i32::MAX)));
            }
        }
        let line = (self.line)(params)?.flag("dry-run", is_preview && self.preview == Some(Preview::WithDryRun));
        Ok(line.flag("execute", !is_preview && self.preview == Some(Preview::WithoutExecute)))
    }

    /// The command, or a comment that says why there is none.
    fn shown(&self, params: &Params) -> String {
        match self.command(params, false).map(|line| line.shown()) {
            Ok(line) if line.len() > crate::limits::VALUE_BYTES_SHOWN => "# The command is too long to show.".to_owned(),
            Ok(line) => line,
            Err(trouble) => format!("# {:.300}", harmless(&trouble.why)),
        }
    }

    fn submit(&self, visit: &mut Visit<'_>) -> Result<Step, Trouble> {
        let (params, shown) = (visit.params, self.shown(visit.params));
        let is_preview = self.preview.is_some() && params.get("previewed") != shown;
        let line = self.command(params, is_preview)?;
        // The record would get an id of this cluster's registry, which means something else to its readers.
        if (params.has("schema") || params.has("key-schema")) && visit.site.options.schemas.has_other_registry() {
            return Err(Trouble::input("This console decodes by another registry. Encode with `coreline produce --registry URL`."));
        }
        if let Some(wanted) = self.confirm.filter(|_| !is_preview).map(|field| harmless(params.get(field)))
            && params.get("confirm").trim() != wanted.trim()
        {
            return Err(Trouble::input(format!("Nothing was changed. Type `{wanted}` to confirm.")));
        }
        let mut ran = if self.takes_record { resend::run(visit, &line.words()) } else { visit.run(&line.words(), line.input) }?;
        if ran.code != 0 {
            return Err(Trouble::of_command(400, ran.notes.join("\n")));
        }
        // Here a button does that.
        ran.notes.retain(|note| !note.contains("add --execute"));
        Ok(if is_preview { Step::Previewed(form::preview(&ran)) } else { Step::Done(form::done(self, &ran, &shown)) })
    }
}
