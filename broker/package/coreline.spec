# The RPM. release.sh names the version and a folder with the files of the Debian package, which it takes as they are.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
# The manual's examples need nothing at installation.
%global __requires_exclude_from ^/usr/share/.*$

Name: coreline
Version: %{coreline_version}
Release: 1
Summary: Broker that speaks the Kafka protocol
License: Apache-2.0
Requires: ca-certificates
Requires(pre): /usr/sbin/useradd

%description
Coreline keeps records for clients of the Kafka protocol, on one pinned shard
per CPU core. This package has the broker with its command line (coreline), the
load tester (coreline-bench), the host tuner (coreline-tune) and a service.

%install
mkdir -p %{buildroot}/var/lib/coreline
cp -a %{coreline_files}/. %{buildroot}
mv %{buildroot}/usr/share/zsh/vendor-completions %{buildroot}/usr/share/zsh/site-functions

%pre
getent passwd coreline >/dev/null ||
  /usr/sbin/useradd --system --user-group --home-dir /var/lib/coreline --no-create-home --shell /sbin/nologin --comment "Coreline broker" coreline

%post
# As with other RPMs, the operator enables and starts the service.
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%preun
[ "$1" != 0 ] || [ ! -d /run/systemd/system ] || systemctl disable --now coreline.service coreline-watch.service coreline-standby.service || :

%postun
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || :
  # After an upgrade. A node of a cluster waits for the others, and rpm holds its lock meanwhile.
  [ "$1" = 0 ] || systemctl --no-block try-restart coreline.service coreline-watch.service coreline-standby.service || :
fi

%files
/usr/bin/coreline*
/usr/lib/systemd/system/coreline*.service
/usr/lib/systemd/system-generators/coreline-mounts
/usr/lib/udev/rules.d/60-coreline.rules
/usr/share/bash-completion/completions/coreline*
/usr/share/fish/vendor_completions.d/coreline*
/usr/share/zsh/site-functions/_coreline*
/usr/share/coreline
/usr/share/doc/coreline
/usr/share/man/man1/coreline*
%dir /etc/coreline
%config(noreplace) %attr(0640, root, coreline) /etc/coreline/coreline.toml
%config(noreplace) /etc/default/coreline-watch
%config(noreplace) /etc/default/coreline-standby
# rpm removes it only if it is empty.
%dir %attr(0750, coreline, coreline) /var/lib/coreline
