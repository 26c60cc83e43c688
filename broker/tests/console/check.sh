#!/usr/bin/env bash
# Checks style and types of the console's script, its browser test and cost.py. `bench-harness/soak/run --check` installs the Python tools.
set -euo pipefail
cd "$(dirname "$0")/../../.."
target=$(readlink -m "${CARGO_TARGET_DIR:-target}")
tools=$target/console-tools browser=broker/tests/clients/browser cost=broker/tests/console/cost.py
"$target/soak-tools/bin/ruff" check --no-cache --config bench-harness/soak/pyproject.toml --line-length 140 $cost
"$target/soak-tools/bin/ruff" format --no-cache --config bench-harness/soak/pyproject.toml --line-length 140 --check $cost
"$target/soak-tools/bin/mypy" --strict --cache-dir "$target/soak-tools/cache" $cost
mkdir -p "$tools"
cp $browser/*.js $browser/*.json broker/console/assets/console.js "$tools"
cd "$tools"
if ! cmp -s package-lock.json installed; then
  npm ci --no-audit --no-fund --silent
  cp package-lock.json installed
fi
node_modules/.bin/eslint console.js main.js
node_modules/.bin/tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2023 --module nodenext console.js main.js
