//! Has the linker put the functions of `hot-functions.txt` next to each other in a release build (DESIGN.md, "Executor").
//!
//! A linker that does not take the script, such as mold or gold, links the program without it.

use std::env::var;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;

const LIST: &str = "hot-functions.txt";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    if var("PROFILE")? != "release" {
        return Ok(());
    }
    println!("cargo::rerun-if-changed={LIST}");
    let out = var("OUT_DIR")?;
    let script = Path::new(&out).join("hot.ld");
    let sections: String = fs::read_to_string(LIST)?.lines().filter(|line| line.starts_with('_')).map(sections_of).collect();
    fs::write(&script, format!("SECTIONS {{ .text.hot : {{\n{sections}}} }} INSERT BEFORE .text;\n"))?;
    let argument = format!("-T{}", script.display());
    if links_with(&argument, Path::new(&out))? {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
    Ok(())
}

/// Each function has a section of its own. In the older way of naming symbols, a hash follows the name.
fn sections_of(name: &str) -> String {
    format!("*(.text.{name}{}*)\n", if name.starts_with("_ZN") { "17h" } else { "" })
}

/// Tries the argument on an empty program.
fn links_with(argument: &str, dir: &Path) -> Result<bool, Box<dyn Error>> {
    let source = dir.join("empty.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(dir).args(["--target", &var("TARGET")?, &format!("-Clink-arg={argument}")]);
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS")?.split('\x1f').filter(|flag| !flag.is_empty()));
    Ok(rustc.output()?.status.success())
}
