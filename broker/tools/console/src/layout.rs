//! `Page`: the frame around every page, with navigation, title and the result of the last change; and the three files that it loads.

use maud::{DOCTYPE, Markup, html};

use crate::locked;
use crate::parts::{name, notice};
use crate::reply::{Reply, Trouble};
use crate::site::Visit;

const STANDBY: &str = "This is a standby. It has a copy of the live site, so make changes there.";

/// An entry of the navigation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Topics,
    Schemas,
    Groups,
    Clients,
    Latency,
    Access,
}

impl Section {
    const ALL: [Section; 7] =
        [Section::Overview, Section::Topics, Section::Schemas, Section::Groups, Section::Clients, Section::Latency, Section::Access];

    pub(crate) fn of(path: &str) -> Section {
        match path.split('/').nth(1).unwrap_or_default() {
            "topics" | "topic" | "records" | "record" => Section::Topics,
            "schemas" | "schema" => Section::Schemas,
            "groups" | "group" => Section::Groups,
            "clients" => Section::Clients,
            "latency" => Section::Latency,
            "access" => Section::Access,
            _ => Section::Overview,
        }
    }

    /// Title, address, and the lines of its icon.
    pub(crate) fn entry(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Section::Overview => ("Overview", "/", "M3 3h6v8H3zM12 3h5v4h-5zM12 10h5v7h-5zM3 14h6v3H3z"),
            Section::Topics => ("Topics", "/topics", "M3 5h10M16 5h1M3 10h6M12 10h5M3 15h11"),
            Section::Schemas => ("Schemas", "/schemas", "M7 3H5v6l-2 1 2 1v6h2M13 3h2v6l2 1-2 1v6h-2"),
            Section::Groups => ("Groups", "/groups", "M2 10h5M12 5H7v10h5M12 3h5v4h-5zM12 13h5v4h-5z"),
            Section::Clients => ("Clients", "/clients", "M3 4h14v9H3zM10 13v4M6 17h8"),
            Section::Latency => ("Latency", "/latency", "M2 14h4l3-10 3 12 2-5h4"),
            Section::Access => ("Access", "/access", "M4 9h12v8H4zM7 9V6a3 3 0 0 1 6 0v3M10 12v2"),
        }
    }
}

pub(crate) struct Page {
    pub(crate) status: u16,
    pub(crate) section: Section,
    pub(crate) title: String,
    /// Buttons beside the title.
    pub(crate) actions: Markup,
    pub(crate) body: Markup,
    /// The script loads the page again after so many milliseconds.
    pub(crate) refresh_ms: Option<usize>,
}

impl Page {
    pub(crate) fn new(section: Section, title: &str, body: Markup) -> Page {
        Page { status: 200, section, title: title.to_owned(), actions: html! {}, body, refresh_ms: None }
    }

    /// With `may_repeat`, the script may send the request again.
    pub(crate) fn of_trouble(path: &str, trouble: &Trouble, may_repeat: bool) -> Page {
        let section = Section::of(path);
        // Every user may list topics.
        let is_refused_itself = trouble.status == 403 && section.entry().1.trim_end_matches('/') == path.trim_end_matches('/');
        let (title, address, _) = if is_refused_itself { Section::Topics } else { section }.entry();
        let body = html! { (notice("bad", &trouble.why)) p { a.button href=(address) { "Go to " (title) } } };
        let page = Page { status: trouble.status, ..Page::new(section, trouble.title(), body) };
        if may_repeat && trouble.is_passing { page.live(0) } else { page }
    }

    /// Makes the page refresh itself, more seldom the more items the brokers must list for it.
    pub(crate) fn live(self, items: usize) -> Page {
        Page { refresh_ms: Some(5_000 + 3 * items), ..self }
    }

    pub(crate) fn reply(self, visit: &Visit<'_>) -> Reply {
        let (section, home, _) = self.section.entry();
        let done = {
            let (number, result) = &mut locked(&visit.session.seen).done;
            result.take_if(|_| visit.params.get("done") == number.to_string())
        };
        let body = html! {
            a.skip href="#main" { "Skip to the content" }
            (sidebar(visit, self.section))
            main #main {
                header {
                    div {
                        @if section != self.title { a.crumb href=(home) { (section) } }
                        h1 { (name(&self.title)) }
                    }
                    .actions {
                        span #age hidden {}
                        @if self.refresh_ms.is_some() { button #pause type="button" title="Pause or resume updates" hidden { "Live" } }
                        #buttons { (self.actions) }
                    }
                }
                #stale .notice.warn role="status" hidden {}
                @if let Some(done) = done { (done) }
                #content data-refresh=[self.refresh_ms] data-failed[self.status >= 500] {
                    @if visit.is_on_standby { p #standby .notice.warn { (STANDBY) } }
                    (self.body)
                }
            }
        };
        document(self.status, &self.title, &body)
    }
}

fn sidebar(visit: &Visit<'_>, current: Section) -> Markup {
    html! {
        aside {
            (brand())
            nav aria-label="Sections" {
                @for section in Section::ALL {
                    @let (title, address, icon) = section.entry();
                    a href=(address) aria-current=[(section == current).then_some("page")] {
                        svg viewBox="0 0 20 20" aria-hidden="true" { path d=(icon) {} } (title)
                    }
                }
            }
            footer {
                div { small { @if visit.site.options.is_read_only { "Read-only, as" } @else { "Acting as" } } (name(&visit.session.user)) }
                @if visit.site.has_login() {
                    form method="post" action="/logout" { button.small name="token" value=(visit.session.token) { "Log out" } }
                }
            }
        }
    }
}

fn brand() -> Markup {
    html! { a.brand href="/" { img src="/icon.svg" alt="" width="26" height="26"; "Coreline" } }
}

/// A page without navigation, for somebody who is not known.
pub(crate) fn alone(status: u16, title: &str, body: &Markup) -> Reply {
    document(status, title, &html! { main.alone { (brand()) .card { h1 { (title) } (body) } } })
}

pub(crate) fn refusal(trouble: &Trouble) -> Reply {
    alone(trouble.status, trouble.title(), &notice("bad", &trouble.why))
}

fn document(status: u16, title: &str, body: &Markup) -> Reply {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (format!("{title:.100}")) " · Coreline" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/console.css";
                script type="module" src="/console.js" {}
            }
            body { (body) }
        }
    };
    Reply::html(status, page)
}

pub(crate) fn asset(path: &str) -> Option<Reply> {
    let (content_type, text) = match path {
        "/console.css" => ("text/css; charset=utf-8", include_str!("../assets/console.css")),
        "/console.js" => ("text/javascript; charset=utf-8", include_str!("../assets/console.js")),
        "/icon.svg" | "/favicon.ico" => ("image/svg+xml", include_str!("../assets/icon.svg")),
        _ => return None,
    };
    Some(Reply::of(content_type, text.into()).with("cache-control", "max-age=60".into()))
}
