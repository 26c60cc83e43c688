#!/bin/sh
# The old clients, each release in a folder of its own beside one interpreter.
set -e
"$(sh interpreter.sh "$PWD/python")" -m venv venv
for list in *.txt; do
  rm -rf "${list%.txt}"
  venv/bin/pip install -q --no-compile --disable-pip-version-check --only-binary :all: --require-hashes --target "${list%.txt}" -r "$list"
done
