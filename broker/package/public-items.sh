#!/usr/bin/env bash
# Fails if a crate lacks a public item that it had in an earlier commit: broker/package/public-items.sh COMMIT
#
# cargo-semver-checks decides. It gets descriptions that rustdoc has made in one run for each side, because by itself it would compile the
# dependencies anew for each crate. Other findings, such as a new field or variant, are listed and pass.
set -euo pipefail
[ $# = 1 ] || { sed -n '2,5s/^# \{0,1\}//p' "$0" >&2; exit 2; }
cd "$(dirname "$0")/../.."
target=$(readlink -m "${CARGO_TARGET_DIR:-target}")
work=$target/public-items
GONE='^--- failure ([a-z_]*(missing|now_doc_hidden|changed_kind|parameter_count)|derive_trait_impl_removed)|is no longer (Send|Sync),'

rm -rf "$work"
mkdir -p "$work/earlier"
git archive "$1" | tar -xm -C "$work/earlier"
# Cargo would take the crates of one side for those of the other.
[ "$(grep '^version' Cargo.toml)" != "$(grep '^version' "$work/earlier/Cargo.toml")" ] || { echo "$1 has this version; raise it" >&2; exit 1; }
# The variable must not reach rustc, or each library would be compiled again.
cat >"$work/rustdoc" <<'END'
#!/bin/sh
RUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow "$@"
END
chmod +x "$work/rustdoc"

describe() { # the checkout, the folder for its descriptions
  rm -rf "$target/doc"
  (cd "$1" && RUSTDOC=$work/rustdoc cargo doc --quiet --locked --workspace --lib --no-deps --exclude coreline-testkit --target-dir "$target")
  mv "$target/doc" "$2"
}
describe "$work/earlier" "$work/before"
describe . "$work/now"

status=0
for before in "$work"/before/*.json; do
  crate=$(basename "$before" .json)
  if [ ! -f "$work/now/$crate.json" ]; then
    echo "$crate is gone" >&2
    status=1
    continue
  fi
  # It exits with 1 for every finding, and for errors of its own. Only a finished check has a summary.
  cargo-semver-checks semver-checks --color never --release-type minor --baseline-rustdoc "$before" --current-rustdoc "$work/now/$crate.json" \
    >"$work/$crate.log" 2>&1 || grep -q 'Summary' "$work/$crate.log" || { cat "$work/$crate.log" >&2; exit 1; }
  lints=$(sed -n 's/^--- failure \([a-z_0-9]*\):.*/\1/p' "$work/$crate.log" | xargs)
  echo "$crate: ${lints:-no breaking change}"
  if grep -qE "$GONE" "$work/$crate.log"; then
    cat "$work/$crate.log" >&2
    status=1
  fi
done
exit $status
