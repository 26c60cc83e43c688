//! Fetches and builds the client programs of `broker/tests/clients/` into `target/interop-clients/NAME`, again only when an input changes.
//!
//! A missing toolchain is a printed skip, and a failure where `CI=true`. Everything is fetched by the toolchain's own client from
//! the registry it is configured for, at the versions of the committed lock files.

use crate::machine::missing;
use crate::probe::available;
use crate::{PATIENCE, process};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

const BUILD_WITHIN: Duration = PATIENCE.saturating_mul(6);
/// Flags that shorten the builds. The programs move too few records to need optimization.
const QUICK_BUILDS: [(&str, &str); 2] =
    [("GOFLAGS", "'-gcflags=all=-N -l -dwarf=false' -ldflags=-s -buildvcs=false"), ("MAVEN_OPTS", "-XX:TieredStopAtLevel=1")];

/// How to build and run one client program. Commands run in a copy of its folder below `target/`.
pub struct Recipe {
    /// Folder below `broker/tests/clients/`.
    pub folder: &'static str,
    /// Commands that must exist for the client to be possible at all; each answers to the arguments given.
    pub needs: &'static [&'static [&'static str]],
    pub build: &'static [&'static [&'static str]],
    /// The program and its first arguments; `./` is the build folder.
    pub run: &'static [&'static str],
}

/// The command that runs the program, or None (printed) when its toolchain is missing and that is allowed.
pub fn prepare(recipe: &'static Recipe) -> Option<Vec<String>> {
    // Several recipes may run one build in different ways.
    type Built = BTreeMap<&'static str, &'static OnceLock<Result<PathBuf, String>>>;
    static BUILT: Mutex<Built> = Mutex::new(BTreeMap::new());
    let once = *BUILT.lock().expect("no builder panics with the lock").entry(recipe.folder).or_insert_with(|| Box::leak(Box::default()));
    let built = once.get_or_init(|| {
        recipe.needs.iter().try_for_each(|need| available(need))?;
        Ok(build(recipe).unwrap_or_else(|reason| panic!("building the client program {}: {reason}", recipe.folder)))
    });
    let folder = built.as_ref().inspect_err(|why| missing(&format!("the client {}", recipe.folder), why)).ok()?;
    Some(resolved(recipe.run, folder))
}

fn resolved(words: &[&str], folder: &Path) -> Vec<String> {
    words.iter().map(|word| word.replace("./", &format!("{}/", folder.display()))).collect()
}

fn build(recipe: &Recipe) -> Result<PathBuf, String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/clients").join(recipe.folder);
    let folder = clients_folder().join(recipe.folder);
    fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    // Several checkouts may share the folder through a link.
    let folder = folder.canonicalize().map_err(|error| format!("{}: {error}", folder.display()))?;
    let _lock = locked(&clients_folder().join(format!("{}.lock", recipe.folder)))?;
    let inputs = inputs(&source)?;
    let stamp = folder.join("built-from");
    let wanted = fingerprint(&inputs, recipe, &folder);
    if fs::read_to_string(&stamp).ok().as_deref() != Some(&wanted) {
        let start = Instant::now();
        let _ = fs::remove_file(&stamp);
        for (name, bytes) in &inputs {
            let file = folder.join(name);
            fs::create_dir_all(file.parent().expect("joined to a folder")).map_err(|error| error.to_string())?;
            fs::write(&file, bytes).map_err(|error| format!("{}: {error}", file.display()))?;
        }
        for step in recipe.build {
            run_step(step, &folder)?;
        }
        fs::write(&stamp, wanted).map_err(|error| format!("{}: {error}", stamp.display()))?;
        let _ = writeln!(std::io::stderr(), "interop: built {} in {:.0} s", recipe.folder, start.elapsed().as_secs_f32());
    }
    Ok(folder)
}

fn run_step(step: &[&str], folder: &Path) -> Result<(), String> {
    let mut command = Command::new(if step[0] == "cargo" { env!("CARGO") } else { step[0] });
    command.args(resolved(&step[1..], folder)).current_dir(folder);
    for (name, flags) in QUICK_BUILDS {
        command.env(name, format!("{flags} {}", std::env::var(name).unwrap_or_default()));
    }
    command.env("CGO_ENABLED", "0").env("GOGC", "400");
    // What the outer cargo set for this test would steer an inner cargo.
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_")
            || name.starts_with("CARGO_BIN_")
            || matches!(&*name, "CARGO_TARGET_DIR" | "CARGO_MANIFEST_DIR" | "CARGO_BUILD_TARGET_DIR" | "CARGO_BUILD_BUILD_DIR")
        {
            command.env_remove(&*name);
        }
    }
    let output = process::run(&mut command, BUILD_WITHIN)?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "`{}` in {} ended with {}\n{}\n{}",
        step.join(" "),
        folder.display(),
        output.status,
        process::tail(&output.stdout),
        process::tail(&output.stderr)
    ))
}

fn clients_folder() -> PathBuf {
    target_folder().join("interop-clients")
}

/// Cargo's build directory, in which the test program is `PROFILE/deps/NAME`.
pub(crate) fn target_folder() -> PathBuf {
    std::env::current_exe().unwrap().ancestors().nth(3).expect("the test program is where Cargo has put it").to_owned()
}

/// Held while its file is locked against other test processes; the lock goes with the file.
fn locked(path: &Path) -> Result<File, String> {
    let file =
        OpenOptions::new().create(true).truncate(false).write(true).open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    file.lock().map_err(|error| format!("locking {}: {error}", path.display()))?;
    Ok(file)
}

fn inputs(source: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>, String> {
    let mut files = BTreeMap::new();
    let mut folders = vec![source.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))? {
            let path = entry.map_err(|error| error.to_string())?.path();
            let leftover = ["target", "node_modules", "__pycache__"].iter().any(|name| path.ends_with(name));
            if path.is_dir() && !leftover {
                folders.push(path);
            } else if path.is_file() {
                let bytes = fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
                files.insert(path.strip_prefix(source).expect("found below it").to_owned(), bytes);
            }
        }
    }
    Ok(files)
}

/// FNV-1a over the inputs and the recipe: a change detector, not a seal.
fn fingerprint(inputs: &BTreeMap<PathBuf, Vec<u8>>, recipe: &Recipe, folder: &Path) -> String {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    let mut add = |bytes: &[u8]| {
        for byte in bytes.iter().chain(&[0xff]) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    };
    add(format!("{:?} {}", recipe.build, folder.display()).as_bytes());
    for (name, bytes) in inputs {
        add(name.as_os_str().as_encoded_bytes());
        add(bytes);
    }
    format!("{hash:016x}\n")
}
