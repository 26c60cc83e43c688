//! The Debian package's notices and its unit. `package/trial.sh` tries the installed package.

use std::fs;
use std::process::Command;

fn notices() -> Command {
    Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/package/notices.sh"))
}

#[test]
fn the_notices_have_a_text_for_every_library_and_for_bundled_code() {
    let output = notices().output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let titles: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("=== ")).collect();
    let crates = text.split("\n\n").nth(1).unwrap().lines().map(|line| line.split(" | ").next().unwrap());
    for part in crates.chain(["glommio-ng v", "rcgen v", ": aws-lc/LICENSE", ": zstd/LICENSE", ": c_src/mimalloc/"]) {
        assert!(titles.iter().any(|title| title.contains(part)), "{part}");
    }
}

#[test]
fn a_library_without_a_text_stops_the_build() {
    let home = super::dir();
    let (cargo, folder) = (home.path().join("cargo"), home.path().join("registry/src/index/bare-1.0.0"));
    fs::write(&cargo, "echo 'own v1.0.0 (/own) | MIT'; case \"$*\" in *--depth*) ;; *) echo 'bare v1.0.0 | MIT' ;; esac").unwrap();
    let complaint = || {
        let output = notices().env("CARGO", format!("sh {}", cargo.display())).env("CARGO_HOME", home.path()).output().unwrap();
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    assert!(complaint().unwrap().contains("bare v1.0.0 is not from the registry"));
    fs::create_dir_all(folder.join("bundled")).unwrap();
    fs::write(folder.join("bundled/LICENSE"), "of other code").unwrap();
    assert!(complaint().unwrap().contains("bare v1.0.0 has no text"));
    fs::write(folder.join("LICENSE"), "its own").unwrap();
    assert_eq!(complaint(), None);
}

#[test]
fn the_unit_outlasts_outages_and_unknown_system_calls() {
    let (unit, service) = include_str!("../../../package/coreline.service").split_once("\n[Service]\n").unwrap();
    for (section, setting) in
        [(unit, "StartLimitIntervalSec=0"), (service, "SystemCallErrorNumber=ENOSYS"), (service, "LogsDirectory=coreline")]
    {
        assert!(section.lines().any(|line| line == setting), "{setting}");
    }
}

#[test]
fn the_package_and_both_images_bring_certificate_authorities() {
    let depends = include_str!("../../../package/build.sh").lines().find(|line| line.starts_with("Depends: ")).unwrap();
    assert!(depends.split(", ").any(|package| package == "ca-certificates"), "{depends}");
    let stages: Vec<&str> = include_str!("../../../package/Containerfile").split("\nFROM ").collect();
    let settings = stages.iter().find(|stage| stage.starts_with("${BASE} AS settings\n")).unwrap();
    assert!(settings.contains("COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/\n"));
    let with_program = stages.iter().filter(|stage| stage.contains("coreline --version"));
    assert_eq!(with_program.map(|stage| stage.starts_with("settings")).collect::<Vec<_>>(), [true, true]);
}
