#!/usr/bin/env bash
# Runs before each start of a node while restoreFrom is set. The first node of a group without data restores that
# group's file of the backup. All other nodes, and a node that has data, start as they are.
#
# usage: restore.sh BACKUP POSITION GROUPS HOST…     the hosts of this group
set -euo pipefail
from=${1%/} position=$2 count=$3 first=$4
[[ $first = "$HOSTNAME".* ]] || exit 0
if [[ -e /data/node/identity && ! -e /data/node/unfinished-restore ]]; then
  [[ ! -e /data/restored-from || $(</data/restored-from) = "$from" ]] && exit 0
  echo "this volume was restored from $(</data/restored-from), and restoreFrom does not replace its data. To keep" \
    "that data, remove restoreFrom. To restore $from, use a new release" >&2
  exit 2
fi

# A volume that is lost later must not bring the backup back. If another node of the group has data, this node repairs
# itself from there. So the restore waits until all other nodes have said that they have none.
while :; do
  silent=
  for other in "${@:5}"; do
    case $(curl --silent --max-time 2 "http://$other:7301/readyz") in
      *"phase running"*) exit 0 ;;
      *"phase forming"*) ;;
      *) silent=$other ;;
    esac
  done
  [ -n "$silent" ] || break
  echo "waiting until $silent says whether it has data" >&2
  sleep 2
done

mapfile -t groups < <(rclone --quiet cat "$from/complete")
[ ${#groups[@]} -gt 0 ] || { echo "$from is no complete backup, or cannot be read" >&2; exit 2; }
[ ${#groups[@]} -le "$count" ] || { echo "$from needs groups=${#groups[@]}" >&2; exit 2; }
[ "$position" -lt ${#groups[@]} ] || exit 0
echo "$from" >/data/restored-from
rclone --quiet cat "$from/group-${groups[position]}.backup" |
  quorate snapshot restore - --into /data/node --id 1 --peer "$first:7201" --client "$first:7101"
