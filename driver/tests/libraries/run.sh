#!/usr/bin/env bash
# Libraries for locks, rate limits and messages, through the loss of a leader. Needs a release build and npm.
#
# run.sh [RUNS]
set -euo pipefail
cd "$(dirname "$0")"
target="$(realpath "${CARGO_TARGET_DIR:-../../../target}")"
[ -d "$target/libraries" ] || python3 -m venv "$target/libraries"
"$target/libraries/bin/pip" install --quiet --disable-pip-version-check -r requirements.txt
npm ci --silent
CARGO_TARGET_DIR="$target" PYTHONPATH=../clients no_proxy=127.0.0.1 exec "$target/libraries/bin/python" failover.py "${1:-1}"
