#!/usr/bin/env bash
# Lints the programs with stock serializers. The checks of the soak and of the console have installed the tools, and the tests the
# packages for Python. The types of the other two programs are checked when their tests build them.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$PWD/../../../target
rules=../../examples/pyproject.toml
"$target/soak-tools/bin/ruff" check --no-cache --config "$rules" serializers-python
"$target/soak-tools/bin/ruff" format --no-cache --config "$rules" --check serializers-python
"$target/soak-tools/bin/mypy" --strict --cache-dir "$target/soak-tools/cache-serializers" --config-file serializers-python/mypy.ini \
  --python-executable "$target/interop-clients/serializers-python/venv/bin/python" serializers-python/main.py
test -z "$(gofmt -l serializers-go)"
mkdir -p "$target/console-tools/serializers"
cp serializers-node/*.js "$target/console-tools/serializers"
cd "$target/console-tools"
node_modules/.bin/eslint serializers
