#!/usr/bin/env bash
# Installs the job queues: Python's into the target directory, BullMQ beside this file, and Debian's Sidekiq and HAProxy.
set -euo pipefail
cd "$(dirname "$0")"
target="$(realpath "${CARGO_TARGET_DIR:-../../../target}")"

for suffix in "" -arq; do
  [ -d "$target/queues$suffix" ] || python3 -m venv "$target/queues$suffix"
  "$target/queues$suffix/bin/pip" install --quiet --disable-pip-version-check -r "requirements$suffix.txt"
done

# npm leaves this file behind when all is there.
[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --silent

if ! command -v sidekiq >/dev/null || ! command -v haproxy >/dev/null; then
  [ "$(id -u)" = 0 ] || { echo "Sidekiq or HAProxy is missing: sudo apt-get install ruby-sidekiq haproxy" >&2; exit 1; }
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends ruby-sidekiq haproxy >/dev/null
fi
