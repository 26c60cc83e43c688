//! Apache Kafka's jars: downloaded once with Maven, checked against pinned SHA-256 sums and kept in a cache.
//!
//! The cache is `$XDG_CACHE_HOME/coreline-bench/kafka-VERSION` (or `~/.cache/...`). A directory of this name is complete and
//! checked, because it is filled under another name and then renamed. Maven uses the proxies and mirrors that the user has configured.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::kafka::VERSION;
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::probe;

/// Coordinates.
const POM: &str = include_str!("../../kafka/pom.xml");
/// SHA-256 of every jar, in the format of `sha256sum`.
const SUMS: &str = include_str!("../../kafka/jars.sha256");

/// The directory of the jars; downloads them if they are missing.
pub(crate) fn jars(flag: &Flag) -> Result<PathBuf, BenchError> {
    let cache =
        cache_directory().ok_or_else(|| BenchError::Config("neither XDG_CACHE_HOME nor HOME is set; give --kafka-libs DIR".into()))?;
    let wanted = cache.join(format!("kafka-{VERSION}"));
    if wanted.is_dir() {
        return Ok(wanted);
    }
    let failed = |what: String| move |error| BenchError::host(what, error);
    fs::create_dir_all(&cache).map_err(failed(format!("making {}", cache.display())))?;
    let filling =
        tempfile::Builder::new().prefix("kafka-fetch-").tempdir_in(&cache).map_err(failed("making a directory in the cache".into()))?;
    fs::write(filling.path().join("pom.xml"), POM).map_err(failed("writing pom.xml".into()))?;
    let libs = filling.path().join("libs");
    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "-C", "-f"]).arg(filling.path().join("pom.xml"));
    maven.arg("dependency:copy-dependencies").arg(format!("-DoutputDirectory={}", libs.display()));
    run(&mut maven, "fetching Apache Kafka", flag)?;
    check(&libs, SUMS)?;
    match fs::rename(&libs, &wanted) {
        // Another run has created it with the same content.
        Err(_) if wanted.is_dir() => Ok(wanted),
        done => done.map(|()| wanted).map_err(failed("keeping Apache Kafka's jars".into())),
    }
}

fn cache_directory() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(set("XDG_CACHE_HOME").or_else(|| set("HOME").map(|home| home.join(".cache")))?.join("coreline-bench"))
}

/// Checks that the directory contains exactly the jars of the list.
fn check(libs: &Path, sums: &str) -> Result<(), BenchError> {
    let listed = Vec::from_iter(sums.lines().filter_map(|line| line.split_once("  ")));
    let entries = fs::read_dir(libs).map_err(|error| BenchError::host(format!("reading {}", libs.display()), error))?;
    let present: Vec<String> = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
    if let Some(stranger) = present.iter().find(|name| listed.iter().all(|(_, known)| known != name)) {
        return Err(BenchError::Config(format!("the download of Apache Kafka contains {stranger}, which is not in kafka/jars.sha256")));
    }
    for (sum, name) in listed {
        if probe::whole_sha256(&libs.join(name)).map_err(|error| BenchError::host(format!("checking {name}"), error))? != sum {
            return Err(BenchError::Config(format!("{name} of the download of Apache Kafka has another sum than in kafka/jars.sha256")));
        }
    }
    Ok(())
}

fn run(command: &mut Command, what: &str, flag: &Flag) -> Result<(), BenchError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let out = interrupt::output(command, flag);
    // On a terminal Ctrl-C also reaches the command.
    interrupt::check(flag)?;
    let out = out.map_err(|error| BenchError::host(format!("{what} with {program} (or use --kafka-libs DIR)"), error))?;
    if out.status.success() {
        return Ok(());
    }
    let said = [out.stdout, out.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    let said: Vec<&str> = said.lines().take(12).collect();
    Err(BenchError::Config(format!(
        "{what} with {program} failed ({}); use --kafka-libs DIR for jars that you already have:\n{}",
        out.status,
        said.join("\n")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_pinned_passes() {
        let dir = tempfile::tempdir().expect("a directory");
        let libs = dir.path().join("libs");
        fs::create_dir(&libs).expect("makes");
        fs::write(libs.join("a.jar"), "a").expect("writes");
        // printf a | sha256sum
        let sums = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb  a.jar\n";
        check(&libs, sums).expect("is as pinned");
        assert!(check(&libs, &sums.replace("ca97", "ca98")).is_err(), "another content");
        assert!(check(&libs, &format!("{sums}{}", sums.replace("a.jar", "b.jar"))).is_err(), "one is missing");
        fs::write(libs.join("c.jar"), "c").expect("writes");
        let error = check(&libs, sums).expect_err("one too many").to_string();
        assert!(error.contains("c.jar"), "{error}");
    }

    #[test]
    fn the_pinned_list_names_the_pinned_version() {
        assert!(SUMS.contains(&format!("  kafka-clients-{VERSION}.jar")) && POM.contains(&format!("<version>{VERSION}</version>")));
        assert!(SUMS.lines().all(|line| line.len() > 66 && line.ends_with(".jar")));
    }
}
