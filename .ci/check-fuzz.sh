#!/usr/bin/env bash
# Type-checks the fuzz crates against the libraries that the workspace has already compiled.
#
#   cargo check --workspace --message-format json | .ci/check-fuzz.sh
#
# The crates are outside the workspace, because libFuzzer needs a C++ compiler. Cargo would build all their dependencies a second time.
set -euo pipefail
cd "$(dirname "$0")/.."
out=target/fuzz-check
mkdir -p $out
cat >$out/workspace.json

# The file of the library with this name, from Cargo's messages.
library() {
  jq -ers --arg name "$1" 'map(select(.target.name == $name and .profile.test == false) | .filenames[] | select(endswith(".rmeta")))
    | last // error("the workspace has no library \($name)")' $out/workspace.json $out/libfuzzer.json
}

for manifest in */fuzz/Cargo.toml; do
  # Nothing is linked, so libFuzzer itself need not be built. This also fails if the crate's lock file is out of date.
  CUSTOM_LIBFUZZER_PATH=/dev/null cargo check --quiet --locked --manifest-path "$manifest" -p libfuzzer-sys --target-dir $out \
    --message-format json-render-diagnostics >$out/libfuzzer.json
  package=$(cargo metadata --format-version 1 --no-deps --manifest-path "$manifest" | jq '.packages[0]')
  flags=(--edition "$(jq -r .edition <<<"$package")" --emit metadata --out-dir "$out")
  for name in $(jq -r '.dependencies[].name | gsub("-"; "_")' <<<"$package"); do
    file=$(library "$name")
    flags+=(--extern "$name=$file" -L "dependency=${file%/*}")
  done
  # The crate's own library comes first.
  jq -r '.targets | sort_by(.kind != ["lib"])[] | "\(.crate_types[0]) \(.name) \(.src_path)"' <<<"$package" | while read -r type name source; do
    CARGO_MANIFEST_DIR=$PWD/${manifest%/*} rustc "${flags[@]}" --crate-type "$type" --crate-name "$name" "$source"
    [ "$type" != lib ] || flags+=(--extern "$name=$out/lib$name.rmeta")
    echo "checked ${source#"$PWD"/}"
  done
done
