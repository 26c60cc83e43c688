#!/usr/bin/env bash
# Checks the style and the types of the Python files, and runs their doctests: .ci/python.sh [PART...]
#
# Without arguments all parts run but `serializers`, which needs the packages that the system tests install. `tools` only installs.
# shellcheck disable=SC2317,SC2329 # The parts are called by their names.
set -euo pipefail
root=$(dirname "$(dirname "$(readlink -f "$0")")")
target=$(readlink -m "${CARGO_TARGET_DIR:-$root/target}")
tools=$target/soak-tools
examples=$root/broker/examples/pyproject.toml

style() {
  "$tools/bin/ruff" check --no-cache "$@"
  "$tools/bin/ruff" format --no-cache --check "$@"
}

types() {
  MYPYPATH=$root/bench-harness "$tools/bin/mypy" --strict --cache-dir "$tools/cache-$part" "$@"
}

part_tools() {
  local wanted=bench-harness/soak/requirements.txt
  cmp -s $wanted "$tools/requirements.txt" && return
  python3 -m venv "$tools"
  "$tools/bin/pip" install --quiet --no-compile --only-binary :all: -r $wanted
  cp $wanted "$tools"
}

part_soak() {
  cd bench-harness/soak
  style
  types .
  "$tools/bin/python" -B -m doctest judge.py
}

part_migration() {
  cd bench-harness/migration
  style
  types .
}

part_rig() {
  cd bench-harness
  style --config rig/pyproject.toml rig alerts balance capture counts crowd growth schemas sick tiers baseline/{chart,neighbours}.py clients/tls.py
  types rig alerts balance capture counts crowd growth schemas sick tiers baseline/{chart,neighbours}.py clients/tls.py
  "$tools/bin/python" -B -m doctest alerts/prometheus.py capture/figures.py rig/figures.py rig/network.py rig/protocol.py sick/stalls.py
}

part_single-files() {
  local trace=bench-harness/baseline/trace cost=broker/tests/console/cost.py
  style --line-length 140 --target-version py311 --config 'lint.select = ["B", "E", "F", "I", "RUF", "SIM", "UP"]' $trace
  style --line-length 140 --config bench-harness/soak/pyproject.toml $cost
  types $trace $cost
  style --line-length 140 --config bench-harness/soak/pyproject.toml .ci/without-io-uring
  types .ci/without-io-uring
  style --line-length 140 --target-version py311 --config 'lint.select = ["E4", "E9", "F", "I", "UP"]' broker/tests/faults/{proxy,sessions}.py
}

part_examples() {
  style broker/examples
  types --config-file "$examples" broker/examples
}

part_queue() {
  cd broker/tests/clients
  style --config "$examples" queue operations
  types --config-file "$examples" queue operations
}

part_serializers() {
  cd broker/tests/clients
  style --config "$examples" serializers-python
  types --config-file serializers-python/mypy.ini --python-executable "$target/interop-clients/serializers-python/venv/bin/python" \
    serializers-python/main.py
}

[ $# -gt 0 ] || set -- soak migration rig single-files examples queue
for part in tools "$@"; do
  declare -F "part_$part" >/dev/null || { echo "$0 has no part $part" >&2; exit 2; }
  (cd "$root"; "part_$part")
done
