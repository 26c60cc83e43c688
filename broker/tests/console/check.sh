#!/usr/bin/env bash
# Checks style and types of the console's script and its browser test.
set -euo pipefail
cd "$(dirname "$0")/../../.."
target=$(readlink -m "${CARGO_TARGET_DIR:-target}")
tools=$target/console-tools browser=broker/tests/clients/browser
mkdir -p "$tools"
cp $browser/*.js $browser/*.json broker/tools/console/assets/console.js "$tools"
cd "$tools"
if ! cmp -s package-lock.json installed; then
  npm ci --no-audit --no-fund --silent
  cp package-lock.json installed
fi
scripts=(console.js main.js access.js clients.js previews.js liveness.js standby.js)
node_modules/.bin/eslint "${scripts[@]}"
node_modules/.bin/tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2023 --module nodenext "${scripts[@]}"
