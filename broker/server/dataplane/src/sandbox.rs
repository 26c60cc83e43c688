//! What the sandbox of a systemd service does to paths, as its mounts show it: folders that are emptied at each stop, hidden home folders,
//! and a read-only system.

use std::path::Path;

use coreline_tuning::proc::mounts::{self, Mount};

/// `ProtectHome=` hides these.
const HOMES: [&str; 3] = ["/home/", "/root/", "/run/user/"];
const READ_ONLY: &str = "Read-only file system";

/// The sentence of an error, with the setting of the unit that causes it, if one does. Touches no disk.
pub fn explain(sentence: &str) -> String {
    let may_be_cause = HOMES.iter().chain(&[READ_ONLY]).any(|words| sentence.contains(words));
    if may_be_cause { Sandbox::read().explain(sentence) } else { sentence.to_owned() }
}

/// The mounts of this process.
pub struct Sandbox {
    mounts: Vec<Mount>,
}

impl Sandbox {
    /// Without `/proc`, no sandbox is seen.
    pub fn read() -> Sandbox {
        Sandbox { mounts: mounts::read("self") }
    }

    /// Refuses a path in a folder that systemd deletes when the service stops. Links are not followed.
    pub fn refuse_private(&self, setting: &str, path: &Path) -> Result<(), String> {
        let Some(mount) = self.mount_of(path).filter(|mount| mount.root.contains("/systemd-private-")) else { return Ok(()) };
        Err(format!(
            "{setting}: {} is in the service's own {} (PrivateTmp=), which systemd deletes at each stop: choose another place",
            path.display(),
            mount.point
        ))
    }

    fn explain(&self, sentence: &str) -> String {
        if ["ProtectHome=", "ReadWritePaths="].iter().any(|setting| sentence.contains(setting)) {
            return sentence.to_owned();
        }
        let paths = || sentence.split([' ', '"', '`', ':', '=']).map(Path::new).filter(|word| word.is_absolute());
        let is_hidden = |path: &&Path| self.mount_of(path).is_some_and(|mount| mount.root.ends_with("/inaccessible/dir"));
        if let Some(home) = paths().filter(is_hidden).find_map(|path| HOMES.into_iter().find(|home| path.starts_with(home))) {
            // The owner is not the cause then.
            let what = sentence.split(": change its owner").next().unwrap_or(sentence);
            return format!("{what}; the service cannot see {home} (ProtectHome=): choose another place");
        }
        let is_disks_fault = paths().filter_map(|path| self.mount_of(path)).any(|mount| mount.read_only_for_all);
        if sentence.contains(READ_ONLY) && self.is_strict() && !is_disks_fault {
            return format!("{sentence}; the service may write only where ReadWritePaths= allows it (`systemctl edit coreline`)");
        }
        sentence.to_owned()
    }

    /// `ProtectSystem=strict` makes the root read-only. So do containers, but only systemd mounts its own folders.
    fn is_strict(&self) -> bool {
        self.mount_of(Path::new("/")).is_some_and(|root| root.read_only) && self.mounts.iter().any(|mount| mount.root.contains("/systemd"))
    }

    fn mount_of(&self, path: &Path) -> Option<&Mount> {
        mounts::mount_of(&self.mounts, path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service() -> Sandbox {
        let mounts = "1 0 254:0 / / ro,nosuid - ext4 /dev/vda rw\n\
                      2 1 0:22 /systemd/inaccessible/dir /home ro,nosuid - tmpfs tmpfs rw\n\
                      3 1 254:0 /var/tmp/systemd-private-5f-coreline.service-Qx/tmp /var/tmp rw - ext4 /dev/vda rw\n\
                      4 3 254:16 / /var/tmp/disk rw - ext4 /dev/vdb rw\n\
                      5 1 254:32 / /mnt/failed rw - ext4 /dev/vdc ro,errors=remount-ro\n";
        Sandbox { mounts: mounts::parse(mounts) }
    }

    fn shell() -> Sandbox {
        Sandbox { mounts: mounts::parse("1 0 254:0 / / rw - ext4 /dev/vda rw\n") }
    }

    #[test]
    fn only_a_folder_that_systemd_deletes_is_refused() {
        let refusal = service().refuse_private("log.dirs", Path::new("/var/tmp/coreline")).expect_err("private");
        assert!(refusal.starts_with("log.dirs: /var/tmp/coreline is in the service's own /var/tmp (PrivateTmp=)"), "{refusal}");
        for path in ["/var/tmp/disk/coreline", "/var/tmpfiles", "s3://bucket", ""] {
            assert!(service().refuse_private("log.dirs", Path::new(path)).is_ok(), "{path}");
        }
        assert!(shell().refuse_private("log.dirs", Path::new("/var/tmp/coreline")).is_ok());
    }

    #[test]
    fn the_sandbox_is_named_only_where_it_is_the_cause() {
        for (sentence, ending) in [
            ("cannot read /home/a/key.pem: Permission denied", "(ProtectHome=): choose another place"),
            ("the data directory /home/a is not writable by this user: change its owner", "this user; the service cannot see /home/ (Pro"),
            ("cannot open audit.log.path /var/log/a: Read-only file system", "ReadWritePaths="),
            ("admin.token.file /home/a/token: there is no such file", "cannot see /home/"),
            ("file:///home/tier cannot be read: the directory does not exist", "cannot see /home/"),
        ] {
            let explained = service().explain(sentence);
            assert!(explained.contains(ending), "{explained}");
            assert_eq!(service().explain(&explained), explained);
            assert_eq!(shell().explain(sentence), sentence);
        }
        for other in ["cannot read /srv/home/key.pem: Permission denied", "/mnt/failed/tier cannot be written: Read-only file system"] {
            assert_eq!(service().explain(other), other);
        }
    }
}
