//! What the sandbox of a systemd service does to the paths of the settings, as its mounts show it: folders that are emptied at each stop,
//! hidden home folders, and a read-only system.

use std::path::Path;

use super::named_files::resolved;
use crate::config::Config;
use crate::error::Fatal;

/// `ProtectHome=` hides these.
const HOMES: [&str; 3] = ["/home/", "/root/", "/run/user/"];

/// The mounts of this process.
pub struct Sandbox {
    /// The text of `mountinfo`.
    mounts: String,
}

/// A line of `mountinfo`.
struct Mount<'a> {
    /// The folder of its file system that is mounted.
    source: &'a str,
    point: &'a str,
    is_read_only: bool,
}

impl Sandbox {
    /// Without `/proc`, no sandbox is seen.
    pub fn read() -> Sandbox {
        Sandbox { mounts: String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()).into_owned() }
    }

    /// Refuses the settings other than `log.dirs` whose files must outlive the process.
    pub fn check_settings(&self, config: &Config) -> Result<(), Fatal> {
        self.check_kept("journal.memory.dir", Path::new(&config.journal_memory_dir))?;
        self.check_kept("audit.log.path", Path::new(config.audit_log_path.as_deref().unwrap_or_default()))?;
        // Only by its name, because its file system may not answer.
        let store = &config.remote_log_storage_url;
        self.refuse_private("remote.log.storage.url", Path::new(store.strip_prefix("file://").unwrap_or(store)))
    }

    /// Refuses a path that leads into a folder that systemd deletes when the service stops.
    pub(super) fn check_kept(&self, setting: &str, path: &Path) -> Result<(), Fatal> {
        resolved(path).map_or(Ok(()), |path| self.refuse_private(setting, &path))
    }

    fn refuse_private(&self, setting: &str, path: &Path) -> Result<(), Fatal> {
        let Some(mount) = self.mount_of(path).filter(|mount| mount.source.contains("/systemd-private-")) else { return Ok(()) };
        Err(Fatal::new(format!(
            "{setting}: {} is in the service's own {} (PrivateTmp=), which systemd deletes at each stop: choose another place",
            path.display(),
            mount.point
        )))
    }

    /// The sentence of a failed start, with the setting of the unit that explains it.
    pub fn explain(&self, sentence: &str) -> String {
        let has = |words: &[&str]| words.iter().any(|word| sentence.contains(word));
        let is_hidden = |home: &&str| self.mount_of(Path::new(home)).is_some_and(|mount| mount.source.ends_with("/inaccessible/dir"));
        let is_named = |home: &&str| sentence.match_indices(*home).any(|(at, _)| sentence[..at].ends_with([' ', '"', '`', ':', '=']));
        if has(&["Permission denied", "not writable", "No such file"])
            && let Some(home) = HOMES.into_iter().filter(is_named).find(is_hidden)
        {
            // The owner is not the cause then.
            let what = sentence.split(": change its owner").next().unwrap_or(sentence);
            return format!("{what}; the service cannot see {home} (ProtectHome=): choose another place");
        }
        if has(&["Read-only file system"]) && self.is_strict() {
            return format!("{sentence}; the service may write only where ReadWritePaths= allows it (`systemctl edit coreline`)");
        }
        sentence.to_owned()
    }

    /// `ProtectSystem=strict` makes the root read-only. So do containers, but only systemd mounts its own folders.
    fn is_strict(&self) -> bool {
        self.mount_of(Path::new("/")).is_some_and(|root| root.is_read_only) && self.all().any(|mount| mount.source.contains("/systemd"))
    }

    /// The last of the deepest mounts above `path`.
    fn mount_of(&self, path: &Path) -> Option<Mount<'_>> {
        self.all().filter(|mount| path.starts_with(mount.point)).max_by_key(|mount| mount.point.len())
    }

    fn all(&self) -> impl Iterator<Item = Mount<'_>> {
        self.mounts.lines().filter_map(|line| {
            let mut fields = line.split(' ').skip(3);
            Some(Mount { source: fields.next()?, point: fields.next()?, is_read_only: fields.next()?.starts_with("ro") })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service() -> Sandbox {
        let mounts = "1 0 254:0 / / ro,nosuid - ext4 /dev/vda rw\n\
                      2 1 0:22 /systemd/inaccessible/dir /home ro,nosuid - tmpfs tmpfs rw\n\
                      3 1 254:0 /var/tmp/systemd-private-5f-coreline.service-Qx/tmp /var/tmp rw - ext4 /dev/vda rw\n\
                      4 3 254:16 / /var/tmp/disk rw - ext4 /dev/vdb rw\n";
        Sandbox { mounts: mounts.to_owned() }
    }

    fn shell() -> Sandbox {
        Sandbox { mounts: "1 0 254:0 / / rw - ext4 /dev/vda rw\n".to_owned() }
    }

    #[test]
    fn only_a_folder_that_systemd_deletes_is_refused() {
        let refusal = service().refuse_private("log.dirs", Path::new("/var/tmp/coreline")).expect_err("private").sentence;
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
        ] {
            assert!(service().explain(sentence).contains(ending), "{}", service().explain(sentence));
            assert_eq!(shell().explain(sentence), sentence);
        }
        let elsewhere = "cannot read /srv/home/key.pem: Permission denied";
        assert_eq!(service().explain(elsewhere), elsewhere);
    }
}
