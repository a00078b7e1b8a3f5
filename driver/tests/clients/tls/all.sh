#!/usr/bin/env bash
# Every check of tls.py, for .ci/release. Needs root and a release build; installs the clients.
set -euo pipefail
cd "$(dirname "$0")/.."
target="$(realpath "${CARGO_TARGET_DIR:-../../../target}")"
export CARGO_TARGET_DIR="$target"

bash install.sh
{ command -v nft && command -v ip; } >/dev/null || { apt-get update -qq && apt-get install -y -qq nftables iproute2; }
npm ci --silent --prefix tls
cargo build --quiet --manifest-path redis_rs/Cargo.toml --target-dir "$target/redis_rs" --locked --features tls --bin tls
"$target/python/bin/python" tls.py page redis-cli redis-py ioredis node-redis redis-rs network
