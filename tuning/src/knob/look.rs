//! The result of a knob: the current value, the wanted one, and the settings to write. Pure.

use crate::facts::Facts;
use crate::value::Format;
use crate::{Severity, snapshot::Snapshot};

/// A setting to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its path.
    pub path: String,
    /// The value, in the kernel's format.
    pub wanted: String,
}

/// Which numbers are fine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// This number.
    Exactly,
    /// This number or a higher one.
    AtLeast,
    /// This number or a lower one.
    AtMost,
}

/// The result of a knob.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Look {
    /// How serious it is.
    pub severity: Severity,
    /// The current value, for people.
    pub current: String,
    /// The wanted value, for people.
    pub wanted: String,
    /// Settings to write; only those that differ.
    pub settings: Vec<Setting>,
    /// What to do by hand.
    pub remedy: Option<String>,
    /// The devices that are left alone, each with the reason.
    pub left: Vec<String>,
}

impl Look {
    fn new(severity: Severity, current: impl Into<String>) -> Look {
        Look { severity, current: current.into(), wanted: String::new(), settings: Vec::new(), remedy: None, left: Vec::new() }
    }

    /// As wanted.
    pub fn ok(current: impl Into<String>) -> Look {
        Look::new(Severity::Ok, current)
    }

    /// Does not apply to this host.
    pub(crate) fn inapplicable(why: impl Into<String>) -> Look {
        Look::new(Severity::Inapplicable, why)
    }

    /// Could not be read.
    pub fn unseen(why: impl Into<String>) -> Look {
        Look::new(Severity::Unknown, why)
    }

    /// Not as wanted.
    pub fn off(current: impl Into<String>, wanted: impl Into<String>) -> Look {
        Look { wanted: wanted.into(), ..Look::new(Severity::Advice, current) }
    }

    /// Not as wanted, and the broker cannot run this way.
    pub fn fatal(current: impl Into<String>, wanted: impl Into<String>) -> Look {
        Look { severity: Severity::Fatal, ..Look::off(current, wanted) }
    }

    /// An optional improvement, not a problem.
    pub fn hint(current: impl Into<String>, wanted: impl Into<String>) -> Look {
        Look { severity: Severity::Hint, ..Look::off(current, wanted) }
    }

    /// Adds the wanted value.
    pub(crate) fn wanting(self, wanted: impl Into<String>) -> Look {
        Look { wanted: wanted.into(), ..self }
    }

    /// Adds what to do by hand.
    pub fn by(self, remedy: impl Into<String>) -> Look {
        Look { remedy: Some(remedy.into()), ..self }
    }

    /// Adds the devices that are left alone.
    pub fn leaving(self, left: Vec<String>) -> Look {
        Look { left, ..self }
    }

    /// Adds those of which too little is known. Without a setting to write, the knob as a whole cannot tell then.
    pub(crate) fn doubting(mut self, unknown: Vec<String>) -> Look {
        if !unknown.is_empty() && self.settings.is_empty() {
            self.severity = Severity::Unknown;
            "cannot tell".clone_into(&mut self.current);
        }
        self.left = [unknown, self.left].concat();
        self
    }

    /// One number in a file.
    pub fn number(facts: &Facts, path: &str, wanted: u64, direction: Direction) -> Look {
        let Some(current) = facts.snapshot.number(path) else { return Look::unseen("not available") };
        let (fine, sign) = match direction {
            Direction::Exactly => (current == wanted, ""),
            Direction::AtLeast => (current >= wanted, ">= "),
            Direction::AtMost => (current <= wanted, "<= "),
        };
        let look = if fine { Look::ok(current.to_string()) } else { Look::off(current.to_string(), "") };
        let settings = if fine { vec![] } else { vec![Setting { path: path.to_owned(), wanted: wanted.to_string() }] };
        Look { settings, ..look }.wanting(format!("{sign}{wanted}"))
    }

    /// Settings of several devices, each with the device's name; settings that are already as wanted are left out.
    ///
    /// `none` is the text for a host without such a device.
    pub fn each(snapshot: &Snapshot, format: Format, settings: impl IntoIterator<Item = (String, Setting)>, none: &str) -> Look {
        let mut off = Vec::new();
        let mut differing: Vec<String> = Vec::new();
        let (mut seen, mut wanted) = (0_usize, String::new());
        for (name, setting) in settings {
            let Some(current) = snapshot.get(&setting.path).map(|t| format.normal(t)) else { continue };
            seen += 1;
            if wanted.is_empty() {
                wanted.clone_from(&setting.wanted);
            } else if wanted != setting.wanted {
                "different for each device".clone_into(&mut wanted);
            }
            if current != format.normal(&setting.wanted) {
                differing.push(if current.is_empty() { format!("{name}: empty") } else { format!("{name}: {current}") });
                off.push(setting);
            }
        }
        if seen == 0 {
            return Look::inapplicable(none);
        }
        if off.is_empty() {
            return Look::ok(if seen == 1 { wanted.clone() } else { format!("all {seen}") }).wanting(wanted);
        }
        Look { settings: off, ..Look::off(summary(&differing), wanted) }
    }
}

/// The first few of many.
pub(super) fn summary(items: &[String]) -> String {
    const SHOWN: usize = 3;
    let more = items.len().saturating_sub(SHOWN);
    let shown = items[..items.len().min(SHOWN)].join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

impl Look {
    /// One queue attribute of some disks, the same for all.
    pub fn disks(
        facts: &Facts,
        chosen: impl Fn(&crate::facts::Disk) -> bool,
        attribute: &str,
        wanted: &str,
        format: Format,
        none: &str,
    ) -> Look {
        let settings = facts
            .disks
            .iter()
            .filter(|d| chosen(d))
            .map(|d| (d.name.clone(), Setting { path: d.attribute(attribute), wanted: wanted.to_owned() }));
        Look::each(&facts.snapshot, format, settings, none)
    }
}
