#!/usr/bin/env bash
# Seven job queues through the loss of a leader. Needs a release build and npm. `run.sh --help` has the flags.
set -euo pipefail
here="$(dirname "$0")"
bash "$here/install.sh"
PYTHONPATH="$here/../clients" exec python3 "$here/harness.py" "$@"
