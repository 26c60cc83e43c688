#!/usr/bin/env bash
# Lints the programs with stock serializers in Go and JavaScript. The console's check has installed the tools.
# Their types are checked when their tests build them.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$PWD/../../../target
test -z "$(gofmt -l serializers-go)"
mkdir -p "$target/console-tools/serializers"
cp serializers-node/*.js "$target/console-tools/serializers"
cd "$target/console-tools"
node_modules/.bin/eslint serializers
