#!/usr/bin/env bash
# Runs before a node of a release with restoreFrom. The first node of a new group takes its file of the backup.
#
# usage: restore.sh BACKUP POSITION GROUPS HOST…     the hosts of this group
set -euo pipefail
from=${1%/} position=$2 count=$3 first=$4
[[ $first = "$HOSTNAME".* ]] && [[ ! -e /data/node/identity || -e /data/node/unfinished-restore ]] || exit 0

# A volume that is lost later must not bring the backup back.
for other in "${@:5}"; do
  until [[ $(curl --silent --max-time 2 "http://$other:7301/readyz") =~ phase\ (forming|running) ]]; do sleep 1; done
  [ "${BASH_REMATCH[1]}" = forming ] || exit 0
done

mapfile -t groups < <(rclone --quiet cat "$from/complete")
[ ${#groups[@]} -gt 0 ] || { echo "$from is no complete backup, or cannot be read" >&2; exit 2; }
[ ${#groups[@]} -le "$count" ] || { echo "$from needs groups=${#groups[@]}" >&2; exit 2; }
[ "$position" -lt ${#groups[@]} ] || exit 0
rclone --quiet cat "$from/group-${groups[position]}.backup" |
  quorate snapshot restore - --into /data/node --id 1 --peer "$first:7201" --client "$first:7101"
