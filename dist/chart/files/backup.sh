#!/usr/bin/env bash
# Saves a backup of each group through a pipe to rclone, and then removes the oldest ones.
#
# usage: backup.sh REMOTE:DIRECTORY [KEEP]     QUORATE_CLIENT_CONFIG names the cluster and the login
#
# A backup is a directory with the time as its name. It has a file for each group, a file named after the
# cluster's id, and the list `complete`, which is written last. A backup counts for the alert QuorateBackupOld only after
# all of it was read back from the remote.
#
# The script needs no local disk, unless the remote takes no stream. For WebDAV, rclone writes each file to TMPDIR first.
set -euo pipefail
to=${1:?usage: backup.sh REMOTE:DIRECTORY [KEEP]} keep=${2:-24}
[[ $keep =~ ^[1-9][0-9]*$ ]] || { echo "KEEP is a number from 1" >&2; exit 2; }
to=${to%/}
new=$to/$(date -u +%Y%m%dT%H%M%SZ)

layout=$(quorate shard status --brief)
groups=$(echo "${layout:-0}" | cut -d' ' -f1) digests=() cluster=
for group in $groups; do
  file=$new/group-$group.backup
  # rclone stores whatever a broken pipe has brought, so the upload gets a name of its own.
  trap 'rclone --quiet --retries 1 delete "$new" --include "group-$group.backup*"' ERR
  quorate snapshot save - ${layout:+--group "$group"} | rclone --quiet rcat "$file.partial"
  rclone --quiet moveto "$file.partial" "$file"
  status=$(rclone --quiet cat "$file" | quorate snapshot status -)
  trap - ERR
  digests+=("$(echo "$status" | sed -n 's/^ *digest *//p')")
  cluster=${cluster:-$(echo "$status" | sed -n 's/^ *cluster *//p')}
done
after=$(quorate shard status --brief)
[ "$after" = "$layout" ] || { echo "slots have moved meanwhile, so $new is no backup" >&2; exit 3; }
echo | rclone --quiet rcat "$new/cluster-$cluster"
echo "$groups" | rclone --quiet rcat "$new/complete"
[ "$(rclone --quiet cat "$new/complete")" = "$groups" ] || { echo "$new/complete cannot be read back" >&2; exit 3; }
echo "saved $new"
quorate snapshot confirm "${digests[@]}" >&2 || echo "warning: the backup is saved, but its metric misses it" >&2

# Only complete backups of this cluster count. So neither failures nor the backups of a cluster that has lost all its
# data can push out a good backup.
stamp='^[0-9]{8}T[0-9]{6}Z/'
files=$(rclone --quiet lsf --recursive --max-depth 2 "$to" | grep -E "$stamp" | sort)
foreign=$(echo "$files" | grep -E "${stamp}cluster-" | grep -v "/cluster-$cluster$" | cut -d/ -f1 || true)
own=$(echo "$files" | grep -vFf <(echo "${foreign:-none}"))
oldest=$(echo "$own" | grep -E "${stamp}complete$" | tail -n "$keep" | sed -n 1p)
for old in $(echo "$own" | cut -d/ -f1 | uniq); do
  [[ $old < ${oldest%/complete} ]] || continue
  # The script of release 0.1.6 has not named the cluster, so the backup itself must say whose it is. If it cannot
  # be read, it stays, because the fault may be the network's.
  if [[ $own = *"$old/complete"* && $own != *"$old/cluster-"* ]]; then
    file=$to/$(echo "$own" | grep "^$old/group-.*backup$" | sed -n 1p || true)
    owner=$(rclone --quiet cat "$file" | quorate snapshot status - | sed -n 's/^ *cluster *//p') || owner=
    if [ "$owner" != "$cluster" ]; then
      [ -z "$owner" ] || echo | rclone --quiet rcat "$to/$old/cluster-$owner"
      echo "kept $to/$old, which may be a backup of another cluster" >&2
      continue
    fi
  fi
  rclone --quiet purge "$to/$old"
  echo "removed $to/$old, which is older than the last $keep backups" >&2
done
[ -z "$foreign" ] ||
  echo "kept $(echo "$foreign" | wc -l) backups of another cluster, up to $to/${foreign##*$'\n'}; they may have data that this one lacks" >&2
