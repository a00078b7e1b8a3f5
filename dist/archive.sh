#!/bin/sh
# Builds quorate-VERSION-SYSTEM.tar.gz and its checksum for this machine's system, and prints its path.
#
# usage: dist/archive.sh [DIRECTORY]     where it goes (target/dist). QUORATE names a finished build to pack
set -eu
top=$(cd "$(dirname "$0")/.." && pwd)
mkdir -p "${1:-$top/target/dist}"
out=$(cd "${1:-$top/target/dist}" && pwd)
if [ -z "${QUORATE:-}" ]; then
  QUORATE_COMMIT=$(git -C "$top" rev-parse --short=7 HEAD 2>/dev/null || true) \
    cargo build --release --locked --manifest-path "$top/Cargo.toml" --target-dir "$top/target"
  QUORATE=$top/target/release/quorate
fi
name=quorate-$("$QUORATE" version | cut -d' ' -f2)-$(uname -sm | tr 'A-Z ' 'a-z-')
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

umask 022
mkdir -p "$work/$name/completions" "$work/$name/src"
cp "$QUORATE" "$work/$name/quorate"
cd "$work/$name"
./quorate help --man >quorate.1
for shell in bash zsh fish; do ./quorate completions $shell >completions/quorate.$shell; done
cp -R "$top/README.md" "$top"/LICENSE-* "$top/dist" .
cp -R "$top/src/docs" src
rm src/docs/*.rs

cd "$out"
tar -czf "$name.tar.gz" -C "$work" "$name"
if command -v sha256sum >/dev/null; then sha256sum "$name.tar.gz"; else shasum -a 256 "$name.tar.gz"; fi >"$name.tar.gz.sha256"
echo "$out/$name.tar.gz"
