#!/usr/bin/env bash
# Saves a backup of each group through a pipe to rclone, and then removes the oldest ones.
#
# usage: backup.sh REMOTE:DIRECTORY [KEEP]     QUORATE_CLIENT_CONFIG names the cluster and the login
#
# A backup is a directory with the time as its name. rclone stores whatever a broken pipe has brought, so a file gets
# its name only after it was read back and verified. The list `complete` comes last.
set -euo pipefail
to=${1:?usage: backup.sh REMOTE:DIRECTORY [KEEP]} keep=${2:-24}
[[ $keep =~ ^[1-9][0-9]*$ ]] || { echo "KEEP is a number from 1" >&2; exit 2; }
to=${to%/}
new=$to/$(date -u +%Y%m%dT%H%M%SZ)

layout=$(quorate shard status --brief)
groups=$(cut -d' ' -f1 <<<"${layout:-0}")
for group in $groups; do
  file=$new/group-$group.backup
  trap 'rclone --quiet --retries 1 deletefile "$file.partial"' ERR
  quorate snapshot save - ${layout:+--group "$group"} | rclone --quiet rcat "$file.partial"
  rclone --quiet cat "$file.partial" | quorate snapshot status - >/dev/null
  rclone --quiet moveto "$file.partial" "$file"
  trap - ERR
done
after=$(quorate shard status --brief)
[ "$after" = "$layout" ] || { echo "slots have moved meanwhile, so $new is no backup" >&2; exit 3; }
rclone --quiet rcat "$new/complete" <<<"$groups"
echo "saved $new"

# Only complete backups count, so failures never push out a good one.
stamp='^[0-9]{8}T[0-9]{6}Z/'
oldest=$(rclone --quiet lsf --recursive --max-depth 2 "$to" | grep -E "${stamp}complete$" | sort | tail -n "$keep" | sed -n 1p)
for old in $(rclone --quiet lsf --dirs-only "$to" | grep -E "$stamp$"); do
  if [[ $old < ${oldest%complete} ]]; then
    rclone --quiet purge "$to/$old"
    echo "removed $to/$old, which is older than the last $keep backups" >&2
  fi
done
