#!/usr/bin/env bash
# The Helm chart against a real API server, with pods as namespaces. Needs root and a release build; installs the rest.
#
# usage: run.sh [PYTEST FLAGS]
#
# TEST_WORKERS=2 runs two tests at once, each beside an API server of its own. Each needs about one processor.
set -euo pipefail
cd "$(dirname "$0")"
target="$(realpath -m "${CARGO_TARGET_DIR:-../../../target}")"
[ -x "$target/kubernetes/bin/helm" ] ||
  micromamba create --yes --quiet --prefix "$target/kubernetes" --override-channels --channel conda-forge \
    kubernetes-server kubernetes-client kubernetes-helm etcd rclone seaweedfs
[ -x /usr/bin/jq ] && [ -x /usr/bin/curl ] && command -v ip >/dev/null ||
  { apt-get update -qq && apt-get install -y -qq --no-install-recommends curl iproute2 jq; }
[ -x "$target/python/bin/pip" ] || python3 -m venv "$target/python"
"$target/python/bin/pip" install --quiet --disable-pip-version-check 'pytest>=8,<10' pytest-xdist 'redis>=8,<9' pyyaml

# All addresses, mounts and processes end with these namespaces.
export PATH="$target/kubernetes/bin:$PATH" PYTHONPATH=../clients:../operations no_proxy='*' NO_PROXY='*'
confined=(unshare --net --mount --pid --kill-child --mount-proc)
python="$target/python/bin/python"
workers="${TEST_WORKERS:-1}"
[ "$workers" -gt 1 ] || exec "${confined[@]}" "$python" -m pytest -p no:cacheprovider "$@"
exec "$python" -m pytest -p no:cacheprovider --dist loadgroup --tx "$workers*popen//python=${confined[*]} $python" "$@"
