#!/usr/bin/env bash
# What operators and scripts do, with real processes and clients. Needs a release build and Debian's redis-server.
#
# run.sh [PYTEST FLAGS]         the quick tests
# run.sh all [PYTEST FLAGS]     also the long ones. Needs root; installs what they use
# run.sh brief [PYTEST FLAGS]   the same tests with smaller amounts, most of them side by side
set -euo pipefail
cd "$(dirname "$0")"
target="$(realpath "${CARGO_TARGET_DIR:-../../../target}")"
export CARGO_TARGET_DIR="$target" PATH="$target/monitoring/usr/bin:$target/redis:$PATH:$target/valkey/bin"

debian() { apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"; }

bash ../clients/install.sh
bash ../compare/redis_server.sh "$target/redis"
command -v curl >/dev/null || debian curl
"$target/python/bin/pip" install --quiet --disable-pip-version-check 'pytest>=8,<10' prometheus-client pyyaml
mode=quick
if [ "${1:-}" = all ] || [ "${1:-}" = brief ]; then
  mode="$1"
  shift
  npm ci --silent --prefix ../clients/tls
  npm ci --silent --prefix ../queues
  { command -v ip && command -v systemd-analyze; } >/dev/null || debian iproute2 systemd
  "$target/python/bin/pip" install --quiet --disable-pip-version-check kubernetes-validate playwright pytest-xdist
  command -v chromium >/dev/null || debian chromium fonts-dejavu-core
  [ -x "$target/valkey/bin/valkey-server" ] ||
    micromamba create --yes --quiet --prefix "$target/valkey" --override-channels --channel conda-forge valkey-server=9
  [ -x "$target/redis/6.2/bin/redis-server" ] ||
    micromamba create --yes --quiet --prefix "$target/redis/6.2" --override-channels --channel conda-forge redis-server=6.2
  ln -sf "$target/redis/6.2/bin/redis-server" "$target/redis/redis-server-6.2"
  # Unpacked, because installing them would start services.
  if ! { command -v promtool && command -v prometheus-redis-exporter; } >/dev/null; then
    mkdir -p "$target/monitoring"
    (cd "$target/monitoring" && apt-get update -qq && apt-get download -qq prometheus prometheus-redis-exporter &&
      for package in *.deb; do dpkg -x "$package" .; done)
  fi
fi

python="$target/python/bin/python"
case "$mode" in
  quick) exec "$python" -m pytest -m "not long" "$@" ;;
  all) exec "$python" -m pytest "$@" ;;
esac

# A test needs this release. Its build may need the registry, which the workers below cannot reach.
../../../.ci/released server 7a7c1b6 >/dev/null
export TEST_BRIEF=1
failed=0 empty=0
# Pytest exits with 5 if the flags select none of a part's tests.
part() { "$python" -m pytest "$@" || if [ $? = 5 ]; then empty=$((empty + 1)); else failed=1; fi; }
part -m "not alone" --dist worksteal --tx "3*popen//python=../clients/own_network.sh $python" "$@"
part -m alone "$@"
[ "$empty" -lt 2 ] || exit 5
exit "$failed"
