//! Transparent huge pages.

use super::{Class, Knob, Look, Setting, Write};
use crate::facts::{Facts, last};
use crate::value::{Format, Value};

/// Which programs get transparent huge pages.
pub(super) const HUGE_PAGES: Knob = Knob {
    id: "huge_pages",
    group: "memory",
    class: Class::Auto,
    reads: &["/sys/kernel/mm/transparent_hugepage/enabled"],
    writes: &[Write::plain("/sys/kernel/mm/transparent_hugepage/enabled").spelled(Format::Choice)],
    effect: "memory compaction for huge pages can stop a shard for milliseconds and uses more memory",
    why: "With `madvise` only programs that ask get huge pages; the broker asks for its buffers.",
    risk: "Programs that rely on `always` get no huge pages.",
    source: "kernel transhuge.",
    load: "a program that allocates much memory",
    look: huge_pages,
    ..Knob::WRITES_VALUE
};

fn huge_pages(facts: &Facts, _: &Value) -> Look {
    choose(facts, "/sys/kernel/mm/transparent_hugepage/enabled", "madvise")
}

/// A choice for which `never` will do too.
fn choose(facts: &Facts, path: &str, wanted: &str) -> Look {
    match facts.snapshot.choice(path) {
        None => Look::inapplicable("not supported by this kernel"),
        Some(now) if now == wanted || now == "never" => Look::ok(now).wanting(format!("{wanted} or never")),
        Some(_) => {
            let setting = Setting { path: path.to_owned(), wanted: wanted.to_owned() };
            Look::each(&facts.snapshot, Format::Choice, [(last(path).to_owned(), setting)], "not supported by this kernel")
        }
    }
}

/// Whether a page fault waits for memory compaction to get a huge page.
pub(super) const HUGE_PAGES_DEFRAG: Knob = Knob {
    id: "huge_pages_defrag",
    group: "memory",
    class: Class::OptIn,
    reads: &["/sys/kernel/mm/transparent_hugepage/defrag"],
    writes: &[Write::plain("/sys/kernel/mm/transparent_hugepage/defrag").spelled(Format::Choice)],
    effect: "a page fault may take milliseconds while the kernel compacts memory for a huge page",
    why: "With `defer` a kernel thread compacts memory, and a page fault takes a small page if no huge one is free.",
    risk: "Programs get huge pages later.",
    source: "kernel transhuge.",
    load: "a program that allocates much memory",
    look: huge_pages_defrag,
    ..Knob::WRITES_VALUE
};

fn huge_pages_defrag(facts: &Facts, _: &Value) -> Look {
    choose(facts, "/sys/kernel/mm/transparent_hugepage/defrag", "defer")
}

const DEFRAG: &str = "/sys/kernel/mm/transparent_hugepage/khugepaged/defrag";
const NONE_MAX: &str = "/sys/kernel/mm/transparent_hugepage/khugepaged/max_ptes_none";

/// How khugepaged combines small pages into huge ones in the background.
pub(super) const HUGE_PAGES_COLLAPSE: Knob = Knob {
    id: "huge_pages_collapse",
    group: "memory",
    class: Class::OptIn,
    reads: &[DEFRAG, NONE_MAX],
    writes: &[Write::plain(DEFRAG), Write::plain(NONE_MAX)],
    effect: "a kernel thread blocks page faults of a shard while it combines small pages, and allocates pages that were never used",
    why: "max_ptes_none=0 keeps memory use from growing, defrag=0 keeps the thread from compacting memory.",
    risk: "Programs get huge pages later or only at the first access.",
    source: "kernel transhuge (khugepaged/defrag, max_ptes_none).",
    load: "a program that uses much memory for minutes",
    look: huge_pages_collapse,
    ..Knob::WRITES_VALUE
};

fn huge_pages_collapse(facts: &Facts, _: &Value) -> Look {
    if facts.huge_pages.as_deref() == Some("never") {
        return Look::inapplicable("huge pages are off");
    }
    let settings = [DEFRAG, NONE_MAX].map(|path| (last(path).to_owned(), Setting { path: path.to_owned(), wanted: "0".to_owned() }));
    Look::each(&facts.snapshot, Format::Plain, settings, "not supported by this kernel")
}
