//! `coreline-tune persist` and the broker's unit: extended where it is, left alone where it is not.

mod support;

use std::path::Path;
use std::process::Command;

const DROP_IN: &str = "etc/systemd/system/coreline.service.d/50-coreline-tune.conf";

/// Persists below `out` on a recorded host; what was said.
fn persist(root: &Path, out: &Path, more: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline-tune"));
    command.args(["persist", "--profile", "bench-host", "--root"]).arg(root).arg("--out").arg(out).args(more);
    let ran = command.output().expect("runs");
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    assert!(ran.status.success(), "{said}{}", String::from_utf8_lossy(&ran.stderr));
    said
}

fn install(root: &Path, path: &str) {
    let path = root.join(path);
    std::fs::create_dir_all(path.parent().expect("below")).expect("created");
    std::fs::write(path, "").expect("written");
}

#[test]
fn a_unit_that_is_not_there_is_not_extended() {
    let (host, out) = (support::folder(), support::folder());
    support::plant(host.path(), "bare-metal-nvme");
    let said = persist(host.path(), out.path(), &["--cpus", "8-31"]);
    assert!(said.contains("coreline.service is not installed") && said.contains("install the package"), "{said}");
    let made = |path: &str| std::fs::read_to_string(out.path().join(path)).ok();
    assert_eq!((made(DROP_IN), made("etc/systemd/system/coreline.slice")), (None, None));
    let unit = made("etc/systemd/system/coreline-tune.service").expect("the host's settings do not need the broker");
    let program = std::fs::canonicalize(env!("CARGO_BIN_EXE_coreline-tune")).expect("built");
    assert!(unit.contains(&format!("ExecStart={} apply", program.display())), "the program that is there: {unit}");
}

#[test]
fn the_packages_unit_is_extended_wherever_it_lies() {
    for (unit, in_out) in [("usr/lib/systemd/system/coreline.service", false), ("etc/systemd/system/coreline.service", true)] {
        let (host, out) = (support::folder(), support::folder());
        support::plant(host.path(), "bare-metal-nvme");
        install(if in_out { out.path() } else { host.path() }, unit);
        install(host.path(), "usr/bin/coreline-tune");
        let said = persist(host.path(), out.path(), &["--cpus", "8-31"]);
        assert!(!said.contains("is not installed"), "{said}");
        let drop_in = std::fs::read_to_string(out.path().join(DROP_IN)).expect("extended");
        assert!(drop_in.contains("CPUAffinity=8-31") && out.path().join("etc/systemd/system/coreline.slice").exists(), "{drop_in}");
        let unit = std::fs::read_to_string(out.path().join("etc/systemd/system/coreline-tune.service")).expect("made");
        assert!(unit.contains("ExecStart=/usr/bin/coreline-tune apply"), "{unit}");
    }
}
