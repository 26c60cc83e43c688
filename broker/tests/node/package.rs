//! The Debian package's notices and its unit. `package/trial.sh` tries the installed package.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use coreline_testkit::{dir, needs};

use crate::CORELINE;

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
    let home = dir();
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
    let (unit, service) = include_str!("../../package/coreline.service").split_once("\n[Service]\n").unwrap();
    for (section, setting) in
        [(unit, "StartLimitIntervalSec=0"), (service, "SystemCallErrorNumber=ENOSYS"), (service, "LogsDirectory=coreline")]
    {
        assert!(section.lines().any(|line| line == setting), "{setting}");
    }
}

/// What systemd reads in place of a drop-in, without the first line.
fn relaxed(settings: &str, drop_in: &str) -> Option<String> {
    let home = dir();
    let (etc, early) = (home.path().join("etc"), home.path().join("early"));
    for (name, text) in [("coreline/coreline.toml", settings), ("systemd/system/coreline.service.d/own.conf", drop_in)] {
        fs::create_dir_all(etc.join(name).parent().unwrap()).unwrap();
        fs::write(etc.join(name), text).unwrap();
        fs::set_permissions(etc.join(name), fs::Permissions::from_mode(0o640)).unwrap();
    }
    let path = format!("{}:{}", Path::new(CORELINE).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut generator = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/package/coreline-mounts"));
    assert!(generator.args([home.path(), &early, home.path(), &etc]).env("PATH", path).status().unwrap().success());
    let copy = early.join("coreline.service.d/own.conf");
    let text = fs::read_to_string(&copy).ok()?;
    assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o640);
    Some(text.split_once('\n').unwrap().1.to_owned())
}

#[test]
fn only_further_disks_and_the_tier_stop_being_required() {
    needs!("systemd-escape");
    let settings = "log.dirs = '/mnt/a/data, /disk-b/data/'\nremote.log.storage.url = 'file:///mnt/tier'";
    let wanted = |mount: &str| format!("Wants={mount}.mount\nAfter={mount}.mount\n");
    for (drop_in, expected) in [
        ("[Unit]\nRequiresMountsFor=/disk-b/data\n", format!("[Unit]\n{}{}", wanted(r"disk\x2db-data"), wanted(r"disk\x2db"))),
        ("RequiresMountsFor=/mnt/a /disk-b/", format!("RequiresMountsFor=/mnt/a\n{}", wanted(r"disk\x2db"))),
        ("ReadWritePaths=\nReadWritePaths=/mnt/tier\nA=\"b\\n\"", "ReadWritePaths=\nReadWritePaths=-/mnt/tier\nA=\"b\\n\"\n".to_owned()),
    ] {
        assert_eq!(relaxed(settings, drop_in), Some(expected));
    }
    for path in ["/", "/mnt", "/mnt/a/data", "/disk", "/mnt/tier/below", "/var/log/other", "-/mnt/tier", "/mnt/tier \\"] {
        assert_eq!(relaxed(settings, &format!("ReadWritePaths={path}\nRequiresMountsFor={path}\n")), None, "{path}");
    }
    for settings in ["log.dirs = '/disk-b/data'", "log.dirs = '/a,/disk-b/data'\nunknown = 1"] {
        assert_eq!(relaxed(settings, "RequiresMountsFor=/disk-b/data\n"), None, "{settings}");
    }
}

#[test]
fn the_package_and_both_images_bring_certificate_authorities() {
    let depends = include_str!("../../package/build.sh").lines().find(|line| line.starts_with("Depends: ")).unwrap();
    assert!(depends.split(", ").any(|package| package == "ca-certificates"), "{depends}");
    let stages: Vec<&str> = include_str!("../../package/Containerfile").split("\nFROM ").collect();
    let settings = stages.iter().find(|stage| stage.starts_with("${BASE} AS settings\n")).unwrap();
    assert!(settings.contains("COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/\n"));
    let with_program = stages.iter().filter(|stage| stage.contains("coreline --version"));
    assert_eq!(with_program.map(|stage| stage.starts_with("settings")).collect::<Vec<_>>(), [true, true]);
}
