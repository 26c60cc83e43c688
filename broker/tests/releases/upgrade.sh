#!/usr/bin/env bash
# Upgrades a cluster of release 0.2.0 or later to this checkout, node by node and under load: upgrade.sh [COMMIT | PROGRAM]
#
# A commit (by default 7cef745, which is 0.2.0) is built once, below target/releases/. The trials are broker/tests/cluster/upgrade.rs and, for
# clusters with logins, broker/tests/node/security/upgrade.rs.
set -euo pipefail
old=${1:-7cef745}
[ ! -f "$old" ] || old=$(realpath "$old")
cd "$(dirname "$0")/../../.."

if [ ! -f "$old" ]; then
	commit=$(git rev-parse --verify --quiet "$old^{commit}") || { echo "upgrade.sh: $old is neither a program nor a commit of this clone" >&2; exit 2; }
	folder=$PWD/target/releases/$commit
	old=$folder/target/debug/coreline
	if [ ! -x "$old" ]; then
		mkdir -p "$folder"
		git archive "$commit" | tar -x -C "$folder"
		(cd "$folder" && cargo build --locked -p coreline-broker --target-dir target)
	fi
fi
CORELINE_OLD_BINARY=$old exec cargo test --workspace --test cluster --test node upgrade:: -- --ignored
