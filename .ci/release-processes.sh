# The steps of .ci/release that drive real processes from scripts, and those that need a build of their own.
#
# .ci/release sources this file from the root of the repository. It exports QUORATE, the path of the release build, and
# defines `is_full` and `amount SHORT FULL`. Both modes run every scenario with every checker.
#
# A function named `processes_NAME` is one part of a step that .ci/release completes.
# shellcheck shell=bash

# from_conda DIRECTORY PROGRAM PACKAGE installs the package into target/DIRECTORY, unless the program is there.
from_conda() {
  [ -x "target/$1/bin/$2" ] ||
    micromamba create --yes --quiet --prefix "$PWD/target/$1" --override-channels --channel conda-forge "$3"
}

install_ip() { command -v ip >/dev/null || { apt-get update -qq && apt-get install -y -qq iproute2; }; }

# side_by_side COUNT COMMAND… runs the command once for each line of its input, with the words of the line at its end.
# COUNT of them run at once, each in a network of its own. All run to their end, whatever becomes of the others.
side_by_side() {
  install_ip </dev/null && xargs -L 1 -P "$1" driver/tests/clients/own_network.sh "${@:2}"
}

step_operations() { bash driver/tests/operations/run.sh "$(amount brief all)" -rP --durations=20; }

# With more workers than processors, the jobs of the chart miss their deadlines.
step_chart() { TEST_WORKERS="$(amount 2 1)" bash driver/tests/chart/run.sh -rP --durations=10; }

# With fewer jobs, the harness could not demand that both workers go on after the kill. rq forks for each job, and takes
# longer than all others together.
step_queues() {
  local -x PYTHONPATH=driver/tests/clients
  bash driver/tests/queues/install.sh || return
  {
    echo "rq --jobs $(amount 400 10000)"
    printf "%s --jobs $(amount 5000 10000)\n" arq celery sidekiq dramatiq huey bullmq
  } | side_by_side "$(amount 2 1)" python3 driver/tests/queues/harness.py
}

# The cases run one after another, because no call may fail, and a TLS handshake can fail on an overloaded machine.
step_restarts() {
  local -x PYTHONPATH=driver/tests/clients
  bash driver/tests/queues/install.sh && python3 driver/tests/queues/restarts.py --rounds "$(amount 1 2)"
}

# A follower is killed once in each full minute, and the soak goes on until it has come back for a snapshot. Without
# `sync`, writing back a build could stall the disk of a leader.
step_limits() {
  local memory failed=0
  for memory in 256 2048; do
    sync && benches/limits.py soak --seconds "$(amount 65 300)" --memory-mib "$memory" || failed=1
  done
  benches/limits.py full --shapes "$(amount 100,ttl 16,100,1000,ttl,hash)" || failed=1
  benches/limits.py thin small || failed=1
  benches/full_node.py --seconds "$(amount 0.1 1)" || failed=1
  return "$failed"
}

# A program links only one SQLite, so quorate-sqlite must accept the version that sqlx and diesel choose.
sqlite_builds_beside_others() (
  crate="$PWD/driver/sqlite" tree="$(mktemp -d)" && trap 'rm -rf "$tree"' EXIT &&
    export CARGO_TARGET_DIR="$PWD/target/beside" && cd "$tree" && cargo init --quiet --vcs none --name beside &&
    cargo add --quiet --path "$crate" && cargo add --quiet sqlx diesel --features sqlx/sqlite,diesel/sqlite &&
    cargo check --quiet && cargo tree --depth 0 -p sqlx -p diesel -p rusqlite
)

# By default, one lightly optimized build serves the tests and the processes. The database is larger than their memory.
step_databases() {
  QUORATE_RUNS="$(amount 5 20)" tests sqlite rollout:: || return
  local example=(--quiet --manifest-path examples/databases/Cargo.toml) profile=debug
  is_full || local -x CARGO_PROFILE_DEV_OPT_LEVEL=1 CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
  cargo test "${example[@]}" || return
  if is_full; then
    cargo build "${example[@]}" --release || return
    profile=release
  fi
  local run=(examples/databases/tests/test_processes.py "examples/databases/target/$profile/sqlite-server") release old version
  sync && QUORATE_KILLS="$(amount 40 200)" QUORATE_DATABASE_MB="$(amount 400 1000)" "${run[@]}" kills large backup || return
  for release in $(.ci/releases commits quorate-sqlite); do
    read -r _ version _ <<<"$(.ci/releases fields "$release")"
    old="$(.ci/released sql "$release")" && sync && QUORATE_OLD_SERVER="$old" QUORATE_OLD_VERSION="$version" "${run[@]}" stopped || return
  done
  QUORATE_OLD_SERVER="$old" "${run[@]}" upgrade
}

step_large() {
  if is_full; then from_conda valkey valkey-server valkey-server=9 || return; fi
  sync && benches/large_commands.py "$(amount check cost)" kill --valkey "$PWD/target/valkey/bin/valkey-server"
}

step_unnoticed() { sync && benches/unnoticed.py --rounds "$(amount 20 100)" faults slow-link one-link crowd; }

# The build of the tests makes the example, but without optimization it is too slow for 10,000 groups.
processes_groups() {
  if is_full; then cargo build --quiet --release --example groups; else cargo test-rest --quiet --no-run; fi &&
    GROUPS_COUNT="$(amount 1000 10000)" benches/groups.py "target/$(amount optimized release)/examples/groups" idle kill
}

# The follower stays away at least until it needs a snapshot.
processes_comeback() { benches/comeback.py catch-up --away "$(amount 0 60)"; }

step_dumps() {
  local -x PATH="$PWD/target/redis:$PATH"
  bash driver/tests/compare/redis_server.sh target/redis && from_conda valkey valkey-server valkey-server=9 || return
  python3 driver/tests/operations/round_trip.py "$(command -v redis-server)" "$(command -v redis-server-8)" \
    "$PWD/target/valkey/bin/valkey-server"
}

step_clients() { sync && REQUESTS="$(amount 10000 50000)" bash driver/tests/clients/run.sh; }

processes_tls() { bash driver/tests/clients/tls/all.sh; }

step_libraries() { bash driver/tests/libraries/run.sh; }

step_packages() { .ci/packages; }

step_instructions() { bash benches/instructions/check.sh; }

# Versions of cargo-deny differ in where they take --config.
step_licences() {
  from_conda cargo-deny cargo-deny cargo-deny=0.19 &&
    target/cargo-deny/bin/cargo-deny --workspace check --config .ci/deny.toml licenses bans sources
}

# Without the simulator the library has no `std`. The lints of .ci/run see the same sources with all features.
step_no_std() {
  cargo clippy --quiet --package quorate-driver --no-default-features -- -D warnings || return
  if is_full; then
    bash tests/no_std/build.sh
  else
    CARGO_PROFILE_RELEASE_OPT_LEVEL=0 cargo run --quiet --release --manifest-path tests/no_std/Cargo.toml
  fi
}
