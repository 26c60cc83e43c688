//! Files that apply the settings at each boot: a oneshot unit, limits and CPUs for the broker's unit, a sysctl file, udev rules and options
//! for irqbalance.
//!
//! The unit applies the whole profile at each boot, when the links are up. The sysctl file and the udev rules set a part of it earlier and
//! for devices that appear later. Stopping the unit undoes nothing, because that could disturb a running broker. The kernel command line
//! is only printed. Files without the mark in their first line are neither overwritten nor removed. The broker's unit is extended only if
//! it exists.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;

use serde::Serialize;

use crate::facts::{DATA_DIR, Facts, HostCpus};
use crate::journal::{Entry, Stamp};
use crate::layout::{Layout, Left};
use crate::profile::Profile;
use crate::value::{cpu_list, date, list_of};
use crate::{plan, udev};

/// First line of every file that `persist` writes.
const MARK: &str = "# made by coreline-tune persist";

const UNIT: &str = "etc/systemd/system/coreline-tune.service";
const LIMITS: &str = "etc/systemd/system/coreline.service.d/50-coreline-tune.conf";
const SLICE: &str = "etc/systemd/system/coreline.slice";
const SYSCTL: &str = "etc/sysctl.d/90-coreline-tune.conf";
const UDEV: &str = "etc/udev/rules.d/90-coreline-tune.rules";
/// Drop-in for the unit of irqbalance, and the variables that it names.
pub(crate) const IRQBALANCE: &str = "etc/systemd/system/irqbalance.service.d/50-coreline-tune.conf";
pub(crate) const IRQBALANCE_VARIABLES: &str = "etc/default/irqbalance-coreline";
/// The broker's unit, which the package installs, and the folders of units.
const BROKER_UNIT: &str = "coreline.service";
const UNIT_FOLDERS: [&str; 5] =
    ["etc/systemd/system", "run/systemd/system", "usr/local/lib/systemd/system", "usr/lib/systemd/system", "lib/systemd/system"];
/// Where the package installs this program.
const PROGRAM: &str = "/usr/bin/coreline-tune";

/// All files that `persist` may write.
const PATHS: [&str; 7] = [UNIT, LIMITS, SLICE, SYSCTL, UDEV, IRQBALANCE, IRQBALANCE_VARIABLES];

/// A file to be written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OutFile {
    /// Below the root, without a leading `/`.
    pub path: &'static str,
    /// Its text.
    pub text: String,
}

/// The output of `persist`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Made {
    /// Files.
    pub files: Vec<OutFile>,
    /// Only printed.
    pub command_line: String,
}

impl Made {
    /// True if irqbalance must be restarted.
    pub fn tells_irqbalance(&self) -> bool {
        self.files.iter().any(|file| file.path == IRQBALANCE)
    }
}

/// The environment of the files.
#[derive(Clone, Debug)]
pub struct Service<'a> {
    /// CPUs for the broker.
    pub cpus: Option<&'a str>,
    /// Whether the broker has a unit; otherwise its limits, CPUs and slice are left out.
    pub has_unit: bool,
    /// The program that the unit for the host's settings starts.
    pub program: String,
    /// The absolute path of the data directory, as the user names it.
    pub data_dir: &'a str,
}

impl Default for Service<'_> {
    fn default() -> Self {
        Service { cpus: None, has_unit: true, program: PROGRAM.to_owned(), data_dir: DATA_DIR }
    }
}

impl<'a> Service<'a> {
    /// Looks for installed files below `roots`; `running` is the path of this program, for installations without the package.
    pub fn of(roots: &[&str], running: Option<&Path>, cpus: Option<&'a str>) -> Service<'a> {
        let below = |path: &str| roots.iter().any(|root| Path::new(root).join(path).exists());
        let has_unit = UNIT_FOLDERS.iter().any(|folder| below(&format!("{folder}/{BROKER_UNIT}")));
        let running = running.filter(|_| !below(PROGRAM.trim_start_matches('/'))).and_then(Path::to_str);
        // A space would end the path for systemd.
        let running = running.filter(|path| !path.contains([' ', '"', '%', '\\']));
        Service { cpus, has_unit, program: running.unwrap_or(PROGRAM).to_owned(), data_dir: DATA_DIR }
    }
}

/// Creates the files for a profile on this host; `in_force` are the entries of active batches, oldest first. Pure.
pub fn make(facts: &Facts, in_force: &[Entry], profile: &Profile, stamp: &Stamp, service: &Service<'_>) -> Made {
    let cpus = service.cpus.and_then(cpu_list).map(BTreeSet::from_iter);
    let facts = &untuned(facts, in_force).reserving(cpus);
    let steps = plan::plan(facts, profile).steps;
    let cpus = facts.host_cpus.reserved.as_ref().map(list_of);
    let cpus = cpus.as_deref();
    let head = head(facts, profile, stamp);
    let file = |path, text: String| OutFile { path, text: format!("{MARK}\n{head}{text}") };
    let mut files = vec![file(UNIT, unit(facts, profile, cpus, service))];
    if service.has_unit {
        files.push(file(LIMITS, limits(profile, cpus)));
        // Its own slice, so that `cpu_partition` can reserve the CPUs.
        let slice = |cpus| file(SLICE, format!("[Slice]\n# cpu_isolation: the shards' CPUs\nAllowedCPUs={cpus}\n"));
        files.extend(cpus.map(slice));
    }
    files.extend([file(SYSCTL, or_nothing(sysctl(&steps))), file(UDEV, or_nothing(udev::rules(facts, &steps)))]);
    let drivers = assigned_drivers(facts);
    if facts.runs_irqbalance() && profile.wishes.contains_key("net_irq") && !drivers.is_empty() {
        files.extend([file(IRQBALANCE, irqbalance_unit()), file(IRQBALANCE_VARIABLES, irqbalance_variables(facts, drivers))]);
    }
    Made { files, command_line: command_line(&facts.host_cpus) }
}

/// The host without the active batches.
fn untuned(facts: &Facts, in_force: &[Entry]) -> Facts {
    let mut snapshot = facts.snapshot.clone();
    // Newest first, so that the oldest value stays.
    for entry in in_force.iter().rev() {
        let now = snapshot.get(&entry.path).map(|t| entry.format.normal(t));
        if entry.new.is_some() && now == entry.new {
            let before = entry.format.chosen(snapshot.get(&entry.path).unwrap_or(""), &entry.old);
            snapshot.insert(entry.path.clone(), before);
        }
    }
    Facts::of(snapshot, &facts.data_dir)
}

fn or_nothing(text: String) -> String {
    if text.is_empty() { "# nothing for this profile on this host\n".to_owned() } else { text }
}

fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn head(facts: &Facts, profile: &Profile, stamp: &Stamp) -> String {
    format!(
        "# profile {}, coreline-tune {}, by {}, at {}, for {} ({})\n# why: coreline-tune explain KNOB; undo: coreline-tune persist --remove --out /\n",
        clean(&profile.name),
        stamp.program,
        clean(&stamp.who),
        date(stamp.at_unix_ms),
        clean(facts.snapshot.get("/proc/sys/kernel/hostname").unwrap_or("this host")),
        facts.platform.kind,
    )
}

fn unit(facts: &Facts, profile: &Profile, cpus: Option<&str>, service: &Service<'_>) -> String {
    let program = &service.program;
    let built_in = Profile::load(&profile.name).is_ok_and(|known| known.wishes == profile.wishes);
    let knobs: String = profile.wishes.iter().map(|(id, value)| format!(" --with {id}={value}")).collect();
    // A user's profile may move, and the command line may have changed a built-in one: then all values are written out.
    let mut choice = if built_in { format!("--profile {}", profile.name) } else { format!("--only{knobs}") };
    if let Some(cpus) = cpus {
        choice += &format!(" --cpus {cpus}");
    }
    if service.data_dir != DATA_DIR {
        choice += &format!(" --data-dir {}", argument(service.data_dir));
    }
    let slice = if profile.wishes.contains_key("cpu_partition") { "Wants=coreline.slice\nAfter=coreline.slice\n" } else { "" };
    // The boot does not wait for a mount with `nofail`. Only ordered, so that the host is tuned without that disk too.
    let mount =
        facts.data_mount().filter(|mount| mount.point != "/").map(|mount| format!(" {}", mount_unit(&mount.point))).unwrap_or_default();
    format!(
        "[Unit]\nDescription=Host settings for Coreline\n\
         # Most drivers request the interrupts of their queues when the link is set up.\nWants=network-online.target\n\
         After=systemd-sysctl.service systemd-udevd.service network-online.target{mount}\n{slice}Before=coreline.service\n\
         # Skipped if the program was removed.\nConditionFileIsExecutable={program}\n\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart={program} apply {choice} --yes\n\
         # The broker starts when this unit has ended, also by a failure or by this limit.\nTimeoutStartSec=180\n\
         # No ExecStop: the settings stay when the unit stops. `coreline-tune rollback` restores them.\n\n[Install]\nWantedBy=multi-user.target\n"
    )
}

/// One word of a command line for systemd (systemd.service(5), systemd.syntax(7)).
fn argument(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c)) {
        return text.to_owned();
    }
    let escaped = text.chars().map(|c| match c {
        '%' | '$' => format!("{c}{c}"),
        '"' | '\\' => format!("\\{c}"),
        c if c.is_ascii_control() => format!("\\x{:02x}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// The name of a mount point's unit (systemd-escape(1)).
fn mount_unit(point: &str) -> String {
    let escaped = point.trim_matches('/').bytes().enumerate().map(|(at, byte)| match char::from(byte) {
        '/' => "-".to_owned(),
        c if c.is_ascii_alphanumeric() || c == '_' || c == ':' || (c == '.' && at > 0) => c.to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    escaped.collect::<String>() + ".mount"
}

fn limits(profile: &Profile, cpus: Option<&str>) -> String {
    let unit = &profile.unit;
    let mut text = format!(
        "[Unit]\nWants=coreline-tune.service\nAfter=coreline-tune.service\n\n[Service]\n# memlock: rings and registered buffers\nLimitMEMLOCK={}\n# real-time priority for the threads that write the journal\nLimitRTPRIO=1\n# open_files: segments and connections\nLimitNOFILE={}\n",
        clean(&unit.memlock),
        unit.nofile
    );
    if !unit.swap {
        text += "# swappiness: no swap is better than a low value\nMemorySwapMax=0\n";
    }
    match cpus {
        Some(cpus) => text += &format!("# cpu_isolation: the shards' CPUs\nSlice=coreline.slice\nCPUAffinity={cpus}\n"),
        None => text += "# cpu_isolation: to reserve CPUs, use persist --cpus LIST\n",
    }
    text
}

fn sysctl(steps: &[plan::Step]) -> String {
    let line = |step: &plan::Step| {
        let name = step.path.strip_prefix("/proc/sys/")?.replace('/', ".");
        Some(format!("# {}\n{name} = {}\n", step.knob, step.new))
    };
    steps.iter().filter_map(line).collect()
}

fn command_line(host: &HostCpus) -> String {
    match (Layout::to_isolate(host), &host.reserved, Layout::to_reserve(host)) {
        (Some(cpus), ..) => format!("isolcpus=managed_irq,domain,{0} nohz_full={0} rcu_nocbs={0} skew_tick=1", list_of(&cpus)),
        (None, Some(_), _) => "none: --cpus leaves no whole core to the kernel".to_owned(),
        // Isolated CPUs that the unit does not name would stay idle.
        (None, None, Some(cpus)) => {
            format!("none without --cpus, which gives the isolated CPUs to the broker: try --cpus {}", list_of(&cpus))
        }
        (None, None, None) => "none: too few CPUs to isolate some".to_owned(),
    }
}

/// systemd uses the last file that sets a variable, whatever files the unit has.
fn irqbalance_unit() -> String {
    format!("# irqbalance: ignores the interrupts that net_irq assigns\n[Service]\nEnvironmentFile=/{IRQBALANCE_VARIABLES}\n")
}

/// The drivers of the cards whose interrupts `net_irq` assigns. The others stay with irqbalance, or nobody would spread them.
fn assigned_drivers(facts: &Facts) -> BTreeSet<String> {
    let cards = facts.network.iter().zip(&facts.layout.cards);
    cards.filter(|(_, card)| matches!(card.left, None | Some(Left::Balanced))).filter_map(|(nic, _)| nic.driver.clone()).collect()
}

/// The existing options of irqbalance and the exclusions. Distributions use different names for the variable.
fn irqbalance_variables(facts: &Facts, mut drivers: BTreeSet<String>) -> String {
    let of_owner = ["/etc/default/irqbalance", "/etc/sysconfig/irqbalance"].iter().filter_map(|path| facts.snapshot.get(path)).next();
    let value = |name: &str| -> String {
        let line = of_owner.unwrap_or("").lines().rev().find_map(|l| l.trim().strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or("").trim().trim_matches(['"', '\'']).to_owned()
    };
    if drivers.iter().any(|d| d.starts_with("virtio")) {
        // The interrupts belong to the transport driver.
        drivers.insert("virtio-pci".to_owned());
    }
    let bans: String = drivers.iter().map(|driver| format!(" --banmod={}", clean(driver))).collect();
    ["IRQBALANCE_ARGS", "OPTIONS"].map(|name| format!("{name}=\"{}\"\n", format!("{}{bans}", clean(&value(name))).trim())).concat()
}

/// Writes the files below `out`; checks all of them before it touches one.
pub fn write(out: &str, files: &[OutFile]) -> Result<Vec<String>, String> {
    for file in files {
        let path = Path::new(out).join(file.path);
        if path.symlink_metadata().is_ok() && !is_ours(&path) {
            let advice = "move it away first. Nothing was written";
            return Err(format!("{} was not written by coreline-tune (its first line is not {MARK:?}): {advice}", path.display()));
        }
    }
    let mut written = Vec::new();
    for file in files {
        let path = Path::new(out).join(file.path);
        write_one(&path, &file.text).map_err(|error| format!("{}: {error}", path.display()))?;
        written.push(path.display().to_string());
    }
    Ok(written)
}

/// Atomic, because systemd may read the file at any time.
fn write_one(path: &Path, text: &str) -> io::Result<()> {
    let Some(dir) = path.parent() else { return Err(io::ErrorKind::InvalidInput.into()) };
    std::fs::create_dir_all(dir)?;
    let new = path.with_extension("coreline-new");
    let mut file = std::fs::File::create(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&new, path)
}

fn is_ours(path: &Path) -> bool {
    std::fs::read_to_string(path).is_ok_and(|text| text.starts_with(MARK))
}

/// Removes the files of `persist` below `out` and returns their paths.
pub fn remove(out: &str) -> Result<Vec<String>, String> {
    remove_others(out, &[])
}

/// Removes the files of an earlier `persist` below `out` that are not among `files`, and returns their paths.
pub fn remove_others(out: &str, files: &[OutFile]) -> Result<Vec<String>, String> {
    let mut removed = Vec::new();
    for path in present(out).into_iter().filter(|path| !files.iter().any(|file| Path::new(path).ends_with(file.path))) {
        std::fs::remove_file(&path).map_err(|error| format!("{path}: {error}"))?;
        removed.push(path);
    }
    Ok(removed)
}

/// Existing files of `persist` below `root`.
pub fn present(root: &str) -> Vec<String> {
    let paths = PATHS.map(|p| Path::new(root).join(p));
    paths.iter().filter(|p| is_ours(p)).map(|p| p.display().to_string()).collect()
}
